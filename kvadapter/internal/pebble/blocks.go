package pebble

import (
	"fmt"
	"regexp"
	"strconv"
	"sync"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"
)

// damagedBlocks is a file system that refuses to read a block again whose checksum was wrong. At each read of such a
// block Pebble looks for a flipped bit, by computing the checksum once for every bit of the first 40 KiB. With a large
// value that takes seconds, and the repair of a file reads the block many times.
type damagedBlocks struct {
	vfs.FS
	known sync.Map // its keys are of type block
}

// block is a position in a file.
type block struct {
	path   string
	offset int64
}

// checksumMismatch finds the offset of a block in an error of Pebble, which has no field for it.
var checksumMismatch = regexp.MustCompile(`block (\d+)/\d+: \S+ checksum mismatch`)

// note records the damaged block of a file, if the error names a block.
func (d *damagedBlocks) note(path string, damage error) {
	match := checksumMismatch.FindStringSubmatch(damage.Error())
	if match == nil {
		return
	}
	if offset, err := strconv.ParseInt(match[1], 10, 64); err == nil {
		d.known.Store(block{path, offset}, nil)
	}
}

// forget drops the blocks of a file that was replaced.
func (d *damagedBlocks) forget(path string) {
	for b := range d.known.Range {
		if b.(block).path == path {
			d.known.Delete(b)
		}
	}
}

// Open implements vfs.FS.
func (d *damagedBlocks) Open(path string, options ...vfs.OpenOption) (vfs.File, error) {
	f, err := d.FS.Open(path, options...)
	if err != nil {
		return nil, err
	}
	return &blockFile{File: f, path: path, blocks: d}, nil
}

// Unwrap implements vfs.FS.
func (d *damagedBlocks) Unwrap() vfs.FS { return d.FS }

// blockFile is a file of [damagedBlocks].
type blockFile struct {
	vfs.File
	path   string
	blocks *damagedBlocks
}

// ReadAt implements vfs.File.
func (f *blockFile) ReadAt(p []byte, offset int64) (int, error) {
	if _, damaged := f.blocks.known.Load(block{f.path, offset}); damaged {
		return 0, fmt.Errorf("%w: the block at %d had a wrong checksum", pebble.ErrCorruption, offset)
	}
	return f.File.ReadAt(p, offset)
}
