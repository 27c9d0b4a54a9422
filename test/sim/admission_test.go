package sim

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"maps"
	"net"
	"net/http"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/attunekv/attune/consistency"
	"github.com/attunekv/attune/controller"
	"github.com/attunekv/attune/internal/resource/budget"
	"github.com/attunekv/attune/lab/history"
	"github.com/attunekv/attune/test/simcache"
)

// put stores a value through the HTTP gateway.
func (w *world) put(m *machine, key, value string) error {
	client := http.Client{Timeout: patience, Transport: &http.Transport{
		DisableKeepAlives: true,
		DialContext:       func(ctx context.Context, _, addr string) (net.Conn, error) { return w.client.Dial(ctx, addr) },
	}}
	req, err := http.NewRequest(http.MethodPut, "http://"+m.addr(adminPort)+"/keys/"+key, strings.NewReader(value))
	if err != nil {
		return err
	}
	resp, err := client.Do(req)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	body, err := io.ReadAll(resp.Body)
	if resp.StatusCode >= http.StatusMultipleChoices {
		return fmt.Errorf("%s: %s", resp.Status, body)
	}
	return err
}

// backstops counts what happens when writes reach a bound behind admission, except for errors, which clients see.
func (w *world) backstops() map[string]int {
	return map[string]int{
		"state transfers": w.journal.count("fetching a snapshot"),
		"reconciliations": w.journal.count("reconciled with a peer"),
		"dropped frames":  w.total("attune_peer_dropped_total", ""),
		"elections":       w.total("attune_raft_changes_total", ""),
	}
}

// However writes arrive, and whatever is too slow for them, they wait for admission. None fails, a light client is
// served, every backend gets every value, and no other bound is reached.
func TestSimOverloadReachesNoBackstop(t *testing.T) {
	const bytes = 24 << 20
	for _, c := range []struct {
		name       string
		delay, lag time.Duration // of the links, and of the backends
		size       int
		reasons    map[consistency.Level]string
	}{
		{"slow links", 20 * time.Millisecond, 0, 30_000, map[consistency.Level]string{linearizable: "quorum", causal: "peer"}},
		{"slow backends", 0, 2 * time.Millisecond, 30_000, map[consistency.Level]string{causal: "backend"}},
		{"large values", 20 * time.Millisecond, 0, 500_000, map[consistency.Level]string{linearizable: "memory", causal: "memory"}},
	} {
		for _, path := range []string{"socket", "http", "forwarded"} {
			s := shape{controllers: 3, tune: func(c *controller.Config) { c.MemoryLimit = 64 << 20 }}
			if path == "forwarded" {
				s.controllers, s.shards, s.replicas = 4, 2, 2
			}
			if c.lag > 0 {
				s.serversEach, s.server = 1, simcache.Options{Memory: 256 << 20}
			}
			t.Run(c.name+", "+path, func(t *testing.T) {
				everyLevel(t, []consistency.Level{linearizable, causal}, s, func(w *world) {
					time.Sleep(2 * time.Second)
					if c.delay > 0 {
						w.net.SetQuality(c.delay, 0)
					}
					for _, server := range w.allServers {
						server.SetLag(c.lag)
					}
					before, began := w.backstops(), time.Now()
					light := w.startWriter(w.n(1), history.Set, 0)
					w.overload(path == "http", keys("flood", bytes/c.size), c.size)
					light.finish()
					w.t.Logf("%.1f MiB/s; the light client has waited for %v", (bytes>>20)/time.Since(began).Seconds(), light.longest)
					if len(light.failures) > 0 {
						w.t.Errorf("the light client: %q", light.failures)
					}
					time.Sleep(3 * time.Second)
					if after := w.backstops(); !maps.Equal(before, after) {
						w.t.Errorf("before the load: %v; after it: %v", before, after)
					}
					if reason := c.reasons[w.level]; w.total("attune_admission_wait_seconds_count", reason) == 0 {
						w.t.Errorf("no wait is counted for the reason %q", reason)
					}
					if c.lag > 0 {
						w.wantRecords(bytes / c.size)
					}
				})
			})
		}
	}
}

// overload has up to 200 clients store some keys as fast as they can. They all use n1, except with shards: then all
// controllers forward to each other.
func (w *world) overload(overHTTP bool, keys []string, size int) {
	const clients = 200
	value := strings.Repeat("v", size)
	var running sync.WaitGroup
	var report sync.Once
	for first := range clients {
		m := w.n(1)
		if w.sharded() {
			m = w.machines[first%len(w.machines)]
		}
		running.Go(func() {
			for i := first; i < len(keys); i += clients {
				var err error
				if overHTTP {
					err = w.put(m, keys[i], value)
				} else {
					err = w.pipelineOnce(m, setsOf(keys[i:i+1], size), "STORED\r\n")
				}
				if err != nil {
					report.Do(func() { w.t.Error(err) })
				}
			}
		})
	}
	running.Wait()
}

// wantRecords checks that the servers together have every replica of so many keys of an overload.
func (w *world) wantRecords(keys int) {
	records := 0
	for _, server := range w.allServers {
		for _, key := range server.Keys() {
			if strings.Contains(key, "flood") {
				records++
			}
		}
	}
	if want := keys * cmp.Or(w.replicas, w.controllers); records != want {
		w.t.Errorf("the servers have %d records, want %d", records, want)
	}
}

// While a backend takes nothing, gossip writes proceed slowly until its queue is bounded by refusals.
func TestSimHungBackendBoundsItsQueue(t *testing.T) {
	simulate(t, shape{level: eventual, controllers: 2, serversEach: 1, tune: withSmallLimit}, func(w *world) {
		w.n(1).servers[0].SetLag(time.Hour)
		p := w.pipeline(w.n(1))
		defer p.Close()
		most := 3 * budget.New(smallLimit).Backend.Limit()
		for _, key := range keys("key", 80) {
			began := time.Now()
			err := p.ask(setsOf([]string{key}, 500_000), "STORED\r\n")
			if took := time.Since(began); took > time.Second || (err != nil && !strings.Contains(err.Error(), "backend")) {
				w.t.Fatalf("%s took %v: %v", key, took, err)
			}
			if queued := w.stat(w.n(1), "buffer_bytes_backend"); int64(queued) > most {
				w.t.Fatalf("%d bytes are queued after %s", queued, key)
			}
		}
		w.n(1).servers[0].SetLag(0)
		w.await("writes succeed", func() error { return p.ask(setsOf(keys("key", 1), 500_000), "STORED\r\n") })
	})
}
