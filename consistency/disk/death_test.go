//go:build unix

package disk_test

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/attunekv/attune/consistency/disk"
	"github.com/attunekv/attune/consistency/disk/disktest"
	"github.com/attunekv/attune/test/attunetest"
)

var long = strings.Repeat("x", segmentBytes)

var story = []disktest.Step[*words]{
	{Name: "start", NoIdentity: true, Do: func(w *words) error { return w.Start(me) }},
	{Name: "first", Do: func(w *words) error { return w.put("1") }},
	{Name: "end of a segment", Do: func(w *words) error { return w.put(long) }},
	{Name: "behind it", Do: func(w *words) error { return w.put("3") }},
	{Name: "state", Do: func(w *words) error { return w.save("three") }},
	{Name: "end of another", Do: func(w *words) error { return w.put(long) }},
	{Name: "state of the end of a segment", Do: func(w *words) error { return w.save("four") }},
	{Name: "another segment", Do: func(w *words) error { return w.put(long) }},
	{Name: "and another", Do: func(w *words) error { return w.put(long) }},
	{Name: "again", Do: func(w *words) error { return w.put("7") }},
	{Name: "state of several segments", Do: func(w *words) error { return w.save("seven") }},
	{Name: "same state", Do: func(w *words) error { return w.save("seven") }},
	{Name: "rename", Do: func(w *words) error { id := me; id.Cluster[0]++; return w.Rename(id) }},
	{Name: "third segment", Do: func(w *words) error { return w.put(long) }},
	{Name: "fourth segment", Do: func(w *words) error { return w.put("9") }},
	{Name: "state of two chunks", Do: func(w *words) error { return w.save(strings.Repeat("x", chunkLen+9)) }},
	{Name: "end", Do: func(w *words) error { return w.Close() }},
}

func TestSimDeathAtAnyMoment(t *testing.T) {
	attunetest.Slow(t)
	each(t, func(t *testing.T, k disktest.Memory[*words], s disk.Sync) {
		for i, v := range k.Death(t, s, story) {
			if (v == disktest.NoIdentity) != (i == 0) {
				t.Fatalf("unexpected contents: step %d: %s", i, v)
			}
		}
	})
}

// A crash of the process or the machine during Open loses nothing.
func TestDeathWhileOpening(t *testing.T) {
	type opening struct {
		was, is disk.Sync
		closed  bool
	}
	for _, c := range []opening{{disk.OS, disk.OS, false}, {disk.OS, disk.OS, true}, {disk.OS, disk.Always, false}, {disk.Always, disk.OS, true}, {disk.Always, disk.Always, false}, {disk.Always, disk.Always, true}} {
		for _, format := range formats {
			k, dir := memories(format), disktest.NewDir(t)
			views := small(t, k, dir, c.was)
			want := views[len(views)-1]
			if c.closed {
				if err := k.Open(t, dir, c.was).Close(); err != nil {
					t.Fatal(err)
				}
			} else {
				// Something to clear away.
				file, _ := os.OpenFile(disktest.Newest(t, dir, "log-"), os.O_WRONLY|os.O_APPEND, 0)
				if _, err := file.Write([]byte("torn")); err != nil || file.Close() != nil {
					t.Fatal(err)
				}
				for _, name := range []string{"log-0000000000000000", "state-0000000000000001", "a.tmp"} {
					if err := os.WriteFile(filepath.Join(dir, name), []byte("left"), 0o600); err != nil {
						t.Fatal(err)
					}
				}
			}
			for n := 0; ; n++ {
				image := disktest.CopyDir(t, dir)
				changes, dead := 0, errors.New("dead")
				w, err := open(format, disk.Options{Dir: image, Sync: c.is, BootID: "boot1", Hook: func(op, name string) error {
					changes++
					if changes > n {
						return dead
					}
					return nil
				}})
				if err == nil {
					disktest.Kill(t, w.Log)
				}
				if got := k.Reopened(t, image, c.is); got != want {
					t.Fatalf("%v: died at change %d:\n%s\nwant\n%s", c, n, got, want)
				}
				if err == nil {
					break
				}
				if !errors.Is(err, dead) {
					t.Fatal(err)
				}
			}
		}
	}
}

// A record that is too large is refused, and does no harm.
func TestRecordThatIsTooLarge(t *testing.T) {
	w := started(t, memories(disk.Journal), disktest.NewDir(t), disk.OS)
	defer disktest.Kill(t, w.Log)
	// Outside the heap: there the race detector would take seconds to clear a gigabyte.
	record, err := syscall.Mmap(-1, 0, disk.HeadLen+disk.MaxRecord+1, syscall.PROT_READ, syscall.MAP_ANON|syscall.MAP_PRIVATE)
	if err != nil {
		t.Fatal(err)
	}
	defer syscall.Munmap(record)
	err = w.Append(disk.TypeBatch, func([]byte, uint64) ([]byte, uint64) { return record, 1 })
	if err == nil || w.Mark() != 0 {
		t.Error("it was appended")
	}
	if err := w.put("a"); err != nil {
		t.Error(err)
	}
}
