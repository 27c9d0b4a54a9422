package disk_test

import (
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"syscall"
	"testing"

	"github.com/attunekv/attune/consistency/disk"
	"github.com/attunekv/attune/consistency/disk/disktest"
	"github.com/attunekv/attune/test/attunetest"
)

// An interrupted Append may or may not survive, and so may the newest segment.
func TestSimTornAppendIsDroppedWhereverItWasCut(t *testing.T) {
	each(t, func(t *testing.T, k disktest.Memory[*words], s disk.Sync) {
		dir := disktest.NewDir(t)
		k.TornWrite(t, dir, s, small(t, k, dir, s))
	})
}

func TestSimDamageIsNoticed(t *testing.T) {
	attunetest.Slow(t)
	each(t, func(t *testing.T, k disktest.Memory[*words], s disk.Sync) {
		for _, closed := range []bool{false, true} {
			dir := disktest.NewDir(t)
			views := small(t, k, dir, s)
			if closed {
				if err := k.Open(t, dir, s).Close(); err != nil {
					t.Fatal(err)
				}
			}
			k.MissingFiles(t, dir, s, closed)
			k.Damage(t, dir, s, closed, views[len(views)-2])
		}
	})
}

// A start that is interrupted leaves a segment without records, and no identity. Nothing is lost then.
func TestInterruptedStartIsNoDamage(t *testing.T) {
	each(t, func(t *testing.T, k disktest.Memory[*words], s disk.Sync) {
		for _, c := range []struct {
			records []string
			size    int64 // to which the segment is cut; -1: it stays whole
		}{{size: 0}, {size: 20}, {size: -1}, {[]string{"a"}, -1}} {
			dir := disktest.NewDir(t)
			disktest.Kill(t, started(t, k, dir, s, c.records...).Log)
			identities, _ := filepath.Glob(filepath.Join(dir, "identity*"))
			var err error
			for _, name := range identities {
				err = errors.Join(err, os.Remove(name))
			}
			if c.size >= 0 {
				err = errors.Join(err, os.Truncate(disktest.Newest(t, dir, "log-"), c.size))
			}
			if err != nil {
				t.Fatal(err)
			}
			disktest.Kill(t, started(t, k, dir, s, "b").Log)
			if aside, _ := filepath.Glob(filepath.Join(dir, "corrupt-*")); len(aside) != len(c.records) {
				t.Errorf("%+v: set aside: %v", c, aside)
			}
		}
	})
}

func TestDamagedStateIsNotNeededIfTheRecordsAreThere(t *testing.T) {
	each(t, func(t *testing.T, k disktest.Memory[*words], s disk.Sync) {
		dir := disktest.NewDir(t)
		w := started(t, k, dir, s, "a", "b")
		want := view(t, w)
		if err := w.save("state"); err != nil {
			t.Fatal(err)
		}
		disktest.Kill(t, w.Log)
		if err := os.Truncate(disktest.Newest(t, dir, "state-"), 50); err != nil {
			t.Fatal(err)
		}
		if got := k.Reopened(t, dir, s); got != want {
			t.Errorf("%s\nwant\n%s", got, want)
		}
	})
}

// Damage after OpenLog is found while reading, also by a reader that ignores errors.
func TestDamageThatComesLater(t *testing.T) {
	each(t, func(t *testing.T, k disktest.Memory[*words], s disk.Sync) {
		dir := disktest.NewDir(t)
		w := started(t, k, dir, s, "a")
		defer disktest.Kill(t, w.Log)
		if err := errors.Join(w.save(strings.Repeat("x", 3*chunkLen)), w.put(strings.Repeat("y", 100))); err != nil {
			t.Fatal(err)
		}
		for prefix, at := range map[string]int{"state-": 2 * chunkLen, "log-": 150} {
			name := disktest.Newest(t, dir, prefix)
			b, _ := os.ReadFile(name)
			b[at]++
			if err := os.WriteFile(name, b, 0o600); err != nil {
				t.Fatal(err)
			}
		}
		err := w.LoadState(func(_ uint64, in *disk.StateReader) error {
			_, _ = io.Copy(io.Discard, in)
			return nil
		})
		if !errors.Is(err, disk.ErrBad) {
			t.Error(err)
		}
		if err := w.Replay(&found{words: w}); !errors.Is(err, disk.ErrBad) {
			t.Error(err)
		}
	})
}

func TestFilesOfAnotherEngineAreLeftAlone(t *testing.T) {
	for _, of := range formats {
		dir := disktest.NewDir(t)
		disktest.Kill(t, started(t, memories(of), dir, disk.OS).Log)
		was, err := os.ReadFile(filepath.Join(dir, "identity"))
		if err != nil {
			t.Fatal(err)
		}
		if _, err := open(disk.Raft^disk.Journal^of, disk.Options{Dir: dir, Sync: disk.OS, BootID: "boot1"}); !errors.Is(err, disk.ErrFormat) {
			t.Error(err)
		}
		if is, _ := os.ReadFile(filepath.Join(dir, "identity")); string(is) != string(was) {
			t.Error("the identity file changed")
		}
	}
}

// Without a directory a log has only its identity.
func TestLogInMemory(t *testing.T) {
	w, err := open(disk.Raft, disk.Options{})
	if err != nil {
		t.Fatal(err)
	}
	if _, known := w.Identity(); known {
		t.Error("there is an identity")
	}
	if w.Rename(me) == nil {
		t.Error("renamed before it was started")
	}
	other := me
	other.Name = "two"
	err = errors.Join(w.Start(me), w.put("a"), w.SaveState(9, nil, nil), w.LoadState(nil), w.Replay(nil), w.Rename(other))
	if id, known := w.Identity(); err != nil || id != other || !known {
		t.Error(id, known, err)
	}
	if err := errors.Join(w.Close(), w.Forget()); err != nil {
		t.Error(err)
	}
}

func writes(w *words) map[string]error {
	return map[string]error{"append": w.put("a"), "state": w.save(""), "rename": w.Rename(me)}
}

func TestNothingIsWrittenWithoutAnIdentity(t *testing.T) {
	each(t, func(t *testing.T, k disktest.Memory[*words], s disk.Sync) {
		w := k.Open(t, disktest.NewDir(t), s)
		for what, err := range writes(w) {
			if err == nil {
				t.Error(what, "without an identity")
			}
		}
		if w.Start(disk.Identity{}) == nil || w.Start(disk.Identity{ID: 1, Name: strings.Repeat("n", 256)}) == nil {
			t.Error("that is no identity")
		}
		if err := w.Start(me); err != nil {
			t.Fatal(err)
		}
		if w.Start(me) == nil {
			t.Error("started twice")
		}
		if err := errors.Join(w.put("a"), w.Close(), w.Close()); err != nil {
			t.Error(err)
		}
		for what, err := range writes(w) {
			if err == nil {
				t.Error(what, "of what is closed")
			}
		}
		if w.Start(me) == nil {
			t.Error("started when closed")
		}
	})
}

func TestRenameKeepsTheID(t *testing.T) {
	each(t, func(t *testing.T, k disktest.Memory[*words], s disk.Sync) {
		dir := disktest.NewDir(t)
		w := started(t, k, dir, s, "a")
		other := me
		other.Name, other.Cluster[0], other.Gen = "two", 9, 9
		if err := w.Rename(other); err != nil {
			t.Fatal(err)
		}
		want := view(t, w)
		if id, _ := w.Identity(); id != other {
			t.Error(id)
		}
		other.ID++
		if w.Rename(other) == nil {
			t.Error("renamed to another ID")
		}
		disktest.Kill(t, w.Log)
		if got := k.Reopened(t, dir, s); got != want {
			t.Errorf("%s\nwant\n%s", got, want)
		}
	})
}

func TestForgetLeavesNothing(t *testing.T) {
	each(t, func(t *testing.T, k disktest.Memory[*words], s disk.Sync) {
		dir := disktest.NewDir(t)
		small(t, k, dir, s)
		if err := k.Open(t, dir, s).Forget(); err != nil {
			t.Fatal(err)
		}
		if left := disktest.Named(t, dir, ""); len(left) != 1 {
			t.Error("left besides the lock:", left)
		}
		if got := k.Reopened(t, dir, s); got != disktest.NoIdentity {
			t.Error(got)
		}
	})
}

// Unsynced data is complete until a reboot, or if the log was closed; otherwise it must never be
// used again, with any Sync.
func TestAnotherBoot(t *testing.T) {
	for _, c := range []struct {
		name  string
		syncs []disk.Sync // of the boots in turn; each but the last appends
		boots string      // a letter each
		ends  string      // likewise: c closes, k dies
		known bool
	}{
		{"os, same boot", []disk.Sync{disk.OS, disk.OS}, "aa", "kk", true},
		{"os, another boot", []disk.Sync{disk.OS, disk.OS}, "ab", "kk", false},
		{"os, closed, another boot", []disk.Sync{disk.OS, disk.OS}, "ab", "ck", true},
		{"os, closed, two other boots", []disk.Sync{disk.OS, disk.OS, disk.OS}, "abc", "cck", true},
		{"os, closed, another boot, died, and another", []disk.Sync{disk.OS, disk.OS, disk.OS}, "abc", "ckk", false},
		{"os, closed, died, another boot", []disk.Sync{disk.OS, disk.OS, disk.OS}, "aab", "ckk", false},
		{"os, another boot, opened as always", []disk.Sync{disk.OS, disk.Always}, "ab", "kk", false},
		{"os, closed, another boot, opened as always", []disk.Sync{disk.OS, disk.Always}, "ab", "ck", true},
		{"always, another boot", []disk.Sync{disk.Always, disk.Always}, "ab", "kk", true},
		{"always, another boot, opened as os", []disk.Sync{disk.Always, disk.OS}, "ab", "kk", true},
		{"always, closed, opened as os, died, another boot", []disk.Sync{disk.Always, disk.OS, disk.OS}, "aab", "ckk", false},
		{"os made always", []disk.Sync{disk.OS, disk.Always, disk.Always}, "aab", "kkk", true},
		{"always made os", []disk.Sync{disk.Always, disk.OS, disk.OS}, "aab", "kkk", false},
		{"always made os, and always again", []disk.Sync{disk.Always, disk.OS, disk.Always}, "aab", "kkk", false},
	} {
		for _, format := range formats {
			dir := disktest.NewDir(t)
			want := disktest.NoIdentity
			for i, s := range c.syncs {
				w, err := open(format, disk.Options{Dir: dir, Sync: s, BootID: c.boots[i : i+1]})
				if err != nil {
					t.Fatal(err)
				}
				if i == len(c.syncs)-1 && !c.known {
					want = disktest.NoIdentity
				}
				if got := view(t, w); got != want {
					t.Errorf("%s: format %x, open %d:\n%s\nwant\n%s", c.name, format, i, got, want)
				}
				if _, known := w.Identity(); !known {
					err = w.Start(me)
				}
				err = errors.Join(err, w.put(fmt.Sprint("word", i)))
				if err != nil {
					t.Fatal(err)
				}
				want = view(t, w)
				if c.ends[i] == 'k' {
					disktest.Kill(t, w.Log)
				} else if err := w.Close(); err != nil {
					t.Error(err)
				}
			}
		}
	}
}

// With OS everything is synced before the identity file records a higher durability.
func TestWhatWasNotSyncedIsWhenItMustBe(t *testing.T) {
	for _, format := range formats {
		for _, last := range []string{"close", "open as always"} {
			dir := disktest.NewDir(t)
			small(t, memories(format), dir, disk.OS)
			var ops []string
			o := disk.Options{Dir: dir, Sync: disk.OS, BootID: "boot1"}
			o.Hook = func(op, name string) error { ops = append(ops, op+" "+name); return nil }
			if last == "open as always" {
				o.Sync = disk.Always
			}
			w, err := open(format, o)
			if err != nil {
				t.Fatal(err)
			}
			if last == "close" {
				ops = nil
				err = w.Close()
			}
			all := strings.Join(ops, ", ") + ","
			if err != nil {
				t.Fatal(err)
			}
			disktest.Kill(t, w.Log)
			renamed := strings.Index(all, "rename identity,")
			want := []string{"syncdir"}
			for _, file := range append(disktest.Named(t, dir, "log-"), disktest.Named(t, dir, "state-")...) {
				want = append(want, "sync "+filepath.Base(file)+",")
			}
			if len(want) < 5 {
				t.Fatal("there should be a state and several segments")
			}
			for _, op := range want {
				if at := strings.Index(all, op); at < 0 || at > renamed {
					t.Errorf("%x, %s: no %s before the identity: %s", format, last, op, all)
				}
			}
		}
	}
}

func TestAlwaysSyncsEveryAppend(t *testing.T) {
	each(t, func(t *testing.T, k disktest.Memory[*words], s disk.Sync) {
		w := started(t, k, disktest.NewDir(t), s)
		var ops []string
		w.Hook = func(op, name string) error { ops = append(ops, op); return nil }
		if err := errors.Join(w.put("a"), w.put("b")); err != nil {
			t.Fatal(err)
		}
		want := "[write write]"
		if s == disk.Always {
			want = "[write sync write sync]"
		}
		if got := fmt.Sprint(ops); got != want {
			t.Errorf("%s, want %s", got, want)
		}
		disktest.Kill(t, w.Log)
	})
}

// Close assumes that Always leaves nothing to sync.
func TestCutOfATornAppendIsSynced(t *testing.T) {
	for _, format := range formats {
		dir := disktest.NewDir(t)
		small(t, memories(format), dir, disk.Always)
		name := disktest.Newest(t, dir, "log-")
		info, err := os.Stat(name)
		if err != nil || os.Truncate(name, info.Size()-1) != nil {
			t.Fatal(err)
		}
		var ops []string
		w, err := open(format, disk.Options{Dir: dir, Sync: disk.Always, BootID: "boot1", Hook: func(op, name string) error { ops = append(ops, op); return nil }})
		if err != nil || fmt.Sprint(ops) != "[truncate sync]" {
			t.Fatal(ops, err)
		}
		disktest.Kill(t, w.Log)
	}
}

// After a failed write or sync, no later operation on the files can be trusted.
func TestNothingIsWrittenAfterAFailure(t *testing.T) {
	each(t, func(t *testing.T, k disktest.Memory[*words], s disk.Sync) {
		for _, failing := range []string{"write", "sync", "create"} {
			if failing == "sync" && s == disk.OS {
				continue
			}
			w := started(t, k, disktest.NewDir(t), s, strings.Repeat("fills a segment ", segmentBytes/10))
			end, broken := w.Mark(), errors.New("broken")
			w.Hook = func(op, name string) error {
				if op == failing {
					return broken
				}
				return nil
			}
			if err := w.put("a"); !errors.Is(err, broken) || !errors.Is(err, disk.ErrUnknown) {
				t.Errorf("%s failed, Append did not: %v", failing, err)
			}
			if w.Mark() != end {
				t.Error("a failed write took effect")
			}
			w.Hook = func(op, name string) error { t.Errorf("%s of %s after a failure", op, name); return nil }
			for what, err := range writes(w) {
				if !errors.Is(err, broken) {
					t.Errorf("%s after a failed %s: %v", what, failing, err)
				}
			}
			if err := w.Start(me); !errors.Is(err, broken) {
				t.Error(err)
			}
			if err := w.Close(); err != nil {
				t.Error(err)
			}
		}
	})
}

// full makes a partial write before it fails, as a full disk does.
func full(dir string) func(op, name string) error {
	return func(op, name string) error {
		if op != "write" {
			return nil
		}
		file, err := os.OpenFile(filepath.Join(dir, name), os.O_WRONLY|os.O_APPEND, 0)
		if err == nil {
			_, err = file.WriteString("\x05\x00")
			err = errors.Join(err, file.Close())
		}
		return errors.Join(err, syscall.ENOSPC)
	}
}

// On a full disk, a failed state leaves the previous one, and the log continues. A failed record is
// not acknowledged, and earlier ones survive a restart.
func TestFullDisk(t *testing.T) {
	each(t, func(t *testing.T, k disktest.Memory[*words], s disk.Sync) {
		dir := disktest.NewDir(t)
		w := started(t, k, dir, s, "a", "b")
		if err := errors.Join(w.save("two"), w.put("c")); err != nil {
			t.Fatal(err)
		}
		w.Hook = full(dir)
		if err := w.save("three"); !errors.Is(err, syscall.ENOSPC) || errors.Is(err, disk.ErrUnknown) {
			t.Error(err)
		}
		w.Hook = nil
		if err := errors.Join(w.put("d"), w.save("four"), w.put("e")); err != nil {
			t.Fatal("there is room again:", err)
		}
		want := view(t, w)
		w.Hook = full(dir)
		if err := w.put("f"); !errors.Is(err, syscall.ENOSPC) || !errors.Is(err, disk.ErrUnknown) {
			t.Error(err)
		}
		if err := w.Close(); err != nil {
			t.Error(err)
		}
		if got := k.Reopened(t, dir, s); got != want {
			t.Errorf("%s\nwant\n%s", got, want)
		}
	})
}

func TestStateThatFailsLeavesTheOneBefore(t *testing.T) {
	each(t, func(t *testing.T, k disktest.Memory[*words], s disk.Sync) {
		dir := disktest.NewDir(t)
		w := started(t, k, dir, s, "a", "b")
		older := w.Mark() - 1
		if err := errors.Join(w.save("two"), w.put("c")); err != nil {
			t.Fatal(err)
		}
		want, broken := view(t, w), errors.New("broken")
		err := w.SaveState(w.Mark(), nil, func(out io.Writer) error {
			if _, err := out.Write(make([]byte, 3*chunkLen+1)); err != nil {
				return err
			}
			return broken
		})
		if !errors.Is(err, broken) {
			t.Error(err)
		}
		if w.saveAt(older, "older") == nil || w.saveAt(w.Mark()+1, "ahead") == nil {
			t.Error("a state was written that cannot be")
		}
		for _, failing := range []string{"create", "write", "sync", "rename"} {
			w.Hook = func(op, name string) error {
				if op == failing {
					return broken
				}
				return nil
			}
			if err := w.save("three"); !errors.Is(err, broken) && (failing != "sync" || s == disk.Always) {
				t.Errorf("%s failed: %v", failing, err)
			} else if err == nil {
				want = view(t, w) // nothing is synced
			}
		}
		w.Hook = nil
		if tmps := disktest.Named(t, dir, "*.tmp"); len(tmps) > 0 {
			t.Errorf("left: %v", tmps)
		}
		if got := k.Reopened(t, disktest.CopyDir(t, dir), s); got != want || view(t, w) != want {
			t.Errorf("%s\nand\n%s\nwant\n%s", got, view(t, w), want)
		}
		if err := errors.Join(w.save("four"), w.Close()); err != nil {
			t.Error("the log does not continue:", err)
		}
	})
}

// The content of a directory is unknown after a failed sync, and a later state whose sync succeeds
// would remove the previous one.
func TestDirectoryThatCannotBeSynced(t *testing.T) {
	for _, format := range formats {
		dir := disktest.NewDir(t)
		w := started(t, memories(format), dir, disk.Always, "a")
		if err := errors.Join(w.save("one"), w.put("b")); err != nil {
			t.Fatal(err)
		}
		broken := errors.New("broken")
		w.Hook = func(op, name string) error {
			if op == "syncdir" {
				return broken
			}
			return nil
		}
		if err := w.save("two"); !errors.Is(err, broken) || !errors.Is(err, disk.ErrUnknown) {
			t.Error(err)
		}
		w.Hook = func(op, name string) error { t.Errorf("%s of %s after a failure", op, name); return nil }
		for what, err := range writes(w) {
			if !errors.Is(err, broken) {
				t.Errorf("%s: %v", what, err)
			}
		}
		if states := disktest.Named(t, dir, "state-"); len(states) != 2 {
			t.Errorf("states: %v", states)
		}
		if err := w.Close(); err != nil {
			t.Error(err)
		}
	}
}

// Close does not wait for the rest of a state.
func TestCloseEndsAState(t *testing.T) {
	each(t, func(t *testing.T, k disktest.Memory[*words], s disk.Sync) {
		dir := disktest.NewDir(t)
		w := started(t, k, dir, s, "a")
		want := view(t, w)
		writing := make(chan struct{})
		var wg sync.WaitGroup
		wg.Go(func() {
			err := w.SaveState(w.Mark(), nil, func(out io.Writer) error {
				close(writing)
				for {
					if _, err := out.Write(make([]byte, 1000)); err != nil {
						return err
					}
				}
			})
			if err == nil {
				t.Error("a part of a state was saved")
			}
		})
		<-writing
		if err := w.Close(); err != nil {
			t.Error(err)
		}
		wg.Wait()
		if got := k.Reopened(t, dir, s); got != want {
			t.Errorf("%s\nwant\n%s", got, want)
		}
	})
}

// Appends, states and renames run concurrently. The directory stays valid, and its size bounded.
func TestStatesAreSavedWhileTheLogGoesOn(t *testing.T) {
	for _, format := range formats {
		dir := disktest.NewDir(t)
		k := memories(format)
		w := started(t, k, dir, disk.OS)
		done := make(chan struct{})
		var wg sync.WaitGroup
		wg.Go(func() {
			defer close(done)
			for range 50 {
				if err := errors.Join(w.save("state"), w.Rename(me)); err != nil {
					t.Error(err)
				}
			}
		})
		for going := true; going; {
			select {
			case <-done:
				going = false
			default:
				if err := w.put("a word"); err != nil {
					t.Fatal(err)
				}
			}
		}
		wg.Wait()
		want := view(t, w)
		if got := k.Reopened(t, disktest.CopyDir(t, dir), disk.OS); got != want {
			t.Errorf("%.500s\nwant\n%.500s", got, want)
		}
		if err := w.save("end"); err != nil {
			t.Fatal(err)
		}
		if left := disktest.Named(t, dir, ""); len(left) != 5 {
			t.Errorf("left besides the lock, the identity and its copy, a segment and a state: %v", left)
		}
		disktest.Kill(t, w.Log)
	}
}

// A state is due when the log has outgrown the last one, and a segment; so also after a restart.
func TestOutgrown(t *testing.T) {
	each(t, func(t *testing.T, k disktest.Memory[*words], s disk.Sync) {
		dir := disktest.NewDir(t)
		w := started(t, k, dir, s)
		for _, state := range []int{10, 2000} {
			n := 0
			for ; !w.Outgrown(); n += disk.HeadLen + 10 {
				if err := w.put("ten bytes."); err != nil {
					t.Fatal(err)
				}
			}
			if want := segmentBytes; state == 10 && (n < want || n > want+100) {
				t.Errorf("due after %d bytes, want %d", n, want)
			}
			disktest.Kill(t, w.Log)
			w = k.Open(t, dir, s)
			if !w.Outgrown() {
				t.Error("not due any more after a restart")
			}
			if err := w.save(strings.Repeat("s", state)); err != nil || w.Outgrown() {
				t.Error("still due:", err)
			}
		}
		n := 0
		for ; !w.Outgrown(); n += disk.HeadLen + 10 {
			if err := w.put("ten bytes."); err != nil {
				t.Fatal(err)
			}
		}
		if n < 2000 || n > 2200 {
			t.Errorf("due after %d bytes behind a state of 2000", n)
		}
		disktest.Kill(t, w.Log)
	})
}
