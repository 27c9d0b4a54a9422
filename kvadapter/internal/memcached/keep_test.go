package memcached_test

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/attunekv/attune/kvadapter"
	"github.com/attunekv/attune/kvadapter/internal/kvtest"
	"github.com/attunekv/attune/test/attunetest"
)

// TestMemcachedExptimes gives records a time, small and large ones, and another one
// later, on a server whose clock is years ahead.
func TestMemcachedExptimes(t *testing.T) {
	const day = 24 * time.Hour
	f := startFake(t)
	f.ahead = 3 * 365 * day
	b := kvtest.OpenMemcached(t, f.addr, "?timeout=2m").(kvadapter.Expirer)
	write := func(size int, keep time.Duration, kind kvadapter.Kind) int64 {
		t.Helper()
		w := kvadapter.Write{Key: kvtest.Key("k"), Record: kvtest.Record(1, strings.Repeat("v", size)), Keep: keep, Kind: kind}
		if err := kvadapter.WriteOne(t.Context(), b, w); err != nil {
			t.Fatal(err)
		}
		f.mu.Lock()
		defer f.mu.Unlock()
		return f.exptimes["k"]
	}
	for _, size := range []int{1, kvadapter.Large} {
		for _, kind := range []kvadapter.Kind{kvadapter.Put, kvadapter.Renew} {
			for _, test := range []struct {
				keep        time.Duration
				least, most int64
			}{
				{0, 0, 0},
				{time.Millisecond, 2, 2},
				{10 * time.Second, 11, 11},
				{10*time.Second + 1, 12, 12},
				{29 * day, 29*86400 + 1, 29*86400 + 1},
				{100 * 365 * day, 0, 0}, // farther off than memcached can read
			} {
				if got := write(size, test.keep, kind); got < test.least || got > test.most {
					t.Errorf("%d bytes for %v, kind %d: exptime %d, want %d", size, test.keep, kind, got, test.least)
				}
			}
			// Beyond 30 days it is unix time, by the server's clock, as soon as that is known.
			attunetest.Eventually(t, "the server has reported its time", func() bool { return write(size, 60*day, kind) != 0 })
			want := time.Now().Add(f.ahead + 60*day).Unix()
			if got := write(size, 60*day, kind); got < want || got > want+60 {
				t.Errorf("%d bytes for 60 days, kind %d: exptime %d, want %d", size, kind, got, want)
			}
		}
	}
	w := kvadapter.Write{Key: kvtest.Key("another"), Keep: time.Second, Kind: kvadapter.Renew}
	kvtest.MustFail(t, kvadapter.WriteOne(t.Context(), b, w), kvadapter.ErrNotFound)
}

// TestMemcachedForgets has the real one go by a record's time.
func TestMemcachedForgets(t *testing.T) {
	t.Parallel()
	server := attunetest.StartMemcached(t)
	b := kvtest.OpenMemcached(t, server.Addr, "?timeout=2m")
	for _, w := range []kvadapter.Write{
		{Key: kvtest.Key("short"), Record: kvtest.Record(1, "v"), Keep: time.Millisecond},
		{Key: kvtest.Key("renewed"), Record: kvtest.Record(1, "v"), Keep: time.Millisecond},
		{Key: kvtest.Key("renewed"), Keep: time.Hour, Kind: kvadapter.Renew},
		{Key: kvtest.Key("long"), Record: kvtest.Record(1, "v"), Keep: time.Hour},
		{Key: kvtest.Key("for ever"), Record: kvtest.Record(1, "v")},
	} {
		if err := kvadapter.WriteOne(t.Context(), b.(kvadapter.Expirer), w); err != nil {
			t.Fatal(err)
		}
	}
	attunetest.Eventually(t, "the record has gone", func() bool {
		_, err := b.Get(t.Context(), kvtest.Key("short"), nil)
		return err != nil
	})
	for _, key := range []string{"renewed", "long", "for ever"} {
		kvtest.MustGet(t, b, key, kvtest.Record(1, "v"))
	}
}

// TestMemcachedRestartIsNoticed empties one of two servers.
func TestMemcachedRestartIsNoticed(t *testing.T) {
	t.Parallel()
	one, two := attunetest.StartMemcached(t), attunetest.StartMemcached(t)
	b := kvtest.OpenMemcached(t, one.Addr+","+two.Addr, "?timeout=2m")
	restarts := func() int64 {
		_, err := b.(kvadapter.Counter).Items(t.Context())
		if err != nil {
			return -1
		}
		return b.(kvadapter.Expirer).Restarts()
	}
	if n := restarts() + restarts(); n != 0 {
		t.Errorf("%d restarts of servers that were only asked", n)
	}
	time.Sleep(2 * time.Second) // it reports its start in seconds
	two.Kill()
	two.Start()
	attunetest.Eventually(t, "one restart is noticed", func() bool { return restarts() == 1 })
}

// TestMemcachedThatDoesNotEvictHasRoomAgain when records have expired, though those that
// were not used for longer have not.
func TestMemcachedThatDoesNotEvictHasSpaceAgain(t *testing.T) {
	t.Parallel()
	server := attunetest.StartMemcached(t, "-M", "-m", "2")
	b := kvtest.OpenMemcached(t, server.Addr, "?timeout=2m")
	n := 0
	put := func(keep time.Duration) error {
		n++
		w := kvadapter.Write{Key: kvtest.Key(fmt.Sprint(n)), Record: kvtest.Record(1, strings.Repeat("v", 10_000)), Keep: keep}
		return kvadapter.WriteOne(t.Context(), b.(kvadapter.Expirer), w)
	}
	for range 20 {
		if err := put(0); err != nil {
			t.Fatal(err)
		}
	}
	for put(time.Second) == nil {
	}
	attunetest.Eventually(t, "there is room again", func() bool { return put(time.Second) == nil })
	for i := range 20 {
		kvtest.MustGet(t, b, fmt.Sprint(i+1), kvtest.Record(1, strings.Repeat("v", 10_000)))
	}
}
