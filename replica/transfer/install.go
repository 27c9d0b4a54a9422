package transfer

import (
	"fmt"
	"io"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/replica/index"
)

// The format of an index snapshot, in little endian:
//
//	1   indexFormat
//	8   floor
//	    blocks: 4 count, 1 to blockLen; that many entries of [index.FlatLen] bytes
//	4   0: the end
//	8   count of all entries
//	4   CRC-32C of everything before
//
// Each block has its own count, so that a reader allocates for data it has read, never for a claimed length.
// The entries are in the order of their segments, but only [Prepared.makeRoom] depends on that.
const (
	indexFormat = 1
	blockLen    = 1024 // encoded under one hold of a segment's lock: ten microseconds' work
)

// Install replaces the whole index, and the floor, by what [IndexSnapshot.WriteTo] wrote, and reads nothing beyond
// it. Readers see the replacement atomically, after the whole snapshot was read and verified; until then, and if
// Install fails, the index stays as it is. But see [Transfer.Prepare] for the bytes of a full replica.
//
// The new index must be newer than every change applied here, as a log's snapshot is. Bytes stay in the backend and
// its queue, and are served if the new index names their version; pending calls of AwaitStored are not affected. A
// [kvadapter.Memory] frees all other bytes, as nothing else would ever remove them. An open IndexSnapshot is not
// affected.
//
// Errors: [index.ErrCorrupt], rd's; [io.ErrUnexpectedEOF] if the stream ends early.
func (t *Transfer) Install(rd io.Reader) error {
	in, err := t.Prepare(rd)
	if err == nil {
		t.Swap(in)
	}
	return err
}

// read fills in from a snapshot.
func (in *Prepared) read(rd io.Reader) error {
	src := &sumReader{r: rd}
	if err := readFloor(&in.own, src); err != nil {
		return err
	}
	b := make([]byte, blockLen*index.FlatLen)
	for {
		n, err := in.readBlock(src, b)
		if err != nil {
			return err
		}
		if n == 0 {
			break
		}
	}
	if err := src.read(b[:8]); err != nil {
		return err
	}
	if n := le.Uint64(b); n != in.entries {
		return fmt.Errorf("%w: %d entries, want %d", index.ErrCorrupt, in.entries, n)
	}
	return src.check()
}

func readFloor(x *index.Index, src *sumReader) error {
	var b [9]byte
	if err := src.read(b[:]); err != nil {
		return err
	}
	if b[0] != indexFormat {
		return fmt.Errorf("%w: format %d, this version knows %d", index.ErrCorrupt, b[0], indexFormat)
	}
	x.Flush(attune.Version(le.Uint64(b[1:])))
	return nil
}

// readBlock reads a block into b, and adds its n entries: 0 at the end.
func (in *Prepared) readBlock(src *sumReader, b []byte) (n uint32, err error) {
	if err := src.read(b[:4]); err != nil {
		return 0, err
	}
	n = le.Uint32(b)
	if n > blockLen {
		return 0, fmt.Errorf("%w: block of %d entries, at most %d are allowed", index.ErrCorrupt, n, blockLen)
	}
	if err := src.read(b[:n*index.FlatLen]); err != nil {
		return 0, err
	}
	in.t.index.NoteReceived(int64(n))
	now := in.t.index.Now()
	for i := range n {
		var flat index.FlatEntry
		if err := flat.Decode((*[index.FlatLen]byte)(b[i*index.FlatLen:]), in.own.KeepsTombstones()); err != nil {
			return 0, err
		}
		if err := in.add(&flat, now); err != nil {
			return 0, err
		}
	}
	return n, nil
}
