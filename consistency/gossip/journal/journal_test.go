package journal

import (
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"os"
	"strings"
	"testing"

	"go.uber.org/goleak"
	"pgregory.net/rapid"

	"github.com/attunekv/attune/consistency/disk"
	"github.com/attunekv/attune/consistency/disk/disktest"
	"github.com/attunekv/attune/internal/resource/spill"
)

func TestMain(m *testing.M) {
	if os.Getenv(childDir) != "" {
		child()
		return
	}
	goleak.VerifyTestMain(m)
}

var me = disk.Identity{ID: 77, Cluster: [16]byte{1, 2, 3}, Gen: 4, Seed: 5, Name: "one"}

// segmentBytes of tests: a few Appends.
const segmentBytes = 150

func openAt(t disktest.T, dir string, s disk.Sync) *Journal {
	t.Helper()
	return openBoot(t, dir, s, "boot1")
}

func openBoot(t disktest.T, dir string, s disk.Sync, boot string) *Journal {
	t.Helper()
	j, err := Open(disk.Options{Dir: dir, Sync: s, BootID: boot, SegmentBytes: segmentBytes})
	if err != nil {
		t.Fatal(err)
	}
	return j
}

func started(t disktest.T, dir string, s disk.Sync) *Journal {
	t.Helper()
	j := openAt(t, dir, s)
	if err := j.Start(me); err != nil {
		t.Fatal(err)
	}
	return j
}

var journals = disktest.Memory[*Journal]{
	Open: openAt, View: view,
	Log: func(j *Journal) *disk.Log { return j.Log },
	Add: func(j *Journal) error { return put(j, "more") },
}

func kill(t disktest.T, j *Journal) {
	t.Helper()
	disktest.Kill(t, j.Log)
}

func put(j *Journal, records ...string) error {
	var b [][]byte
	for _, r := range records {
		b = append(b, []byte(r))
	}
	if len(b) != 2 {
		return j.Append(batchOf(b))
	}
	// Batches of two are written in pieces, so that all tests of crashes cover that way, too.
	var file spill.File
	file.SetLimit(1 << 30)
	batch := batchOf(b[:1])
	defer batch.Free()
	if !batch.Spill(&file) {
		return errors.New("no temporary file")
	}
	batch.Tail = appendBatch(nil, b[1:])
	return j.Append(batch)
}

// save is a Checkpoint of now.
func save(j *Journal, data string) error { return saveAt(j, j.Mark(), data) }

func saveAt(j *Journal, at uint64, data string) error {
	return j.Checkpoint(at, func(w io.Writer) error {
		_, err := io.WriteString(w, data)
		return err
	})
}

// view is the content of a journal, as text.
func view(t disktest.T, j *Journal) string {
	t.Helper()
	id, known := j.Identity()
	if !known {
		if j.Bound() != 0 || j.Saved() != 0 || j.Mark() != 0 {
			t.Fatal("a journal without identity has data")
		}
		return disktest.NoIdentity
	}
	var b strings.Builder
	fmt.Fprintf(&b, "%v bound %d size %d end %d", id, j.Bound(), j.Mark()-j.Saved(), j.Mark())
	err := j.LoadState(func(_ uint64, r *disk.StateReader) error {
		data, err := io.ReadAll(r)
		if len(data) > 100 {
			data = fmt.Appendf(nil, "%d bytes with sum %x", len(data), crc32.ChecksumIEEE(data))
		}
		fmt.Fprintf(&b, " state %q", data)
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	err = j.Replay(func(r []byte) error {
		fmt.Fprintf(&b, " %q", r)
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
	return b.String()
}

// Whatever was appended is there after the process died or closed, at any moment
// between two calls; the model is a list of records and a state.
func TestWhatWasAppendedIsThereAgain(t *testing.T) {
	for _, s := range []disk.Sync{disk.OS, disk.Always} {
		t.Run(s.String(), func(t *testing.T) {
			parent := disktest.TempDir(t)
			rapid.Check(t, func(t *rapid.T) {
				dir, err := os.MkdirTemp(parent, "")
				if err != nil {
					t.Fatal(err)
				}
				defer func() { _ = os.RemoveAll(dir) }()
				j := started(t, dir, s)
				defer func() { kill(t, j) }()
				type mark struct {
					at uint64
					n  int // records before it
				}
				var (
					all   []string
					marks = []mark{{}}
					state = -1 // of marks; -1 none
					bound int64
					boot  = 1
				)
				t.Repeat(map[string]func(*rapid.T){
					"append": func(t *rapid.T) {
						records := rapid.SliceOfN(rapid.StringN(0, 40, 40), 0, 5).Draw(t, "records")
						if err := put(j, records...); err != nil {
							t.Fatal(err)
						}
						all = append(all, records...)
					},
					"mark": func(t *rapid.T) { marks = append(marks, mark{j.Mark(), len(all)}) },
					"bound": func(t *rapid.T) {
						ms := rapid.Int64Range(1, 1000).Draw(t, "ms")
						if err := j.SetBound(ms); err != nil {
							t.Fatal(err)
						}
						bound = max(bound, ms)
					},
					"checkpoint": func(t *rapid.T) {
						i := rapid.IntRange(max(state, 0), len(marks)-1).Draw(t, "mark")
						if err := saveAt(j, marks[i].at, fmt.Sprint("state ", i)); err != nil {
							t.Fatal(err)
						}
						state = i
					},
					"restart": func(t *rapid.T) {
						if rapid.Bool().Draw(t, "kill") {
							kill(t, j)
						} else {
							if err := j.Close(); err != nil {
								t.Fatal(err)
							}
							boot++
						}
						j = openBoot(t, dir, s, fmt.Sprint("boot", boot))
					},
					"": func(t *rapid.T) {
						var want, got []string
						from := mark{}
						if state >= 0 {
							from, want = marks[state], []string{fmt.Sprint("state ", state)}
						}
						want = append(want, all[from.n:]...)
						if id, known := j.Identity(); id != me || !known || j.Bound() != bound {
							t.Fatal(id, known, j.Bound())
						}
						err := errors.Join(j.LoadState(func(_ uint64, r *disk.StateReader) error {
							b, err := io.ReadAll(r)
							got = append(got, string(b))
							return err
						}), j.Replay(func(r []byte) error {
							got = append(got, string(r))
							return nil
						}))
						if err != nil || fmt.Sprintf("%q", got) != fmt.Sprintf("%q", want) {
							t.Fatalf("%q, %v, want %q", got, err, want)
						}
						if j.Saved() != from.at {
							t.Fatalf("the state is of position %d, want %d", j.Saved(), from.at)
						}
					},
				})
			})
		})
	}
}

func TestReplayEndsWithItsCallersError(t *testing.T) {
	j := started(t, disktest.NewDir(t), disk.OS)
	defer kill(t, j)
	if err := put(j, "a", "b", "c"); err != nil {
		t.Fatal(err)
	}
	n, broken := 0, errors.New("broken")
	err := j.Replay(func(r []byte) error {
		n++
		if string(r) == "b" {
			return broken
		}
		return nil
	})
	if !errors.Is(err, broken) || n != 2 {
		t.Error(n, err)
	}
}

func batchOf(records [][]byte) *spill.Buffer { return &spill.Buffer{Tail: appendBatch(nil, records)} }

func appendBatch(batch []byte, records [][]byte) []byte {
	for _, r := range records {
		batch = AppendRecord(batch, func(b []byte) []byte { return append(b, r...) })
	}
	return batch
}
