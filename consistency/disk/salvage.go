package disk

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"slices"
	"time"

	"github.com/attunekv/attune/internal/files/storedir"
)

// Salvage is the readable part of a damaged or incomplete directory. It may have values that were replaced or deleted
// since, so only an operator reads it, and no controller starts from it.
type Salvage struct {
	Manifest Manifest
	Dir      string
	// Missing lists each damage, with its position and the bytes lost.
	Missing []string
	files   *files
	list    *listing
}

// OpenSalvage reads the identity file, or its copy, in a directory that no process uses. It changes nothing there. It
// fails with ErrFormat, with an I/O error, or if there is no identity.
func OpenSalvage(dir string, format Format) (*Salvage, error) {
	r := &Salvage{Dir: dir, files: &files{Dir: dir}}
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
		err = errors.Join(storedir.Lock(lock), storedir.UnlockAndClose(lock))
	}
	return err
}

// WallTime returns the time of the wall clock at which the clock of a Raft log showed clock, which is the time of its
// newest entry in unix milliseconds. Without a stored offset, that is when the newest segment was last written, or the
// current time if there is no segment.
func (r *Salvage) WallTime(clock int64) (time.Time, error) {
	offset, found, err := r.files.readWallOffset(r.Manifest.Nonce)
	if found || err != nil {
		return time.UnixMilli(clock + offset), err
	}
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

// Records calls fn with the intact records of all segments, in order. Damage leaves gaps between them. Errors: fn's,
// I/O errors.
func (r *Salvage) Records(fn func(typ byte, payload []byte) error) error {
	if len(r.list.Segments) == 0 {
		r.note("there is no log")
	}
	for _, n := range r.list.Segments {
		file, err := os.Open(r.files.path(segmentName(n)))
		if err != nil {
			return err
		}
		if err := errors.Join(r.segment(file, n, fn), file.Close()); err != nil {
			return err
		}
	}
	return nil
}

// segment calls fn with the intact records of segment n.
func (r *Salvage) segment(file *os.File, n uint64, fn func(typ byte, payload []byte) error) error {
	info, err := file.Stat()
	if err != nil {
		return err
	}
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
				return err
			}
			if bad.at == 0 && next == r.Manifest.Format.segmentHead() {
				in.seek(file, next) // the head holds no data
				continue
			}
			r.missing(segmentName(n), bad.at, next-bad.at)
			if next == size {
				return nil
			}
			in.seek(file, next)
			continue
		}
		switch {
		case err == io.EOF:
			return nil
		case err != nil:
			return err
		case typ == TypeHead:
			continue
		}
		if err := fn(typ, payload); err != nil {
			return err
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
