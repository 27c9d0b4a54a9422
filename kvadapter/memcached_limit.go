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
	// memcachedItemHead is what an item has besides key and record, at most: the
	// header, a cas, two ends, and 16 bytes of text in releases before 1.5.
	memcachedItemHead = 48 + 8 + 3 + 16
	// limitPause is the pause after a query of the limit that failed.
	limitPause = time.Second
)

// memcachedLimit is a server's item size limit. Once wanted, it is queried in the background at
// every new connection: the server may have been replaced, or restarted with another -I.
type memcachedLimit struct {
	most   atomic.Int64 // bytes of an item, all included; 0: unknown
	wanted atomic.Bool
	asking atomic.Bool
	retry  atomic.Int64 // before then no write repeats a failed query; nanoseconds since the server was made
}

// fits reports whether an item of that size is within the limit; if that is unknown, within
// memcached's default.
func (l *memcachedLimit) fits(size int) bool {
	most := l.most.Load()
	return int64(size) <= most || (most == 0 && size <= memcachedItemSize)
}

// learn starts a background query of the server's limit and time, unless one runs.
func (s *memcachedServer) learn() {
	l := &s.limit
	s.tasks.run(&l.asking, func(ctx context.Context) {
		most := int64(memcachedItemSize) // if not reported, as by a proxy
		err := s.ask(ctx, "stats settings", s.timeout, func(line []byte) (bool, error) {
			if digits, ok := bytes.CutPrefix(line, []byte("STAT item_size_max ")); ok {
				n, err := strconv.ParseInt(string(digits), 10, 64)
				if err != nil || n <= 0 {
					return false, s.badResponse(line)
				}
				most = n
			}
			return bytes.HasPrefix(line, []byte("STAT ")), nil
		})
		switch {
		case err == nil:
			l.most.Store(most)
		case errors.Is(err, errNoAnswer):
			// A limit that is known stays: the server may only be stopping.
			l.most.CompareAndSwap(0, most)
		default:
			l.retry.Store(int64(time.Since(s.made) + limitPause))
		}
		_, _ = s.items(ctx) // also reads the time; a proxy may omit it
	})
}

// wantLimit queries an unknown limit unless the server is down, and enables later queries.
func (s *memcachedServer) wantLimit() {
	if s.limit.most.Load() != 0 || s.down.Load() != nil {
		return
	}
	if time.Since(s.made) >= time.Duration(s.limit.retry.Load()) {
		s.limit.wanted.Store(true)
		s.learn()
	}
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

func (s *memcachedServer) takes(item int) error {
	switch {
	case s.limit.fits(item):
		return nil
	case s.limit.most.Load() != 0:
		return s.tooLarge()
	}
	return s.unavailable("its item size limit is not known yet; try again")
}
