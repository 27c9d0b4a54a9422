//go:build !fewbackends

package kvadapter

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"os"
	"syscall"
	"time"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/bloom"
	"github.com/cockroachdb/pebble/v2/objstorage/objstorageprovider"
	"github.com/cockroachdb/pebble/v2/sstable"
	"github.com/cockroachdb/pebble/v2/vfs"
	"go.uber.org/zap"
)

// What Pebble makes of trouble, and what is made of that here.
//
// A disk without room: a flush or compaction that meets it is tried again at once
// and for ever, and a manifest that meets it ends the process. So Put refuses while
// there still is some room, and should the disk fill up all the same, every write
// of Pebble's waits in awaitRoom until there is room again. Reads go on.
//
// A disk that cannot be written or read: a flush would be tried again for ever, and
// what a failed sync left is unknown. The process ends, and says why.
//
// A damaged file: a read that meets it finds nothing, and a compaction of it fails
// again and again. So all that can be read in the file's range of keys is written to
// another one, which takes its place. To the replica the other records are lost, and it
// fetches them from others.

// damage is a range of keys in a damaged file; both ends are in it.
type damage struct {
	first, last []byte
	path        string
}

// events are what Pebble tells.
func (s *pebbleStore) events() *pebble.EventListener {
	return &pebble.EventListener{
		BackgroundError: func(err error) {
			switch {
			case pebble.IsCorruptionError(err), errors.Is(err, os.ErrNotExist):
				s.log.Debug("a damaged file is in the way", zap.Error(err))
			case s.isClosing():
				s.log.Warn("closing the backend failed", zap.Error(err))
			case errors.Is(err, syscall.ENOSPC):
				// Room was found, and taken by somebody else before the write was tried
				// again. Pebble begins anew, and waits for room anew.
				s.log.Warn("the disk is full again", zap.String("dir", s.dir), zap.Error(err))
			default:
				s.log.Fatal("the store's directory cannot be written or read; this controller stops, as nothing is known about what is on disk then. See to the disk, and start it again",
					zap.String("dir", s.dir), zap.Error(err))
			}
		},
		DataCorruption: func(info pebble.DataCorruptionInfo) {
			s.corrupt.Add(1)
			select {
			case s.damages <- damage{bytes.Clone(info.Bounds.Start), bytes.Clone(info.Bounds.End.Key), info.Path}:
				s.log.Error("a backend file is damaged; the values in the damaged part are dropped, and fetched from peers that have them",
					zap.String("file", info.Path), zap.Error(info.Details))
			default: // it will be met again
			}
		},
		WriteStallBegin: func(info pebble.WriteStallBeginInfo) {
			s.waits.Add(1)
			s.waitBegan.Store(time.Now().UnixNano())
			s.log.Debug("writes wait for the disk", zap.String("why", info.Reason))
		},
		WriteStallEnd: func() {
			s.waited.Add(time.Now().UnixNano() - s.waitBegan.Load())
		},
	}
}

func (s *pebbleStore) isClosing() bool {
	select {
	case <-s.closing:
		return true
	default:
		return false
	}
}

// awaitRoom returns when the disk has free space again, or the store closes: all writes
// wait for it, and the one that found the disk full is then tried once more.
func (s *pebbleStore) awaitRoom() {
	s.log.Error("disk is full: the backend waits for free space", zap.String("dir", s.dir))
	const every = 100 * time.Millisecond
	for {
		select {
		case <-time.After(every):
			if s.room.Err() == nil {
				s.log.Info("the disk has free space again", zap.String("dir", s.dir))
				return
			}
		case <-s.closing:
			return
		}
	}
}

// mend replaces damaged files, one after the other, until Close.
func (s *pebbleStore) mend() {
	defer close(s.mended)
	for {
		select {
		case d := <-s.damages:
			switch dropped, err := s.replace(d); {
			case err != nil:
				s.log.Error("a damaged backend file could not be dropped: stop this controller, move the directory away, and start it again to refill it from peers",
					zap.String("file", d.path), zap.String("dir", s.dir), zap.Error(err))
			case dropped:
				s.dropped.Add(1)
			}
		case <-s.closing:
			return
		}
	}
}

// replace writes what can be read in the range of a damaged file to a new one, and has
// that take the place of the range. Writes wait, as what they write there meanwhile would
// be lost. It returns false if nothing is damaged there any more.
func (s *pebbleStore) replace(d damage) (dropped bool, err error) {
	s.mending.Lock()
	defer s.mending.Unlock()
	if err := s.room.Err(); err != nil {
		return false, err
	}
	path := s.fs.PathJoin(s.dir, "attune-mend.tmp")
	f, err := s.fs.Create(path, vfs.WriteCategoryUnspecified)
	if err != nil {
		return false, err
	}
	defer func() { _ = s.fs.Remove(path) }() // it may have been taken
	w := sstable.NewWriter(objstorageprovider.NewFileWritable(f), sstable.WriterOptions{
		TableFormat: s.db.TableFormat(), FilterPolicy: bloom.FilterPolicy(pebbleBits),
	})
	end := append(d.last, 0) // what is excised does not have its end
	least := (hashHead(end)-hashHead(d.first))>>14 + 1
	records, dropped, err := whole(d.first, end, least, w.Set, s.readRange)
	if err = errors.Join(err, w.Close()); err != nil || !dropped {
		return false, err
	}
	span := pebble.KeyRange{Start: d.first, End: end}
	if records == 0 {
		return true, s.db.Excise(context.Background(), span)
	}
	_, err = s.db.IngestAndExcise(context.Background(), []string{path}, nil, nil, span)
	return true, err
}

// whole calls fn with all records in [first, end) that can be read, and returns their
// number, and whether there are others. read calls its fn with those from a key on, up to the
// first damage. Where the next one is that can be read is not known: hashes are spread evenly,
// so it is looked for in steps, which begin at least and grow.
func whole(first, end []byte, least uint64, fn func(key, value []byte) error, read func(from, end []byte, fn func(key, value []byte) error) error) (n int, damaged bool, err error) {
	from := bytes.Clone(first)
	var failed error // fn's
	for step := least; ; step += step/2 + 1 {
		err := read(from, end, func(key, value []byte) error {
			if failed = fn(key, value); failed == nil {
				n, step = n+1, least
				from = append(append(from[:0], key...), 0)
			}
			return failed
		})
		if err == nil || failed != nil {
			return n, damaged, failed
		}
		if !pebble.IsCorruptionError(err) && !errors.Is(err, os.ErrNotExist) {
			return n, damaged, err
		}
		damaged = true
		at := hashHead(from)
		if at+step < at || at+step > hashHead(end) {
			return n, damaged, nil
		}
		from = binary.BigEndian.AppendUint64(from[:0], at+step)
	}
}

// readRange calls fn with the records in [from, end) up to the first that cannot be read.
func (s *pebbleStore) readRange(from, end []byte, fn func(key, value []byte) error) error {
	it, err := s.db.NewIter(&pebble.IterOptions{LowerBound: from, UpperBound: end})
	if err != nil {
		return err
	}
	for ok := it.First(); ok; ok = it.Next() {
		value, err := it.ValueAndErr()
		if err == nil {
			err = fn(it.Key(), value)
		}
		if err != nil {
			return errors.Join(err, it.Close())
		}
	}
	return it.Close()
}

// hashHead is the beginning of a key as a number.
func hashHead(key []byte) uint64 {
	var b [8]byte
	copy(b[:], key)
	return binary.BigEndian.Uint64(b[:])
}

// pebbleLogger passes on what Pebble logs. It reports much, and nothing that an
// operator must know but what [pebbleStore.events] and Fatalf are told.
type pebbleLogger struct{ s *pebbleStore }

func (l pebbleLogger) Infof(format string, args ...any)  { l.s.log.Debug(fmt.Sprintf(format, args...)) }
func (l pebbleLogger) Errorf(format string, args ...any) { l.s.log.Warn(fmt.Sprintf(format, args...)) }

// Fatalf is called when Pebble cannot go on, with locks held, and must not return.
func (l pebbleLogger) Fatalf(format string, args ...any) {
	l.s.log.Fatal("the store cannot go on; this controller stops. See to the disk, and start it again: what was acknowledged is in its log",
		zap.String("dir", l.s.dir), zap.Error(fmt.Errorf(format, args...)))
}
