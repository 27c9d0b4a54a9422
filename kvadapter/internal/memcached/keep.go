package memcached

import (
	"context"
	"math"
	"time"

	"github.com/attunekv/attune/internal/resource/sleep"
)

// longestRelative is the largest exptime, in seconds, that memcached counts from now. A
// larger one is unix time, by the server's clock.
const longestRelative = 60 * 60 * 24 * 30

// exptime converts keep to an exptime. It adds a margin of at most two seconds, because memcached's clock ticks in
// seconds. A unix time is computed from the server's clock, since by any other clock the item might expire on
// arrival. If a unix time is needed but the server's time is unknown, or the result is beyond memcached's range,
// exptime returns 0 (never).
func (s *memcachedServer) exptime(keep time.Duration) int32 {
	if keep <= 0 {
		return 0
	}
	seconds := int64((keep-1)/time.Second) + 2
	if seconds <= longestRelative {
		return int32(seconds)
	}
	clock := s.clock.Load()
	if clock == 0 && s.clock.CompareAndSwap(0, clockUnknown) {
		s.limit.wanted.Store(true)
		s.Tasks.Run(&s.limit.asking, s.queryLimit)
	}
	if clock <= 0 {
		return 0
	}
	seconds += clock + int64(time.Since(s.created)/time.Second)
	if seconds > math.MaxInt32 {
		return 0
	}
	return int32(seconds)
}

// clockUnknown marks a server that was queried and has not reported its time; a proxy may never report it.
const clockUnknown = -1

// setClock records the server's current unix time.
func (s *memcachedServer) setClock(unix int64) {
	s.clock.Store(unix - int64(time.Since(s.created)/time.Second))
}

// reclaimPause is how long after one search for expired records the next may begin.
const reclaimPause = time.Second

// reclaim makes a full server free its expired items. By itself, memcached checks only the least recently used
// items. If these have not expired, a server without eviction (-M) stays full, and expired keys are not listed, so
// they cannot be deleted.
func (s *memcachedServer) reclaim() {
	s.Tasks.Run(&s.reclaiming, func(ctx context.Context) {
		// If the crawler is busy, the next rejected record triggers a retry.
		_ = s.ask(ctx, "lru_crawler crawl all", s.timeout, func([]byte) (more bool, err error) { return false, nil })
		sleep.For(ctx, reclaimPause)
	})
}
