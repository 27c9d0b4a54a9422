package disk

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"
)

// takeoverName is the file that names the directory of the files that were set aside. It exists until those files are
// replaced, and files written meanwhile are not valid.
const takeoverName = "takeover"

// Salvage is the readable part of a damaged or incomplete directory. It is for a controller without peers, and for
// operators. A cluster member copies the data of its peers instead.
type Salvage struct {
	Manifest Manifest
	Dir      string
	// Beyond makes Records also read the records after damage, so the result may have gaps.
	Beyond bool
	// Missing lists each damage, with its position and the bytes lost.
	Missing []string
	files   *files
	list    *listing
}

// OpenSalvage reads the identity file, or its copy, in a directory that no process uses. It changes nothing there. It
// fails with ErrFormat, with an I/O error, or if there is no identity.
func OpenSalvage(dir string, format Format) (*Salvage, error) {
	r := &Salvage{Dir: dir, files: &files{Options: Options{Dir: dir}}}
	err := r.files.checkUnlocked()
	if err != nil {
		return nil, err
	}
	r.list, err = r.files.list()
	if err != nil {
		return nil, err
	}
	r.Manifest, err = r.files.readManifest(identityName, format)
	if errors.Is(err, ErrBad) || errors.Is(err, fs.ErrNotExist) {
		r.Missing = append(r.Missing, "the identity file is damaged or missing")
		r.Manifest, err = r.files.readManifest(copyName, format)
	}
	if err != nil {
		return nil, fmt.Errorf("%s: its identity cannot be read: %w", dir, err)
	}
	return r, nil
}

// checkUnlocked returns an error if another process has locked the directory.
func (f *files) checkUnlocked() error {
	lock, err := os.OpenFile(f.path(lockName), os.O_RDWR, 0)
	if errors.Is(err, fs.ErrNotExist) || errors.Is(err, fs.ErrPermission) {
		return nil
	}
	if err == nil {
		err = errors.Join(lockFile(lock), unlockAndClose(lock))
	}
	return err
}

// Written returns when the newest segment was last written, or the current time if there is no segment.
func (r *Salvage) Written() (time.Time, error) {
	if n := len(r.list.Segments); n > 0 {
		info, err := os.Stat(r.files.path(segmentName(r.list.Segments[n-1])))
		if err != nil {
			return time.Time{}, err
		}
		return info.ModTime(), nil
	}
	return time.Now(), nil
}

func (r *Salvage) missing(name string, at, bytes int64) {
	r.note(fmt.Sprintf("%s is damaged at offset %d: %d bytes cannot be used", name, at, bytes))
}

// note adds to Missing, once: a state may be read several times.
func (r *Salvage) note(damage string) {
	if !slices.Contains(r.Missing, damage) {
		r.Missing = append(r.Missing, damage)
	}
}

// Records calls fn with the records of all segments, in order, up to the first damage. With Beyond it continues with
// all intact records. Errors: fn's, I/O errors.
func (r *Salvage) Records(fn func(typ byte, payload []byte) error) error {
	if len(r.list.Segments) == 0 {
		r.note("there is no log")
	}
	for i, n := range r.list.Segments {
		file, err := os.Open(r.files.path(segmentName(n)))
		if err != nil {
			return err
		}
		whole, err := r.segment(file, n, fn)
		err = errors.Join(err, file.Close())
		if err != nil {
			return err
		}
		if !whole && !r.Beyond {
			for _, n := range r.list.Segments[i+1:] {
				if info, err := os.Stat(r.files.path(segmentName(n))); err == nil {
					r.Missing = append(r.Missing, fmt.Sprintf("%s is behind the damage: %d bytes are not used", segmentName(n), info.Size()))
				}
			}
			return nil
		}
	}
	return nil
}

// segment calls fn with the records of segment n. whole means that no data in the segment is damaged.
func (r *Salvage) segment(file *os.File, n uint64, fn func(typ byte, payload []byte) error) (whole bool, err error) {
	info, err := file.Stat()
	if err != nil {
		return false, err
	}
	whole = true
	seed, size := seedOf(r.Manifest.Nonce, 'l', n), info.Size()
	if size == 0 {
		r.note(segmentName(n) + " is empty")
	}
	in := newRecords(file, size, seed, MaxRecord)
	for {
		typ, payload, err := in.next()
		if bad, ok := errors.AsType[*badRecord](err); ok {
			next, err := headFrom(file, bad.at+1, size, seed)
			if err != nil {
				return false, err
			}
			if bad.at == 0 && next == r.Manifest.Format.segmentHead() {
				in.seek(file, next) // the head holds no data
				continue
			}
			whole = false
			if !r.Beyond {
				next = size
			}
			r.missing(segmentName(n), bad.at, next-bad.at)
			if next == size {
				return false, nil
			}
			in.seek(file, next)
			continue
		}
		switch {
		case err == io.EOF:
			return whole, nil
		case err != nil:
			return false, err
		case typ == TypeHead:
			continue
		}
		if err := fn(typ, payload); err != nil {
			return false, err
		}
	}
}

// State calls read with the newest readable state, if any, and its number. The reader
// ends before each damage, and continues after it with [StateReader.Next]. read skips a
// state by returning [io.ErrUnexpectedEOF]. Errors: I/O errors; other errors of read.
func (r *Salvage) State(read func(n uint64, in *StateReader) error) error {
	for _, n := range slices.Backward(r.list.States) {
		in, err := r.files.openState(r.Manifest.Nonce, n)
		if errors.Is(err, ErrBad) {
			info, err := os.Stat(r.files.path(stateName(n)))
			if err != nil {
				return err
			}
			r.missing(stateName(n), 0, info.Size())
			continue
		}
		if err != nil {
			return err
		}
		in.missing = func(at, bytes int64) { r.missing(stateName(n), at, bytes) }
		err = in.Use(func(io.Reader) error { return read(n, in) })
		if !errors.Is(err, io.ErrUnexpectedEOF) && !errors.Is(err, ErrBad) {
			return err
		}
		r.note(stateName(n) + " cannot be used, as its beginning is damaged")
	}
	if l := r.list.Segments; len(l) > 0 && l[0] > r.Manifest.Format.first() {
		r.note("there is no state with what was written before " + segmentName(l[0]))
	}
	return nil
}

// Salvage returns the readable part of the files that were set aside when this directory was opened, or nil. Until a
// state is written, a restart begins with those files again.
func (l *Log) Salvage() (*Salvage, error) {
	if l.files == nil || l.aside == "" {
		return nil, nil
	}
	r, err := OpenSalvage(l.path(l.aside), l.format)
	l.salvaging = err == nil
	return r, err
}

// finishSalvage removes the takeover file once the salvaged data is saved in a state.
func (f *files) finishSalvage() error {
	if !f.salvaging {
		return nil
	}
	f.salvaging = false
	return f.dropTakeover()
}

func (f *files) dropTakeover() error {
	if f.aside == "" {
		return nil
	}
	f.aside = ""
	if err := f.remove(takeoverName); err != nil {
		return err
	}
	return f.syncDirIfRequired()
}

// setAside moves all files into a directory of their own, and notes its name for Salvage. This package never removes
// that directory.
func (f *files) setAside(l *listing, kind string) (to string, err error) {
	f.aside, err = f.newAside(kind)
	if err != nil {
		return "", err
	}
	if err := os.WriteFile(f.path(takeoverName), []byte(f.aside), 0o600); err != nil {
		return "", err
	}
	for _, name := range l.names() {
		if err := f.rename(name, filepath.Join(f.aside, name)); err != nil {
			return "", err
		}
	}
	return f.path(f.aside), f.syncDir()
}

// restartSalvage handles a previous start that crashed while it salvaged earlier files, and reports whether there was
// one. It sets aside the files of that start, which hold no new data. If there is a state, the salvage had finished.
func (f *files) restartSalvage(l *listing) (bool, error) {
	b, err := os.ReadFile(f.path(takeoverName))
	if errors.Is(err, fs.ErrNotExist) {
		return false, nil
	}
	if err != nil {
		return false, err
	}
	f.aside = strings.TrimSpace(string(b))
	if info, err := os.Stat(f.path(f.aside)); len(l.States) > 0 || !filepath.IsLocal(f.aside) || err != nil || !info.IsDir() {
		return false, f.dropTakeover()
	}
	for _, name := range l.tmps {
		if err := f.remove(name); err != nil {
			return false, err
		}
	}
	l.tmps = nil
	if len(l.names()) == 0 {
		return true, nil
	}
	to, err := f.newAside(unprovenPrefix)
	if err != nil {
		return false, err
	}
	for _, name := range l.names() {
		if err := f.rename(name, filepath.Join(to, name)); err != nil {
			return false, err
		}
	}
	return true, nil
}
