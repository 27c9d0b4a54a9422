package memcached

import (
	"context"
	"sync/atomic"
	"time"

	"github.com/attunekv/attune"
)

const (
	// memcachedItemSize is the largest item of a memcached that was started without -I.
	memcachedItemSize = 1 << 20
	// memcachedItemHead is the maximum overhead of an item besides key and record, in bytes: the header, a cas, the
	// terminators of key and value, and 16 bytes for the flags, which releases before 1.5 keep as text.
	memcachedItemHead = 48 + 8 + 3 + 16
	// limitPause is the pause after a query of the limit that failed.
	limitPause = time.Second
)

// memcachedLimit is a server's item size limit, which each measurement updates. If it is needed before the first one,
// wanted is set. It is then queried in the background at every new connection: the server may have been replaced, or
// restarted with another -I.
type memcachedLimit struct {
	maxSize atomic.Int64 // the largest item in bytes, overhead included; 0: unknown
	wanted  atomic.Bool
	asking  atomic.Bool
	// retry is the earliest time at which a write may repeat a failed query, in nanoseconds since
	// memcachedServer.created.
	retry atomic.Int64
}

// fits reports whether an item of that size is within the limit, or within memcached's default limit if the actual
// one is unknown.
func (l *memcachedLimit) fits(size int) bool {
	maxSize := l.maxSize.Load()
	return int64(size) <= maxSize || (maxSize == 0 && size <= memcachedItemSize)
}

// queryLimit learns the server's item size limit and time for a caller that does not use Measure.
func (s *memcachedServer) queryLimit(ctx context.Context) {
	if s.measure(ctx) != nil {
		s.limit.retry.Store(int64(time.Since(s.created) + limitPause))
	}
}

// wantLimit queries an unknown limit unless the server is down, and enables later queries.
func (s *memcachedServer) wantLimit() {
	if !s.limitIsDue() {
		return
	}
	s.limit.wanted.Store(true)
	s.Tasks.Run(&s.limit.asking, func(ctx context.Context) {
		if s.limitIsDue() { // another query may have ended since the first check
			s.queryLimit(ctx)
		}
	})
}

func (s *memcachedServer) limitIsDue() bool {
	unknown := s.limit.maxSize.Load() == 0 && !s.IsDown()
	return unknown && time.Since(s.created) >= time.Duration(s.limit.retry.Load())
}

// Takes implements Expirer.
func (m *Store) Takes(key attune.Key, size int) error {
	name := len(key.Text)
	if !verbatim(key.Text) {
		name = len(memcachedKey(key))
	}
	item := memcachedItemHead + name + memcachedOverhead(key.Text) + size
	fleet := m.Current()
	for _, s := range fleet.servers {
		s.wantLimit()
		if !s.limit.fits(item) {
			return fleet.pick(memcachedKey(key)).takes(item)
		}
	}
	return nil
}

// takes is kvadapter.Expirer.Takes for this server. item is the size of the whole item in bytes.
func (s *memcachedServer) takes(item int) error {
	switch {
	case s.limit.fits(item):
		return nil
	case s.limit.maxSize.Load() != 0:
		return s.tooLarge()
	}
	return s.Unavailable("its item size limit is not known yet; try again")
}
