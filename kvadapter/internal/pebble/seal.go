package pebble

import (
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"os"
	"strings"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/atomicfs"
)

// Pebble lists its files in a log of changes, the manifest. It takes the first damaged record for
// the end, as is usual after a crash, and silently drops the files listed later. So a seal file
// records the name, length and checksum of the synced manifest, which must match at the next start.
// Later records are newer than the last Sync, and the engine's log has their data.

const sealName = "attune-seal"

// errSeal means that the manifest does not match its seal.
var errSeal = errors.New("the list of the backend's files is damaged")

// seal describes the first size bytes of a manifest.
type seal struct {
	manifest string // without a directory
	size     int64
	crc      uint32
}

var sealTable = crc32.MakeTable(crc32.Castagnoli)

func (s *seal) encode() []byte {
	line := fmt.Sprintf("attune seal 1 %s %d %08x", s.manifest, s.size, s.crc)
	return fmt.Appendf(nil, "%s %08x\n", line, crc32.Checksum([]byte(line), sealTable))
}

// readSeal returns nil if the seal is missing or invalid: the directory then counts as never
// sealed.
func readSeal(fs vfs.FS, dir string) (*seal, error) {
	f, err := fs.Open(fs.PathJoin(dir, sealName))
	if errors.Is(err, os.ErrNotExist) {
		return nil, nil
	}
	if err != nil {
		return nil, err
	}
	raw, err := io.ReadAll(io.LimitReader(f, 1<<10))
	err = errors.Join(err, f.Close())
	if err != nil {
		return nil, err
	}
	s, sum := new(seal), uint32(0)
	_, err = fmt.Sscanf(string(raw), "attune seal 1 %s %d %x %x\n", &s.manifest, &s.size, &s.crc, &sum)
	if err != nil || string(s.encode()) != string(raw) {
		return nil, nil
	}
	return s, nil
}

// write atomically replaces the seal of a directory, and syncs it.
func (s *seal) write(fs vfs.FS, dir string) error {
	tmp := fs.PathJoin(dir, sealName+".tmp")
	f, err := fs.Create(tmp, vfs.WriteCategoryUnspecified)
	if err != nil {
		return err
	}
	_, err = f.Write(s.encode())
	if err == nil {
		err = f.Sync()
	}
	err = errors.Join(err, f.Close())
	if err != nil {
		return err
	}
	if err := fs.Rename(tmp, fs.PathJoin(dir, sealName)); err != nil {
		return err
	}
	d, err := fs.OpenDir(dir)
	if err != nil {
		return err
	}
	return errors.Join(d.Sync(), d.Close())
}

// extend checksums the manifest f up to size bytes.
func (s *seal) extend(f io.ReaderAt, size int64) error {
	b := make([]byte, min(max(size-s.size, 0), 64<<10))
	for s.size < size {
		n := min(int64(len(b)), size-s.size)
		if _, err := f.ReadAt(b[:n], s.size); err != nil {
			return err
		}
		s.crc, s.size = crc32.Update(s.crc, sealTable, b[:n]), s.size+n
	}
	return nil
}

// checkSeal locks a directory, if it exists, and compares its manifest with its seal. It fails with errSeal, with a
// read error, or because another process holds the lock. The caller must close a returned lock even after an error.
func checkSeal(fs vfs.FS, dir string) (*pebble.Lock, error) {
	if _, err := fs.Stat(dir); errors.Is(err, os.ErrNotExist) {
		return nil, nil
	}
	lock, err := pebble.LockDirectory(dir, fs)
	if err == nil {
		err = compareSeal(fs, dir)
	}
	return lock, err
}

// compareSeal returns an error that wraps errSeal if the manifest of a directory does not match its seal.
func compareSeal(fs vfs.FS, dir string) error {
	was, err := readSeal(fs, dir)
	if was == nil || err != nil {
		return err
	}
	if err := repairAuxiliaryFiles(fs, dir, was); err != nil {
		return err
	}
	now, err := pebble.Peek(dir, fs)
	if err != nil {
		return err
	}
	if !now.Exists {
		return fmt.Errorf("%w: nothing names %s any more", errSeal, was.manifest)
	}
	name := fs.PathBase(now.ManifestFilename)
	switch {
	case manifestNumber(name) > manifestNumber(was.manifest):
		return nil // a crash came before the newer manifest was sealed
	case name != was.manifest:
		return fmt.Errorf("%w: it is %s, and was %s", errSeal, name, was.manifest)
	}
	f, err := fs.Open(now.ManifestFilename)
	if err != nil {
		return err
	}
	info, err := f.Stat()
	is := seal{manifest: name}
	if err == nil {
		err = is.extend(f, min(info.Size(), was.size))
	}
	err = errors.Join(err, f.Close())
	if err != nil {
		return err
	}
	if is != *was {
		return fmt.Errorf("%w: the first %d bytes of %s are not those that were written", errSeal, was.size, name)
	}
	return nil
}

// repairAuxiliaryFiles prevents files that hold no data from making an intact directory fail to open. It recreates
// the two markers, empty files that some copying programs skip. It removes the OPTIONS files: Pebble only compares
// them with the current options, and fails on a damaged one, but not on a missing one.
func repairAuxiliaryFiles(fs vfs.FS, dir string, was *seal) error {
	names, err := fs.List(dir)
	if err != nil {
		return err
	}
	newest := ""
	for _, name := range names {
		if manifestNumber(name) > manifestNumber(newest) {
			newest = name
		}
		if strings.HasPrefix(name, "OPTIONS-") {
			if err := fs.Remove(fs.PathJoin(dir, name)); err != nil {
				return err
			}
		}
	}
	if manifestNumber(newest) < manifestNumber(was.manifest) {
		return nil // the sealed manifest is missing, which is real damage
	}
	for name, value := range map[string]string{"manifest": newest, "format-version": fmt.Sprintf("%03d", uint64(pebbleFiles))} {
		marker, is, err := atomicfs.LocateMarker(fs, dir, name)
		if err != nil {
			return err
		}
		if is == "" {
			err = marker.Move(value)
		}
		err = errors.Join(err, marker.Close())
		if err != nil {
			return err
		}
	}
	return nil
}

// manifestNumber parses a manifest's file name.
func manifestNumber(name string) (n int64) {
	_, _ = fmt.Sscanf(name, "MANIFEST-%d", &n) // n stays 0 for other files, which is less than any manifest
	return n
}

// sealFiles syncs the manifest, and updates its seal.
func (s *Store) sealFiles() error {
	s.sealing.Lock()
	defer s.sealing.Unlock()
	now, err := pebble.Peek(s.dir, s.fs)
	if err != nil {
		return err
	}
	is := s.sealed
	if name := s.fs.PathBase(now.ManifestFilename); name != is.manifest {
		is = seal{manifest: name}
	}
	// Open the file for writing, because some systems cannot sync a file that is open only for reading.
	f, err := s.fs.OpenReadWrite(now.ManifestFilename, vfs.WriteCategoryUnspecified)
	if err != nil {
		return err
	}
	info, err := f.Stat()
	if err == nil {
		err = is.extend(f, info.Size())
	}
	if err == nil {
		err = f.Sync()
	}
	err = errors.Join(err, f.Close())
	if err != nil || is == s.sealed {
		return err
	}
	if err := is.write(s.fs, s.dir); err != nil {
		return err
	}
	s.sealed = is
	return nil
}
