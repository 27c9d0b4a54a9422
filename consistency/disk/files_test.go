package disk

import (
	"bytes"
	"errors"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"go.uber.org/goleak"

	"github.com/attunekv/attune/internal/files/storedir"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

var me = Identity{ID: 77, Cluster: [16]byte{1, 2, 3}, Gen: 4, Seed: 5, Name: "one"}

func taken(t *testing.T, dir string, s Sync) *files {
	t.Helper()
	f, err := lockDir(Options{Dir: dir, Sync: s, BootID: "boot1"})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = f.release() })
	return f
}

func TestParseSync(t *testing.T) {
	for _, s := range []Sync{None, OS, Always} {
		if got, err := ParseSync(s.String()); got != s || err != nil {
			t.Errorf("%v: %v, %v", s, got, err)
		}
	}
	for _, name := range []string{"", "interval", Sync(9).String()} {
		if _, err := ParseSync(name); err == nil {
			t.Error("there is no sync", name)
		}
	}
}

func TestOptionsThatMeanNothingAreRefused(t *testing.T) {
	file := filepath.Join(t.TempDir(), "file")
	if err := os.WriteFile(file, nil, 0o600); err != nil {
		t.Fatal(err)
	}
	for _, o := range []Options{
		{}, {Sync: OS}, {Dir: t.TempDir()}, {Dir: t.TempDir(), Sync: Always + 1}, {Dir: file, Sync: OS},
		{Dir: t.TempDir(), Sync: OS, SegmentBytes: -1}, {Dir: t.TempDir(), Sync: OS, BootID: strings.Repeat("b", 256)},
	} {
		if f, err := lockDir(o); err == nil {
			t.Errorf("took %+v", o)
			_ = f.release()
		}
	}
}

func TestOneMayUseADirectory(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "d")
	f := taken(t, dir, OS)
	if _, err := lockDir(f.Options); !errors.Is(err, ErrInUse) {
		t.Error(err)
	}
	if err := f.release(); err != nil {
		t.Error(err)
	}
	taken(t, dir, OS)
}

func TestNoIdentity(t *testing.T) {
	for _, id := range []Identity{{}, {ID: 1, Name: strings.Repeat("n", 256)}} {
		if id.Validate() == nil {
			t.Errorf("%v is no identity", id)
		}
	}
}

// Data of the other engine, or of another version, is still readable by that one.
func TestAnotherFormatIsNoDamage(t *testing.T) {
	for _, format := range []Format{Raft, Journal, Journal + 1} {
		f := taken(t, t.TempDir(), OS)
		c := f.newManifest(format, me)
		if err := f.writeManifest(&c); err != nil {
			t.Fatal(err)
		}
		for _, as := range []Format{Raft, Journal} {
			got, l, err := f.examine(as)
			if format != as {
				if !errors.Is(err, ErrFormat) {
					t.Errorf("%x as %x: %v", format, as, err)
				}
			} else if got != c || l == nil || err != nil {
				t.Errorf("%v, %v, want %v", got, err, c)
			}
		}
	}
}

func TestFilesThatAreNotUsedAreKept(t *testing.T) {
	f := taken(t, t.TempDir(), OS)
	for n := range 3 {
		c := f.newManifest(Raft, me)
		if err := f.writeManifest(&c); err != nil {
			t.Fatal(err)
		}
		if err := os.Truncate(f.path(identityName), 20); err != nil {
			t.Fatal(err)
		}
		_, _, err := f.examine(Raft)
		if lost, ok := errors.AsType[*Unproven](err); !ok || !lost.Damaged {
			t.Fatal(err)
		}
		if err := f.quarantine(err); err != nil {
			t.Fatal(err)
		}
		if _, l, err := f.examine(Raft); l != nil || err != nil {
			t.Error(l, err)
		}
		if err := f.clear(); err != nil {
			t.Error(err)
		}
		if aside, _ := filepath.Glob(f.path(corruptPrefix + "*/" + identityName)); len(aside) != n+1 {
			t.Errorf("kept: %v", aside)
		}
	}
	if err := f.quarantine(io.ErrUnexpectedEOF); !errors.Is(err, io.ErrUnexpectedEOF) {
		t.Error("an error that is no damage must be returned:", err)
	}
}

func TestStateIsReadAsItWasWritten(t *testing.T) {
	f := taken(t, t.TempDir(), Always)
	for _, size := range []int{0, 1, chunkLen - 1, chunkLen, chunkLen + 1, 5*chunkLen + 7} {
		want := bytes.Repeat([]byte("0123456789a"), size/11+1)[:size]
		err := f.writeState(1, 2, []byte("head"), func() error { return nil }, func(w io.Writer) error {
			for rest := want; len(rest) > 0; {
				n, err := w.Write(rest[:min(len(rest), 100_000)])
				if err != nil {
					return err
				}
				rest = rest[n:]
			}
			return nil
		})
		err = errors.Join(err, f.publishState(2))
		if err != nil {
			t.Fatal(err)
		}
		r, err := f.openState(1, 2)
		if err != nil {
			t.Fatal(err)
		}
		err = r.Use(func(in io.Reader) error {
			got, err := io.ReadAll(in)
			if !bytes.Equal(got, want) || string(r.Head) != "head" {
				t.Errorf("%d bytes came back as %d, behind %q", size, len(got), r.Head)
			}
			return err
		})
		if err != nil {
			t.Error(err)
		}
	}
	if _, err := f.openState(3, 2); !errors.Is(err, ErrBad) {
		t.Error("that of another memory is read:", err)
	}
}

// Damage is detected even if the reader ignores errors; the previous state is then the newest.
func TestStateThatIsDamaged(t *testing.T) {
	f := taken(t, t.TempDir(), OS)
	for n := range uint64(2) {
		err := f.writeState(1, n, nil, func() error { return nil }, func(w io.Writer) error {
			_, err := io.WriteString(w, strings.Repeat("x", 3*chunkLen))
			return err
		})
		err = errors.Join(err, f.publishState(n))
		if err != nil {
			t.Fatal(err)
		}
	}
	b, _ := os.ReadFile(f.path(stateName(1)))
	b[2*chunkLen]++
	if err := os.WriteFile(f.path(stateName(1)), b, 0o600); err != nil {
		t.Fatal(err)
	}
	r, err := f.openState(1, 1)
	if err != nil {
		t.Fatal(err)
	}
	err = r.Use(func(in io.Reader) error {
		_, _ = io.Copy(io.Discard, in)
		return nil
	})
	if !errors.Is(err, ErrBad) {
		t.Error(err)
	}
	n, found, err := f.newestState(1, []uint64{0, 1}, func(uint64, []byte) error { return nil })
	if n != 0 || !found || err != nil {
		t.Error(n, found, err)
	}
}

// A directory that a power failure removes keeps no data, regardless of which process created it
// and its parents.
func TestTheWayToADirectoryIsSynced(t *testing.T) {
	dir := t.TempDir()
	failed := errors.New("no")
	defer func() { syncAbove = storedir.Sync }()
	for _, c := range []struct {
		fails string
		err   error
		want  error
	}{{want: nil}, {dir, failed, failed}, {filepath.Dir(dir), fs.ErrPermission, nil}, {"/", syscall.EINVAL, nil}} {
		var synced []string
		syncAbove = func(d string) error {
			synced = append(synced, d)
			if d == c.fails {
				return c.err
			}
			return nil
		}
		f, err := lockDir(Options{Dir: filepath.Join(dir, "a"), Sync: Always, BootID: "boot1"})
		if err == nil {
			err = f.release()
		}
		var want []string
		for d := dir; ; d = filepath.Dir(d) {
			want = append(want, d)
			if d == c.fails || d == filepath.Dir(d) {
				break
			}
		}
		if !errors.Is(err, c.want) || !slices.Equal(synced, want) {
			t.Errorf("%s fails: %v, synced %q, want %q", c.fails, err, synced, want)
		}
	}
}

// A machine without random numbers at its start may repeat a boot id: files last written before the
// boot still count as of another one.
func TestARepeatedBootID(t *testing.T) {
	f := taken(t, t.TempDir(), OS)
	c := f.newManifest(Raft, me)
	if err := f.writeManifest(&c); err != nil {
		t.Fatal(err)
	}
	if _, _, err := f.examine(Raft); err != nil {
		t.Fatal(err)
	}
	booted := bootedAt()
	if booted.IsZero() {
		t.Skip("this system does not report its boot time")
	}
	for _, name := range []string{identityName, copyName} {
		if err := os.Chtimes(f.path(name), booted, booted.Add(-time.Minute)); err != nil {
			t.Fatal(err)
		}
	}
	if _, _, err := f.examine(Raft); !errors.As(err, new(*Unproven)) {
		t.Error(err)
	}
}

// All intact records of a damaged state are read, and the missing ones are reported.
func TestWhatIsWholeOfADamagedState(t *testing.T) {
	f := taken(t, t.TempDir(), OS)
	record := func(i int) string { return strings.Repeat(string(rune('a'+i)), 100) }
	err := f.writeState(1, 1, nil, func() error { return nil }, func(w io.Writer) error {
		for i := range 10 {
			if _, err := io.WriteString(w, record(i)); err != nil {
				return err
			}
		}
		return nil
	})
	err = errors.Join(err, f.publishState(1))
	if err != nil {
		t.Fatal(err)
	}
	whole, err := os.ReadFile(f.path(stateName(1)))
	if err != nil {
		t.Fatal(err)
	}
	const head, each = HeadLen + 8, HeadLen + 100
	for _, c := range []struct {
		what    string
		damage  func(b []byte) []byte
		lost    []int
		missing int
	}{
		{"none", func(b []byte) []byte { return b }, nil, 0},
		{"a byte of a value", func(b []byte) []byte { b[head+3*each+50]++; return b }, []int{3}, each},
		{"a byte of a record's head", func(b []byte) []byte { b[head+3*each]++; return b }, []int{3}, each},
		{"two", func(b []byte) []byte { b[head+50]++; b[head+each+50]++; return b }, []int{0, 1}, 2 * each},
		{"cut off within a record", func(b []byte) []byte { return b[:head+8*each+50] }, []int{8, 9}, 50},
		{"cut off between two", func(b []byte) []byte { return b[:head+8*each] }, []int{8, 9}, 0},
	} {
		if err := os.WriteFile(f.path(stateName(1)), c.damage(bytes.Clone(whole)), 0o600); err != nil {
			t.Fatal(err)
		}
		r, err := f.openState(1, 1)
		if err != nil {
			t.Fatal(err)
		}
		missing := 0
		r.missing = func(_, bytes int64) { missing += int(bytes) }
		var got strings.Builder
		err = r.Use(func(in io.Reader) error {
			for more := true; more; more = r.Next() {
				if _, err := io.Copy(&got, in); err != nil {
					return err
				}
			}
			return nil
		})
		want := ""
		for i := range 10 {
			if !slices.Contains(c.lost, i) {
				want += record(i)
			}
		}
		if err != nil || got.String() != want || missing != c.missing {
			t.Errorf("%s: %d bytes, %v, %d missing; want %d, %d", c.what, got.Len(), err, missing, len(want), c.missing)
		}
	}
}
