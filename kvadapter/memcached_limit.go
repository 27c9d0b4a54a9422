package kvadapter

import (
	"bytes"
	"context"
	"errors"
	"strconv"
	"sync/atomic"
	"time"

	"github.com/attunekv/attune"
)

const (
	// memcachedItemSize is the largest item of a memcached that was started without -I.
	memcachedItemSize = 1 << 20
	// memcachedItemHead is the maximum overhead of an item besides key and record, in bytes: the header, a cas, the
	// terminators of key and value, and 16 bytes of text in releases before 1.5.
	memcachedItemHead = 48 + 8 + 3 + 16
	// limitPause is the pause after a query of the limit that failed.
	limitPause = time.Second
)

// memcachedLimit is a server's item size limit. Once wanted is set, the limit is queried in the background at every
// new connection: the server may have been replaced, or restarted with another -I.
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

// queryLimit asks for the server's item size limit and time.
func (s *memcachedServer) queryLimit(ctx context.Context) {
	l := &s.limit
	maxSize := int64(memcachedItemSize) // if not reported, as by a proxy
	err := s.ask(ctx, "stats settings", s.timeout, func(line []byte) (bool, error) {
		if digits, ok := bytes.CutPrefix(line, []byte("STAT item_size_max ")); ok {
			n, err := strconv.ParseInt(string(digits), 10, 64)
			if err != nil || n <= 0 {
				return false, s.badResponse(line)
			}
			maxSize = n
		}
		return bytes.HasPrefix(line, []byte("STAT ")), nil
	})
	switch {
	case err == nil:
		l.maxSize.Store(maxSize)
	case errors.Is(err, errNoAnswer):
		// A limit that is known stays: the server may only be stopping.
		l.maxSize.CompareAndSwap(0, maxSize)
	default:
		l.retry.Store(int64(time.Since(s.created) + limitPause))
	}
	_, _ = s.items(ctx) // also reads the time; a proxy may omit it
}

// wantLimit queries an unknown limit unless the server is down, and enables later queries.
func (s *memcachedServer) wantLimit() {
	if !s.limitIsDue() {
		return
	}
	s.limit.wanted.Store(true)
	s.tasks.run(&s.limit.asking, func(ctx context.Context) {
		if s.limitIsDue() { // another query may have ended since the first check
			s.queryLimit(ctx)
		}
	})
}

func (s *memcachedServer) limitIsDue() bool {
	unknown := s.limit.maxSize.Load() == 0 && s.down.Load() == nil
	return unknown && time.Since(s.created) >= time.Duration(s.limit.retry.Load())
}

// Takes implements Expirer.
func (m *memcached) Takes(key attune.Key, size int) error {
	name := len(key.Text)
	if !verbatim(key.Text) {
		name = len(memcachedKey(key))
	}
	item := memcachedItemHead + name + memcachedOverhead(key.Text) + size
	fleet := m.fleet.Load()
	for _, s := range fleet.servers {
		s.wantLimit()
		if !s.limit.fits(item) {
			return fleet.pick(memcachedKey(key)).takes(item)
		}
	}
	return nil
}

// takes is [Expirer.Takes] for this server. item is the size of the whole item in bytes.
func (s *memcachedServer) takes(item int) error {
	switch {
	case s.limit.fits(item):
		return nil
	case s.limit.maxSize.Load() != 0:
		return s.tooLarge()
	}
	return s.unavailable("its item size limit is not known yet; try again")
}
