package debtfile

import (
	"bufio"
	"errors"
	"io"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/attunekv/attune/internal/files/storedir"
)

// File has the debts of one owner. It keeps no descriptor open. Its methods must not be called concurrently.
type File struct {
	Owner
	Path string

	dir  *Dir
	size int64
	// isNameSynced is set once the entry of the file in its directory is known to survive a power failure.
	isNameSynced bool
}

// Transfer gives the file to an owner that has none.
func (f *File) Transfer(to Owner) error {
	path := filepath.Join(f.dir.path, to.fileName())
	if err := os.Rename(f.Path, path); err != nil {
		return err
	}
	f.Owner, f.Path, f.isNameSynced = to, path, false
	return nil
}

// Size returns the size in bytes, which is the offset of the next record.
func (f *File) Size() int64 { return f.size }

func (f *File) resize(size int64) {
	f.dir.used.Add(size - f.size)
	f.size = size
}

// Append adds records, and returns once they would survive a power failure. After an error the file may have any of them. The error is
// ErrFull, or one of the disk.
func (f *File) Append(records []Record) error {
	data := encode(records)
	if f.dir.Bytes()+int64(len(data)) > f.dir.limit {
		return ErrFull
	}
	written, err := writeSynced(f.Path, os.O_APPEND, data)
	f.resize(f.size + int64(written))
	if err != nil {
		return err
	}
	return f.syncName()
}

// Replace makes records the whole content. A crash leaves the old content, or the new one. Without records, it removes the file.
// The error is ErrFull, or one of the disk.
func (f *File) Replace(records []Record) error {
	if len(records) == 0 {
		return f.remove()
	}
	data := encode(records)
	growth := int64(len(data)) - f.size
	if growth > 0 && f.dir.Bytes()+growth > f.dir.limit {
		return ErrFull
	}
	if err := replace(f.Path, data); err != nil {
		return err
	}
	f.resize(int64(len(data)))
	f.isNameSynced = false
	return f.syncName()
}

// replace gives a file another content in one step. It does not sync the directory.
func replace(path string, data []byte) error {
	tmp := path + tmpSuffix
	_, err := writeSynced(tmp, os.O_TRUNC, data)
	if err == nil {
		err = os.Rename(tmp, path)
	}
	if err != nil {
		_ = os.Remove(tmp) // otherwise the next replacement overwrites it
	}
	return err
}

// remove needs no sync: a file that returns has only debts that are paid.
func (f *File) remove() error {
	if err := os.Remove(f.Path); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	f.resize(0)
	f.isNameSynced = false
	return nil
}

func (f *File) syncName() error {
	if f.isNameSynced {
		return nil
	}
	err := storedir.Sync(f.dir.path)
	f.isNameSynced = err == nil
	return err
}

// writeSynced writes to a file, which it creates if necessary. flag is os.O_APPEND or os.O_TRUNC.
func writeSynced(path string, flag int, data []byte) (written int, err error) {
	file, err := os.OpenFile(path, os.O_WRONLY|os.O_CREATE|flag, 0o600)
	if err != nil {
		return 0, err
	}
	written, err = file.Write(data)
	return written, errors.Join(err, file.Sync(), file.Close())
}

// Read passes the records from an offset on to take, until that returns false. next is the offset of the first record that was not
// taken, or else Size. damaged counts the lines that it has passed over, such as the last one before a power failure.
func (f *File) Read(from int64, take func(Record) bool) (next int64, damaged int, err error) {
	file, err := os.Open(f.Path)
	if errors.Is(err, fs.ErrNotExist) { // an operator has given its debts up
		f.resize(0)
		return 0, 0, nil
	}
	if err != nil {
		return from, 0, err
	}
	defer file.Close()
	lines := bufio.NewReader(io.NewSectionReader(file, from, f.size-from))
	for next = from; ; {
		line, err := lines.ReadSlice('\n')
		if err != nil && err != io.EOF && err != bufio.ErrBufferFull {
			return next, damaged, err
		}
		r, isValid := decode(line)
		switch {
		case isValid && !take(r):
			return next, damaged, nil
		case !isValid && len(line) > 1:
			damaged++
		}
		if err == io.EOF {
			return f.size, damaged, nil
		}
		next += int64(len(line))
	}
}
