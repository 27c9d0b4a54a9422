// Package spill keeps data in a temporary file while it does not fit the memory budget. It is for work that grows with
// the number of items, and that can neither wait nor be refused, such as a state transfer.
//
// The file has no name, and exists only while it holds data. It is encrypted with a key that is only in memory, so a
// cache without a data directory leaves nothing readable on a disk.
package spill

import (
	"cmp"
	"crypto/aes"
	"crypto/cipher"
	"crypto/rand"
	"encoding/binary"
	"fmt"
	"os"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/attunekv/attune/internal/resource/diskspace"
)

const (
	// blockSize is the unit in which the file is allocated and encrypted.
	blockSize = 16 << 10
	// BlockData is how many bytes of a block are data. The rest is its authentication tag.
	BlockData = blockSize - 16
	// leaveFree is the disk space that the file leaves free, besides as much as its own size. A log or a backend on
	// the same disk must not run out of space because of it.
	leaveFree = 2 * diskspace.Reserve
	// retryAfter is how long nothing is written after a failure.
	retryAfter = 5 * time.Second
)

// File is the temporary file of a controller. Its methods may be called concurrently. The zero value and nil take no
// data.
type File struct {
	// Dir is the directory of the file; "" is [os.TempDir]. Failed, if set, is called with the reason when a Put
	// fails, at most every few seconds. Both must be set before the first Put.
	Dir    string
	Failed func(error)

	limit, used atomic.Int64

	mu       sync.Mutex // guards the rest
	file     *os.File   // nil while no block is in use
	cipher   cipher.AEAD
	blocks   uint32   // the length of file
	free     []uint32 // blocks that are not in use
	chunks   uint64   // how many were written
	failedAt time.Time
}

// Chunk is data in a File. Its owner must free it.
type Chunk struct {
	of     *File
	number uint64
	blocks []uint32
	size   int
}

// SetLimit sets the largest size of the file, in bytes.
func (f *File) SetLimit(bytes int64) { f.limit.Store(bytes) }

// Limit returns the largest size of the file, in bytes.
func (f *File) Limit() int64 { return f.limit.Load() }

// Used returns the bytes of the file that are in use.
func (f *File) Used() int64 { return f.used.Load() }

// Usable reports whether a Put may succeed now, so that it is worth encoding its data.
func (f *File) Usable() bool {
	if f == nil || f.Limit() == 0 {
		return false
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	return time.Since(f.failedAt) >= retryAfter
}

// Put writes a copy of data. It returns nil if data is empty or cannot be written; the caller then keeps it in memory.
func (f *File) Put(data []byte) *Chunk {
	if len(data) == 0 || !f.Usable() {
		return nil
	}
	c, err := f.allocate(len(data))
	if err == nil {
		err = c.write(data)
	}
	if err == nil {
		return c
	}
	c.Free()
	f.mu.Lock()
	f.failedAt = time.Now()
	f.mu.Unlock()
	if f.Failed != nil {
		f.Failed(err)
	}
	return nil
}

func (f *File) allocate(size int) (*Chunk, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	n := (size + BlockData - 1) / BlockData
	if n > len(f.free) {
		if err := f.growLocked(n - len(f.free)); err != nil {
			return nil, err
		}
	}
	f.chunks++
	rest := len(f.free) - n
	c := &Chunk{of: f, number: f.chunks, blocks: slices.Clone(f.free[rest:]), size: size}
	f.free = f.free[:rest]
	f.used.Add(int64(n) * blockSize)
	return c, nil
}

// growLocked adds n free blocks.
func (f *File) growLocked(n int) error {
	dir, size := cmp.Or(f.Dir, os.TempDir()), (int64(f.blocks)+int64(n))*blockSize
	if size > f.Limit() {
		return fmt.Errorf("the temporary file has reached its limit of %d MiB", f.Limit()>>20)
	}
	if free, known := diskspace.Free(dir); known && free < uint64(leaveFree+size) {
		return fmt.Errorf("%s has only %d MiB left", dir, free>>20)
	}
	if f.file == nil {
		if err := f.createLocked(dir); err != nil {
			return err
		}
	}
	for range n {
		f.free = append(f.free, f.blocks)
		f.blocks++
	}
	return nil
}

func (f *File) createLocked(dir string) error {
	var key [16]byte
	_, _ = rand.Read(key[:]) // it never fails
	block, err := aes.NewCipher(key[:])
	if err != nil {
		return err
	}
	f.cipher, err = cipher.NewGCM(block)
	if err != nil {
		return err
	}
	f.file, err = os.CreateTemp(dir, "attune-spill-")
	if err == nil {
		_ = os.Remove(f.file.Name()) // Windows refuses this until the file is closed
	}
	return err
}

// nonce returns a value that no other block is ever encrypted with.
func (c *Chunk) nonce(block uint32) []byte {
	nonce := binary.LittleEndian.AppendUint64(make([]byte, 0, 12), c.number)
	return binary.LittleEndian.AppendUint32(nonce, block)
}

// write needs no lock, nor does Read: file and cipher do not change while a block is in use.
func (c *Chunk) write(data []byte) error {
	sealed := make([]byte, 0, blockSize)
	for _, block := range c.blocks {
		n := min(len(data), BlockData)
		sealed = c.of.cipher.Seal(sealed[:0], c.nonce(block), data[:n], nil)
		if _, err := c.of.file.WriteAt(sealed, int64(block)*blockSize); err != nil {
			return err
		}
		data = data[n:]
	}
	return nil
}

// Read returns the data in new memory. It fails if the disk does, or returns other bytes than were written.
func (c *Chunk) Read() ([]byte, error) {
	const tag = blockSize - BlockData
	data := make([]byte, 0, c.size+tag)
	for _, block := range c.blocks {
		sealed := data[len(data) : min(len(data)+BlockData, c.size)+tag]
		_, err := c.of.file.ReadAt(sealed, int64(block)*blockSize)
		if err == nil {
			data, err = c.of.cipher.Open(data, c.nonce(block), sealed, nil)
		}
		if err != nil {
			return nil, fmt.Errorf("the temporary file %s cannot be read; check its disk: %w", c.of.file.Name(), err)
		}
	}
	return data, nil
}

// Must returns data that was read in the middle of a change which cannot be undone. An error ends the process.
func Must(data []byte, err error) []byte {
	if err != nil {
		panic(fmt.Sprintf("this controller must not go on: %v", err))
	}
	return data
}

// Free releases the space of c, which must not be read any more. It does nothing if c is nil or was freed.
func (c *Chunk) Free() {
	if c == nil || c.blocks == nil {
		return
	}
	if unused := c.of.release(c.blocks); unused != nil {
		// The kernel takes long to drop a large file, and the caller may be the leader of a shard.
		go func() {
			_ = unused.Close() // its content is not needed
			_ = os.Remove(unused.Name())
		}()
	}
	c.blocks = nil
}

// release frees blocks. If they were the last ones in use, it returns the file, which the caller closes.
func (f *File) release(blocks []uint32) (unused *os.File) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.free = append(f.free, blocks...)
	if f.used.Add(-int64(len(blocks))*blockSize) == 0 {
		unused = f.file
		f.file, f.blocks, f.free = nil, 0, nil
	}
	return unused
}
