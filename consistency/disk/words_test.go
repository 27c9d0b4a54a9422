package disk_test

import (
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"strings"
	"testing"

	"github.com/attunekv/attune/consistency/disk"
	"github.com/attunekv/attune/consistency/disk/disktest"
)

var me = disk.Identity{ID: 77, Cluster: [16]byte{1, 2, 3}, Gen: 4, Seed: 5, Name: "one"}

// segmentBytes of tests: a few records.
const segmentBytes = 170

// chunkLen is the size of the pieces in which a state is written.
const chunkLen = 256 << 10

// words is an engine that stores words. Numbers of its states count words in the format Raft, and
// bytes in the format Journal, as those of the engines do.
type words struct {
	*disk.Log
	format disk.Format
}

func (w *words) put(word string) error {
	return w.Append(disk.TypeBatch, func(b []byte, end uint64) ([]byte, uint64) {
		b = append(b, word...)
		return b, w.behind(end, b[disk.HeadLen:])
	})
}

// behind is the end behind a record.
func (w *words) behind(end uint64, payload []byte) uint64 {
	if w.format == disk.Raft {
		return end + 1
	}
	return end + disk.HeadLen + uint64(len(payload))
}

// save writes a state of now.
func (w *words) save(data string) error { return w.saveAt(w.Mark(), data) }

func (w *words) saveAt(n uint64, data string) error {
	return w.SaveState(n, []byte("head"), func(out io.Writer) error {
		_, err := io.WriteString(out, data)
		return err
	})
}

// found is the content of a directory: the words after a state.
type found struct {
	*words
	state, end uint64
	begun      bool
	all        []string
}

func (f *found) State(n uint64, head []byte) error {
	f.state = n
	if string(head) != "head" {
		return disk.ErrBad
	}
	return nil
}

func (f *found) Segment(n uint64, head []byte) (uint64, error) {
	if f.format == disk.Raft {
		n = binary.LittleEndian.Uint64(head)
	}
	if (f.begun && n != f.end) || (!f.begun && n > f.state) {
		return 0, disk.Damaged("words up to %d are missing", n)
	}
	f.begun, f.end = true, n
	return n, nil
}

func (f *found) Record(typ byte, payload []byte) (uint64, error) {
	if typ != disk.TypeBatch {
		return 0, disk.ErrBad
	}
	if f.end >= f.state {
		f.all = append(f.all, string(payload))
	}
	f.end = f.behind(f.end, payload)
	return f.end, nil
}

func (f *found) Complete() error {
	if f.end < f.state {
		return disk.Damaged("the log ends at %d", f.end)
	}
	return nil
}

func open(format disk.Format, o disk.Options) (*words, error) {
	w := &words{format: format}
	var err error
	o.SegmentBytes = segmentBytes
	w.Log, err = disk.OpenLog(o, format, &found{words: w}, func() []byte {
		if format == disk.Journal {
			return nil
		}
		return binary.LittleEndian.AppendUint64(make([]byte, 0, 40), w.Mark())[:40]
	})
	return w, err
}

func view(t disktest.T, w *words) string {
	t.Helper()
	id, known := w.Identity()
	if !known {
		if w.Mark() != 0 || w.Saved() != 0 {
			t.Fatal("a log without identity has data")
		}
		return disktest.NoIdentity
	}
	s := fmt.Sprintf("%v end %d", id, w.Mark())
	f := &found{words: w, state: w.Saved()}
	err := errors.Join(w.LoadState(func(n uint64, in *disk.StateReader) error {
		data, err := io.ReadAll(in)
		if len(data) > 100 {
			data = fmt.Appendf(nil, "%d bytes with sum %x", len(data), crc32.ChecksumIEEE(data))
		}
		s += fmt.Sprintf(" state %d %q", n, data)
		return err
	}), w.Replay(f))
	if err != nil {
		t.Fatal(err)
	}
	return fmt.Sprintf("%s %q", s, f.all)
}

var formats = []disk.Format{disk.Raft, disk.Journal}

// memories is how to use the words of a format.
func memories(format disk.Format) disktest.Memory[*words] {
	return disktest.Memory[*words]{
		Open: func(t disktest.T, dir string, s disk.Sync) *words {
			t.Helper()
			w, err := open(format, disk.Options{Dir: dir, Sync: s, BootID: "boot1"})
			if err != nil {
				t.Fatal(err)
			}
			return w
		},
		Log:  func(w *words) *disk.Log { return w.Log },
		View: view,
		Add:  func(w *words) error { return w.put("more") },
	}
}

// each runs a test for both formats, with OS and with Always.
func each(t *testing.T, test func(t *testing.T, k disktest.Memory[*words], s disk.Sync)) {
	for _, format := range formats {
		for _, s := range []disk.Sync{disk.OS, disk.Always} {
			t.Run(fmt.Sprintf("%x %v", byte(format), s), func(t *testing.T) {
				t.Parallel()
				test(t, memories(format), s)
			})
		}
	}
}

func started(t testing.TB, k disktest.Memory[*words], dir string, s disk.Sync, put ...string) *words {
	t.Helper()
	w := k.Open(t, dir, s)
	if err := w.Start(me); err != nil {
		t.Fatal(err)
	}
	for _, word := range put {
		if err := w.put(word); err != nil {
			t.Fatal(err)
		}
	}
	return w
}

// small is a log with a state and several segments behind it, of which the newest has a few records.
// It returns the views after each of these, and before.
func small(t testing.TB, k disktest.Memory[*words], dir string, s disk.Sync) (views []string) {
	t.Helper()
	w := started(t, k, dir, s, strings.Repeat("fills a segment ", segmentBytes/16), "b", "c")
	if err := w.save("three"); err != nil {
		t.Fatal(err)
	}
	for i := 0; len(disktest.Named(t, dir, "log-")) < 3; i++ {
		views = []string{view(t, w)}
		if err := w.put(fmt.Sprint("word ", i)); err != nil {
			t.Fatal(err)
		}
	}
	views = append(views, view(t, w))
	for _, word := range []string{"last but one", "last"} {
		if err := w.put(word); err != nil {
			t.Fatal(err)
		}
		views = append(views, view(t, w))
	}
	disktest.Kill(t, w.Log)
	return views
}
