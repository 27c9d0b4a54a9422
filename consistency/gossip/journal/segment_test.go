package journal

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"testing"

	"github.com/attunekv/attune/consistency/disk"
	"github.com/attunekv/attune/consistency/disk/disktest"
)

// Invalid batches are rejected. The records of a valid one encode to the same bytes, if its lengths
// are minimal.
func FuzzBatch(f *testing.F) {
	f.Add(appendBatch(nil, [][]byte{[]byte("one"), nil, make([]byte, 200)}))
	f.Add([]byte{5, 1, 2})
	f.Add([]byte{0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 1})
	f.Fuzz(func(t *testing.T, b []byte) {
		var records [][]byte
		keep := func(r []byte) error { records = append(records, bytes.Clone(r)); return nil }
		streamErr := eachStreamed(io.NewSectionReader(bytes.NewReader(b), 0, int64(len(b))), keep)
		streamed := records
		records = nil
		err := eachRecord(b, keep)
		if err != streamErr || !slices.EqualFunc(records, streamed, bytes.Equal) {
			t.Fatalf("in memory %x and %v, from a file %x and %v", records, err, streamed, streamErr)
		}
		if err != nil {
			if !errors.Is(err, disk.ErrBad) {
				t.Fatal(err)
			}
			return
		}
		again := appendBatch(nil, records)
		if len(again) > len(b) || (len(again) == len(b) && !bytes.Equal(again, b)) {
			t.Fatalf("%x was written again as %x", b, again)
		}
		was := records
		records = nil
		if err := eachRecord(again, keep); err != nil || len(records) != len(was) {
			t.Fatal("not read again as written:", err)
		}
		for i := range was {
			if !bytes.Equal(records[i], was[i]) {
				t.Fatalf("%x was read again as %x", was[i], records[i])
			}
		}
	})
}

// A segment with good checksums and any payloads, as from a version with a fault:
// Open judges it, without a panic, and what it accepts can be replayed.
func FuzzSegment(f *testing.F) {
	f.Add(disk.TypeBatch, appendBatch(nil, [][]byte{[]byte("one"), nil}), typeBound, le.AppendUint64(nil, 5))
	f.Add(disk.TypeBatch, []byte{9, 9}, disk.TypeBatch, []byte{0})
	f.Add(disk.TypeHead, []byte("x"), byte(7), []byte("x"))
	f.Fuzz(func(t *testing.T, typ1 byte, payload1 []byte, typ2 byte, payload2 []byte) {
		dir := disktest.NewDir(t)
		j := started(t, dir, disk.OS)
		if err := errors.Join(disktest.AppendRaw(j.Log, typ1, payload1), disktest.AppendRaw(j.Log, typ2, payload2)); err != nil {
			t.Fatal(err)
		}
		end := j.Mark()
		kill(t, j)
		j = openAt(t, dir, disk.OS)
		if _, known := j.Identity(); known && j.Mark() != end {
			t.Errorf("it ends at %d, want %d", j.Mark(), end)
		}
		if err := errors.Join(j.Replay(func([]byte) error { return nil }), j.Forget()); err != nil {
			t.Error(err)
		}
	})
}

// A reconciliation of many keys is one batch. It is replayed in little memory, and not at all if its end is missing.
func TestBulkLongBatchIsStreamed(t *testing.T) {
	records := [][]byte{make([]byte, 200_000)}
	for i := range 1_000_000 {
		records = append(records, fmt.Appendf(nil, "%035d", i))
	}
	for _, torn := range []bool{false, true} {
		dir := disktest.NewDir(t)
		j := started(t, dir, disk.OS)
		if err := errors.Join(j.Append(batchOf(records[:1])), j.Append(batchOf(records[1:]))); err != nil {
			t.Fatal(err)
		}
		kill(t, j)
		want := records
		if torn {
			want = records[:1]
			shortenLongFiles(t, dir)
		}
		var before, after runtime.MemStats
		runtime.ReadMemStats(&before)
		j = openAt(t, dir, disk.OS)
		err := j.Replay(func(record []byte) error {
			if len(want) == 0 || !bytes.Equal(record, want[0]) {
				return fmt.Errorf("unexpected record %.50q", record)
			}
			want = want[1:]
			return nil
		})
		runtime.ReadMemStats(&after)
		if allocated := after.TotalAlloc - before.TotalAlloc; err != nil || len(want) > 0 || allocated > disk.LongRecord {
			t.Errorf("torn %t: %d records are missing, %d bytes were allocated: %v", torn, len(want), allocated, err)
		}
		kill(t, j)
	}
}

func shortenLongFiles(t *testing.T, dir string) {
	err := filepath.Walk(dir, func(path string, info os.FileInfo, err error) error {
		if err != nil || info.Size() < disk.LongRecord {
			return err
		}
		return os.Truncate(path, info.Size()-1)
	})
	if err != nil {
		t.Fatal(err)
	}
}
