package kvadapter

import (
	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/attunekv/attune/internal/diskspace"
)

// watchedFS lets the controller see how long Pebble's writes take. A device that hangs shows only in these, as the page
// cache still takes small writes.
type watchedFS struct {
	vfs.FS
	disk *diskspace.Watch
	dir  string
}

func (fs *watchedFS) begin() diskspace.Write { return fs.disk.Begin(fs.dir, diskspace.Background) }

// Unwrap implements vfs.FS.
func (fs *watchedFS) Unwrap() vfs.FS { return fs.FS }

// Create implements vfs.FS.
func (fs *watchedFS) Create(name string, category vfs.DiskWriteCategory) (vfs.File, error) {
	defer fs.begin().End()
	file, err := fs.FS.Create(name, category)
	if err != nil {
		return nil, err
	}
	return watchedFile{file, fs}, nil
}

type watchedFile struct {
	vfs.File
	fs *watchedFS
}

func (f watchedFile) Write(p []byte) (int, error) {
	defer f.fs.begin().End()
	return f.File.Write(p)
}

func (f watchedFile) Sync() error {
	defer f.fs.begin().End()
	return f.File.Sync()
}

func (f watchedFile) SyncData() error {
	defer f.fs.begin().End()
	return f.File.SyncData()
}

func (f watchedFile) SyncTo(length int64) (fullSync bool, err error) {
	defer f.fs.begin().End()
	return f.File.SyncTo(length)
}
