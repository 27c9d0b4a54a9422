// Package debtfile stores the debts of a proxy in its state directory, so that they outlast the process and the machine. A debt is the
// removal of a key's old value after a failed write: see docs/design/proxy.md, which also has the format.
//
// A [Dir] is a locked directory, with a [File] for each port and user that has debts. To pay a debt twice does no harm, so a file does
// not record payments. It is appended to, and replaced as a whole when many of its debts have ended.
//
//	dir.go     the directory: its lock, its limit, and the names of its files
//	file.go    reading and changing a file
//	record.go  the format of a debt
package debtfile

import (
	"errors"
	"fmt"
	"net/url"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"

	"github.com/attunekv/attune/internal/files/storedir"
)

const (
	// Version is that of the format. It is a part of each file's name, so a release leaves the files of a later one alone.
	Version = 1

	lockName   = "lock"
	namePrefix = "debts-"
	// tmpSuffix marks a file that is to replace another. No escaped name contains it.
	tmpSuffix = "#tmp"
)

// ErrFull is returned if debts would take the files beyond their limit.
var ErrFull = errors.New("the files have reached their limit; raise memory-limit")

// Owner says whose debts a file has.
type Owner struct {
	Listen string // the address of the port
	User   string // empty for the clients that have no login of their own
}

func (o Owner) fileName() string {
	return fmt.Sprintf("%s%d@%s@%s", namePrefix, Version, url.QueryEscape(o.Listen), url.QueryEscape(o.User))
}

// ownerOf is the reverse of fileName. It returns false for any other name.
func ownerOf(name string) (o Owner, ok bool) {
	_, rest, _ := strings.Cut(name, "@")
	listen, user, _ := strings.Cut(rest, "@")
	o.Listen, _ = url.QueryUnescape(listen) // after an error, the names differ
	o.User, _ = url.QueryUnescape(user)
	return o, o.fileName() == name
}

// Dir is a state directory. Its methods may be called concurrently.
type Dir struct {
	// Found has the files that Open has found, and Unknown the paths of those that another release has written.
	Found   []*File
	Unknown []string

	path  string
	lock  *os.File
	limit int64
	used  atomic.Int64
}

// Open creates a directory if necessary, and locks it until Close or an exec. limit is the size of all its files together, in bytes.
// The error wraps [storedir.ErrInUse] if another process has the lock.
func Open(path string, limit int64) (*Dir, error) {
	if err := os.MkdirAll(path, 0o700); err != nil {
		return nil, err
	}
	lock, err := os.OpenFile(filepath.Join(path, lockName), os.O_RDWR|os.O_CREATE, 0o600)
	if err != nil {
		return nil, err
	}
	if err := storedir.Lock(lock); err != nil {
		return nil, errors.Join(fmt.Errorf("%s: %w", path, err), lock.Close())
	}
	d := &Dir{path: path, lock: lock, limit: limit}
	if err := d.list(); err != nil {
		return nil, errors.Join(err, d.Close())
	}
	return d, nil
}

// list finds the files, and removes the replacements that a crash has left unfinished.
func (d *Dir) list() error {
	entries, err := os.ReadDir(d.path)
	if err != nil {
		return err
	}
	for _, entry := range entries {
		name, isUnfinished := strings.CutSuffix(entry.Name(), tmpSuffix)
		path := filepath.Join(d.path, entry.Name())
		switch owner, isOwn := ownerOf(name); {
		case isOwn && isUnfinished:
			_ = os.Remove(path) // otherwise the next replacement overwrites it
		case isOwn:
			info, err := entry.Info()
			if err != nil {
				return err
			}
			f := d.New(owner)
			f.resize(info.Size())
			d.Found = append(d.Found, f)
		case strings.HasPrefix(name, namePrefix):
			d.Unknown = append(d.Unknown, path)
		}
	}
	return nil
}

// New returns the file of an owner that has none in Found. It is created with its first debt.
func (d *Dir) New(owner Owner) *File {
	return &File{Owner: owner, Path: filepath.Join(d.path, owner.fileName()), dir: d}
}

// ReadFile returns the content of a small file that has no debts.
func (d *Dir) ReadFile(name string) ([]byte, error) { return os.ReadFile(filepath.Join(d.path, name)) }

// ReplaceFile writes such a file, or removes it if data is empty. A crash leaves the old content, or the new one. The file does not
// count for the limit.
func (d *Dir) ReplaceFile(name string, data []byte) (err error) {
	if path := filepath.Join(d.path, name); len(data) == 0 {
		err = os.Remove(path)
	} else {
		err = replace(path, data)
	}
	if err != nil {
		return err
	}
	return storedir.Sync(d.path)
}

// Bytes returns the size of all files.
func (d *Dir) Bytes() int64 { return d.used.Load() }

// Close releases the lock.
func (d *Dir) Close() error { return storedir.UnlockAndClose(d.lock) }
