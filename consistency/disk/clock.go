package disk

import (
	"bytes"
	"errors"
	"io/fs"
	"os"
)

// clockName is the file with the offset of the wall clock from the engine's clock. The directory is complete without it.
//
// Stored directories have the file under this name, so it keeps tmpSuffix. A program that counts no downtime makes the offset
// wrong, and items would expire early. It removes all files with that suffix when it opens a log, and so the offset too.
const clockName = "offset" + tmpSuffix

// clockLen is the length of that file's payload.
const clockLen = 8

// SaveWallOffset stores how many milliseconds the wall clock is ahead of the clock by which the engine's items expire.
// After an error the former offset may stay. The log must have a directory.
func (l *Log) SaveWallOffset(offset int64) error {
	l.stateMu.Lock()
	defer l.stateMu.Unlock()
	manifest, err := l.current()
	if err != nil {
		return err
	}
	record := le.AppendUint64(make([]byte, HeadLen, HeadLen+clockLen), uint64(offset))
	seal(record, typeClock, clockSeed(manifest.Nonce), 0)
	if err := l.replace(clockName, record); err != nil {
		return err
	}
	return l.syncDirIfRequired()
}

// WallOffset returns what SaveWallOffset has stored under the present identity. found is false if the file is missing or
// damaged. The log must have a directory. Errors: I/O errors.
func (l *Log) WallOffset() (offset int64, found bool, err error) {
	manifest, err := l.current()
	if err != nil {
		return 0, false, err
	}
	return l.readWallOffset(manifest.Nonce)
}

func (f *files) readWallOffset(nonce uint64) (offset int64, found bool, err error) {
	data, err := os.ReadFile(f.path(clockName))
	if errors.Is(err, fs.ErrNotExist) {
		return 0, false, nil
	}
	if err != nil {
		return 0, false, err
	}
	typ, payload, bad := newRecords(bytes.NewReader(data), int64(len(data)), clockSeed(nonce), clockLen).next()
	if bad != nil || typ != typeClock || len(payload) != clockLen {
		return 0, false, nil
	}
	return int64(le.Uint64(payload)), true, nil
}

func clockSeed(nonce uint64) uint32 { return seedOf(nonce, 'c', 0) }
