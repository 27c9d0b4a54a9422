package pebble

import (
	"os"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/attunekv/attune/internal/resource/diskspace"
)

// watchedFS lets the controller see how long Pebble's writes take. A device that hangs shows only in these, as the page
// cache still takes small writes. It also makes writes wait for space. Pebble's vfs.OnDiskFull knows only ENOSPC, and retries once.
type watchedFS struct {
	vfs.FS
	disk       *diskspace.Watch
	dir        string
	untilSpace func(write func() error) error
}

func (fs *watchedFS) begin() diskspace.Write { return fs.disk.Begin(fs.dir, diskspace.Background) }

// Unwrap implements vfs.FS.
func (fs *watchedFS) Unwrap() vfs.FS { return fs.FS }

// Create implements vfs.FS.
func (fs *watchedFS) Create(name string, category vfs.DiskWriteCategory) (vfs.File, error) {
	defer fs.begin().End()
	var file vfs.File
	err := fs.untilSpace(func() (err error) {
		file, err = fs.FS.Create(name, category)
		return err
	})
	if err != nil {
		return nil, err
	}
	return watchedFile{file, fs}, nil
}

// Rename implements vfs.FS.
func (fs *watchedFS) Rename(from, to string) error {
	return fs.untilSpace(func() error { return fs.FS.Rename(from, to) })
}

// Remove implements vfs.FS. On a file system that copies on write, it needs space, too.
func (fs *watchedFS) Remove(name string) error {
	return fs.untilSpace(func() error { return fs.FS.Remove(name) })
}

// MkdirAll implements vfs.FS.
func (fs *watchedFS) MkdirAll(dir string, perm os.FileMode) error {
	return fs.untilSpace(func() error { return fs.FS.MkdirAll(dir, perm) })
}

type watchedFile struct {
	vfs.File
	fs *watchedFS
}

func (f watchedFile) Write(p []byte) (written int, err error) {
	defer f.fs.begin().End()
	err = f.fs.untilSpace(func() error {
		n, err := f.File.Write(p[written:])
		written += n
		return err
	})
	return written, err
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
