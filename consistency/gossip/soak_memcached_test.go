package gossip

import (
	"context"
	"fmt"
	"math/rand/v2"
	"sync"
	"testing"
	"time"

	"github.com/bradfitz/gomemcache/memcache"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/kvadapter"
	"github.com/attunekv/attune/test/attunetest"
)

// overServers opens a node in front of n memcached servers.
func overServers(t *testing.T, n int, query string) (*node, []*attunetest.Memcached) {
	spec := "memcached://"
	servers := make([]*attunetest.Memcached, n)
	for i := range servers {
		servers[i] = attunetest.StartMemcached(t)
		if i > 0 {
			spec += ","
		}
		spec += servers[i].Addr
	}
	b, err := kvadapter.Open(spec + query)
	if err != nil {
		t.Fatal(err)
	}
	return open(t, b, 0), servers
}

// Without faults, memcached servers lose nothing.
func TestSoakMemcached(t *testing.T) {
	n, _ := overServers(t, 2, "?timeout="+attunetest.Patience.String())
	s := &soak{node: n}
	if !s.run(time.Now().Add(soakTime(t))) {
		t.Fail()
	}
	s.report()
	if gone := s.replica.Stats().Gone; gone != 0 {
		t.Errorf("the bytes of %d items were lost", gone)
	}
}

// Whatever happens to memcached servers, an old value is never seen again.
func TestSoakMemcachedWithFaults(t *testing.T) {
	n, servers := overServers(t, 2, "?timeout=40ms")
	s := &soak{node: n, lossy: true, hurry: true}
	s.needs = func() bool { return n.replica.Stats().Gone > 0 }
	ctx, stop := context.WithCancel(t.Context())
	var wait sync.WaitGroup
	wait.Go(func() {
		for ctx.Err() == nil {
			server := servers[rand.N(len(servers))]
			switch rand.N(2) {
			case 0:
				server.Kill()
				time.Sleep(rand.N(30 * time.Millisecond))
				server.Start()
			case 1:
				// When it resumes it reads the requests sent meanwhile, including abandoned ones.
				server.Pause()
				time.Sleep(rand.N(100 * time.Millisecond))
				server.Resume()
			}
			time.Sleep(rand.N(100 * time.Millisecond))
		}
	})
	wait.Go(func() { s.meddle(ctx, servers) })
	if !s.run(time.Now().Add(2 * soakTime(t))) {
		t.Fail()
	}
	stop()
	wait.Wait()
	s.report()
	// Abandoned requests are still in transit to the servers.
	attunetest.Eventually(t, "nothing is queued", func() bool { return n.replica.Stats().Queued == 0 })
	if st := n.replica.Stats(); st.Gone == 0 {
		t.Errorf("%+v", st)
	}
	// In the end it is as good as new.
	for i := range 20 {
		key := fmt.Sprint("after", i)
		// A server that hung is tried again only now and then.
		attunetest.Eventually(t, key+" is stored", func() bool {
			return n.set(key, "v").Status == attune.Stored && n.get(key).Status == attune.Hit
		})
	}
}

// meddle is another program with access to the servers, which tampers with the items of the soak.
func (s *soak) meddle(ctx context.Context, servers []*attunetest.Memcached) {
	var old *memcache.Item
	for ctx.Err() == nil {
		time.Sleep(rand.N(2 * time.Millisecond))
		c := memcache.New(servers[rand.N(len(servers))].Addr)
		c.Timeout = 20 * time.Millisecond
		key := s.text(rand.N(soakKeys))
		// Errors come from the faults injected into the servers.
		switch rand.N(8) {
		case 0:
			_ = c.FlushAll()
		case 1:
			_ = c.Delete(key)
		case 2:
			_ = c.Set(&memcache.Item{Key: key, Value: []byte("12345")})
		case 3:
			_ = c.Append(&memcache.Item{Key: key, Value: []byte("9")})
		case 4, 5:
			if item, err := c.Get(key); err == nil {
				old = item
			}
		case 6, 7: // as if the server restarted with old data
			if old != nil {
				_ = c.Set(old)
			}
		}
		_ = c.Close()
	}
}
