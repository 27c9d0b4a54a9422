package pebble

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"os"
	"time"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/bloom"
	"github.com/cockroachdb/pebble/v2/objstorage/objstorageprovider"
	"github.com/cockroachdb/pebble/v2/sstable"
	"github.com/cockroachdb/pebble/v2/vfs"
	"go.uber.org/zap"

	"github.com/attunekv/attune/internal/resource/diskspace"
)

// Handling of disk faults.
//
// Full disk: Pebble retries a flush or compaction at once and for ever, and exits if it cannot
// write the manifest. So Put rejects writes while a reserve is left. If the disk still fills up,
// Pebble's writes wait in untilSpace. Reads continue.
//
// I/O errors: a flush would be retried for ever, and the content after a failed sync is unknown.
// The process logs the reason and exits.
//
// Damaged file: reads of it miss, and its compaction keeps failing. So it is replaced by a file
// with all readable records in its key range. The other records are lost, and the replica fetches
// them from peers.

// damage is a range of keys in a damaged file; both ends are inclusive.
type damage struct {
	first, last []byte
	path        string
}

// events handles Pebble's events.
func (s *Store) events() *pebble.EventListener {
	return &pebble.EventListener{
		BackgroundError: func(err error) {
			switch {
			case pebble.IsCorruptionError(err), errors.Is(err, os.ErrNotExist):
				s.log.Debug("a damaged file blocks background work", zap.Error(err))
			case s.isClosing():
				s.log.Warn("closing the backend failed", zap.Error(err))
			case diskspace.LacksSpace(err):
				// A sync has failed, which cannot be repeated. Pebble writes the file anew.
				s.log.Warn("the disk is full", zap.String("dir", s.dir), zap.Error(err))
			default:
				s.log.Fatal("the backend's directory cannot be written or read; this controller stops, as the state of the disk is unknown. Repair the disk and restart it",
					zap.String("dir", s.dir), zap.Error(err))
			}
		},
		DataCorruption: func(info pebble.DataCorruptionInfo) {
			s.corrupt.Add(1)
			s.blocks.note(info.Path, info.Details)
			select {
			case s.damages <- damage{bytes.Clone(info.Bounds.Start), bytes.Clone(info.Bounds.End.Key), info.Path}:
				s.log.Error("a backend file is damaged; the values in the damaged part are dropped, and fetched from peers that have them",
					zap.String("file", info.Path), zap.Error(info.Details))
			default: // the queue is full; Pebble will report the damage again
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

func (s *Store) isClosing() bool {
	select {
	case <-s.closing:
		return true
	default:
		return false
	}
}

// untilSpace calls write again for as long as that lacks space, unless the store closes. It returns the last result.
func (s *Store) untilSpace(write func() error) error {
	err := write()
	if diskspace.LacksSpace(err) {
		s.log.Error("disk is full: the backend waits for free space", zap.String("dir", s.dir), zap.Error(err))
	}
	for !s.isClosing() && s.diskSpace.AwaitSpace(err) {
		err = write()
	}
	return err
}

// repair replaces damaged files, one after the other, until Close.
func (s *Store) repair() {
	defer close(s.repairDone)
	for {
		select {
		case d := <-s.damages:
			switch dropped, err := s.replace(d); {
			case err != nil:
				s.log.Error("a damaged backend file could not be dropped: stop this controller, move the directory away, and start it again to refill it from peers",
					zap.String("file", d.path), zap.String("dir", s.dir), zap.Error(err))
			case dropped:
				s.blocks.forget(d.path)
				s.dropped.Add(1)
			}
		case <-s.closing:
			return
		}
	}
}

// replace rewrites the range of a damaged file as a new file with the readable records. Writes wait, because writes
// to the range would be lost. It returns false if the range is no longer damaged.
func (s *Store) replace(d damage) (dropped bool, err error) {
	s.repairing.Lock()
	defer s.repairing.Unlock()
	if err := s.diskSpace.Err(); err != nil {
		return false, err
	}
	path := s.fs.PathJoin(s.dir, "attune-mend.tmp")
	f, err := s.fs.Create(path, vfs.WriteCategoryUnspecified)
	if err != nil {
		return false, err
	}
	defer func() { _ = s.fs.Remove(path) }() // ingestion may move it
	w := sstable.NewWriter(objstorageprovider.NewFileWritable(f), sstable.WriterOptions{
		TableFormat: s.db.TableFormat(), FilterPolicy: bloom.FilterPolicy(pebbleBloomBits),
	})
	end := append(d.last, 0) // an excised range excludes its end
	minStep := (hashHead(end)-hashHead(d.first))>>14 + 1
	records, dropped, err := readAroundDamage(d.first, end, minStep, w.Set, s.readRange)
	err = errors.Join(err, w.Close())
	if err != nil || !dropped {
		return false, err
	}
	span := pebble.KeyRange{Start: d.first, End: end}
	s.swapping.Lock()
	defer s.swapping.Unlock()
	if records == 0 {
		return true, s.db.Excise(context.Background(), span)
	}
	_, err = s.db.IngestAndExcise(context.Background(), []string{path}, nil, nil, span)
	return true, err
}

// readAroundDamage calls fn with all readable records in [first, end). It returns their number, and whether it met
// damage. read must call its own fn with the records from a given key on, up to the first damage. The position of
// the next readable record is unknown. Hashes are spread evenly, so readAroundDamage searches for it in steps,
// which begin at minStep and grow.
func readAroundDamage(first, end []byte, minStep uint64, fn func(key, value []byte) error, read func(from, end []byte, fn func(key, value []byte) error) error) (n int, damaged bool, err error) {
	from := bytes.Clone(first)
	var failed error // the error that fn returned
	for step := minStep; ; step += step/2 + 1 {
		err := read(from, end, func(key, value []byte) error {
			failed = fn(key, value)
			if failed == nil {
				n, step = n+1, minStep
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
func (s *Store) readRange(from, end []byte, fn func(key, value []byte) error) error {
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

// hashHead returns the first 8 bytes of a key as a big-endian number.
func hashHead(key []byte) uint64 {
	var b [8]byte
	copy(b[:], key)
	return binary.BigEndian.Uint64(b[:])
}

// pebbleLogger forwards Pebble's verbose log. All that an operator needs goes through
// [Store.events] and Fatalf.
type pebbleLogger struct{ s *Store }

func (l pebbleLogger) Infof(format string, args ...any)  { l.s.log.Debug(fmt.Sprintf(format, args...)) }
func (l pebbleLogger) Errorf(format string, args ...any) { l.s.log.Warn(fmt.Sprintf(format, args...)) }

// Fatalf is called when Pebble cannot continue, with locks held, and must not return.
func (l pebbleLogger) Fatalf(format string, args ...any) {
	l.s.log.Fatal("the backend failed; this controller stops. Repair the disk and restart it: acknowledged writes are in its log",
		zap.String("dir", l.s.dir), zap.Error(fmt.Errorf(format, args...)))
}
