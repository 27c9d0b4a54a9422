package bench

import (
	"slices"
	"testing"

	"github.com/bradfitz/gomemcache/memcache"

	"github.com/attunekv/attune/test/attunetest"
)

// Each key is set, and read, only where the real client looks for it.
func TestHashing(t *testing.T) {
	addrs := []string{attunetest.StartMemcached(t).Addr, attunetest.StartMemcached(t).Addr}
	o := Defaults()
	o.Server = "memcached://" + addrs[0] + "," + addrs[1] + "?hash=gomemcache"
	o.Keys, o.Conns, o.Ops, o.Duration, o.Warmup, o.Dist, o.Timeout = 100, 5, 1000, 0, 0, "zipf", attunetest.Patience
	r, err := Run(t.Context(), o)
	if err != nil || r.Targets[0].Rounds[0].misses > 0 {
		t.Fatalf("%+v, %v", r, err)
	}
	found := func(addrs ...string) (n int) {
		c := memcache.New(addrs...)
		defer c.Close()
		c.Timeout = attunetest.Patience
		for key := range o.Keys {
			if _, err := c.Get(string(newMix(&o, nil, 0).text(key))); err == nil {
				n++
			}
		}
		return n
	}
	here := found(addrs...)
	slices.Reverse(addrs)
	if elsewhere := found(addrs...); here != 100 || elsewhere != 0 {
		t.Errorf("%d keys are on their server, and %d on the other one", here, elsewhere)
	}
}
