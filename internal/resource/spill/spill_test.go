package spill

import (
	"bytes"
	"errors"
	"io/fs"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"
)

func newFile(t *testing.T, limit int64) *File {
	f := &File{Dir: t.TempDir()}
	f.SetLimit(limit)
	return f
}

func TestChunksReturnTheirDataAndReuseBlocks(t *testing.T) {
	const users, kept = 4, 3
	f := newFile(t, users*kept*3*blockSize) // no more than is in use at a time
	var running sync.WaitGroup
	for user := range byte(users) {
		running.Go(func() {
			random := rand.NewChaCha8([32]byte{user})
			sizes := []int{1, BlockData - 1, BlockData, BlockData + 1, 3 * BlockData}
			for range 40 {
				chunks := make(map[*Chunk][]byte)
				for range kept {
					data := make([]byte, sizes[rand.New(random).IntN(len(sizes))])
					random.Read(data)
					chunks[f.Put(data)] = data
				}
				for c, want := range chunks {
					if got, err := c.Read(); err != nil || !bytes.Equal(got, want) {
						t.Errorf("%d bytes come back as %d others: %v", len(want), len(got), err)
					}
					c.Free()
					c.Free()
				}
			}
		})
	}
	running.Wait()
	if f.Used() != 0 || f.file != nil {
		t.Errorf("%d bytes are in use, in %v", f.Used(), f.file)
	}
}

func TestFileRevealsNothingAndDamageIsDetected(t *testing.T) {
	f := newFile(t, 1<<20)
	c := f.Put(bytes.Repeat([]byte("a secret"), 2*BlockData/8))
	defer c.Free()
	raw := make([]byte, 2*blockSize)
	if _, err := f.file.ReadAt(raw, 0); err != nil {
		t.Fatal(err)
	}
	if bytes.Contains(raw, []byte("a secret")) || bytes.Equal(raw[:blockSize], raw[blockSize:]) {
		t.Error("the file shows its data")
	}
	if names, _ := os.ReadDir(f.Dir); len(names) > 0 {
		t.Errorf("a crash would leave %v", names)
	}
	if _, err := f.file.WriteAt([]byte{^raw[100]}, 100); err != nil {
		t.Fatal(err)
	}
	if _, err := c.Read(); err == nil || !strings.Contains(err.Error(), f.Dir) {
		t.Errorf("a damaged block is read with %v", err)
	}
}

func TestFailuresAreReportedAndRetriedLater(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var failures []error
		f := newFile(t, blockSize)
		f.Dir, f.Failed = filepath.Join(f.Dir, "missing"), func(err error) { failures = append(failures, err) }
		b := Buffer{Tail: []byte("one")}
		defer b.Free()
		for range 2 {
			if b.Spill(f) || len(failures) != 1 || !errors.Is(failures[0], fs.ErrNotExist) {
				t.Fatalf("without a directory: %v", failures)
			}
		}
		if err := os.Mkdir(f.Dir, 0o700); err != nil {
			t.Fatal(err)
		}
		time.Sleep(retryAfter)
		if !b.Spill(f) {
			t.Fatalf("with a directory: %v", failures)
		}
		b.Tail = append(b.Tail, "two"...)
		if b.Spill(f) || len(failures) != 2 || !strings.Contains(failures[1].Error(), "limit") {
			t.Fatalf("beyond the limit: %v", failures)
		}
		var all []byte
		for piece, err := range b.Read() {
			all = append(all, Must(piece, err)...)
		}
		if string(all) != "onetwo" {
			t.Errorf("the buffer has %q", all)
		}
	})
}

func TestFileLeavesDiskSpaceFree(t *testing.T) {
	f := newFile(t, 1<<62)
	f.blocks = 1 << 31 // 32 TiB
	if err := f.growLocked(1); err == nil || !strings.Contains(err.Error(), "MiB left") {
		t.Errorf("a file larger than the free space grows: %v", err)
	}
}
