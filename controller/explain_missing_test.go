package controller

import (
	"fmt"
	"io"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/attunekv/attune/consistency"
	attuneproxy "github.com/attunekv/attune/proxy"
	"github.com/attunekv/attune/test/attunetest"
	"github.com/attunekv/attune/test/simnet"
)

// wantWhy checks the reason that stats explain gives for a key.
func (c *client) wantWhy(key, pattern string) {
	c.t.Helper()
	if why := c.stats("explain " + key)["why"]; !regexp.MustCompile(pattern).MatchString(why) {
		c.t.Errorf("%s: %q, want %s", key, why, pattern)
	}
}

func TestExplainSaysWhyAndWhenAKeyWasRemoved(t *testing.T) {
	t.Parallel()
	attunetest.Slow(t)
	for _, level := range []consistency.Level{consistency.Linearizable, consistency.Eventual} {
		for _, shards := range []int{1, 4} {
			simnet.Run(t, fmt.Sprint(level, shards), func(t *testing.T) {
				nodes := startThree(t, level, func(_ int, cfg *Config) { cfg.Shards = shards })
				c := dial(t, nodes[0])
				c.ask("set deleted 0 0 1\r\nv\r\nset expired 0 1 1\r\nv\r\nset p:flushed 0 0 1\r\nv\r\n", strings.Repeat("STORED\r\n", 3))
				time.Sleep(time.Second)
				c.ask("delete deleted\r\nflush_prefix p:\r\nset brief 0 0 1\r\nv\r\ndelete brief\r\n", "DELETED\r\nOK\r\nSTORED\r\nDELETED\r\n")
				c.ask("set past 0 -1 1\r\nv\r\n", "STORED\r\n")
				// At first the entries are still there, and later only the records.
				for _, step := range []struct {
					wait time.Duration
					age  string
				}{{2 * time.Second, `[123](\.\d+)?s`}, {time.Minute, `1m[123](\.\d+)?s`}} {
					time.Sleep(step.wait)
					for _, n := range nodes {
						c := dial(t, n)
						for key, cause := range map[string]string{"deleted": "deleted", "brief": "deleted", "expired": "expired", "past": "(expired|deleted)", "p:flushed": "flushed"} {
							c.wantWhy(key, "^"+cause+" "+step.age+" ago")
						}
						c.wantWhy("never", `^no record: it was never stored, or it was removed more than \w+s ago$`)
						c.wantWhy("p:never", `^no record: .*; a flush that covers it was `+step.age+` ago$`)
					}
				}

				c = dial(t, nodes[0])
				c.set("deleted", []byte("again"))
				c.wantWhy("deleted", "is in memory")
				c.ask("flush_all\r\n", "OK\r\n")
				time.Sleep(time.Minute)
				dial(t, nodes[1]).wantWhy("deleted", `^flushed 1m[01]s ago`)
			})
		}
	}
}

// watchEvictions watches a controller until stop is called, which returns the time at which each key was evicted.
func watchEvictions(t *testing.T, n *Node) (stop func() map[string]time.Time) {
	t.Helper()
	watcher := dial(t, n)
	watcher.ask("watch evictions\r\n", "OK\r\n")
	watcher.SetDeadline(time.Time{})
	received := make(chan []byte, 1)
	go func() {
		lines, _ := io.ReadAll(watcher.r) // it ends with the error of the closed connection
		received <- lines
	}()
	return func() map[string]time.Time {
		time.Sleep(time.Second) // for the lines that are in transit
		watcher.Close()
		times := make(map[string]time.Time)
		for line := range strings.Lines(string(<-received)) {
			var seconds, microseconds, number int64
			var key string
			if _, err := fmt.Sscanf(line, "ts=%d.%d gid=%d type=eviction key=%s", &seconds, &microseconds, &number, &key); err != nil {
				t.Fatalf("%q: %v", line, err)
			}
			times[key] = time.Unix(seconds, microseconds*1000)
		}
		return times
	}
}

// The ages are compared with those that watch reports, because an idle cache may still evict: the index keeps some of the
// memory of collected tombstones, which then counts against the limit.
func TestExplainNamesEvictionsAsFarAsItRemembers(t *testing.T) {
	t.Parallel()
	attunetest.Slow(t)
	const (
		keys = 3000
		idle = 10 * time.Second
		// Records and answers have whole seconds, and the record may be that of a peer, which evicts a little later.
		precision = 1100 * time.Millisecond
		// The tombstones of 10 s of writes count as much as three items, and each controller may evict three others.
		mostIdleEvictions = 9
	)
	wording := regexp.MustCompile(`^(evicted|no record: .* more than) (\d+)s ago(, for lack of memory .*)?$`)
	type miss struct {
		key, why string
		answered time.Time
	}
	for _, level := range []consistency.Level{consistency.Linearizable, consistency.Eventual} {
		simnet.Run(t, level.String(), func(t *testing.T) {
			nodes := startThree(t, level, func(_ int, cfg *Config) { cfg.MemoryLimit = 8 << 20 })
			time.Sleep(time.Minute)
			stopWatch := watchEvictions(t, nodes[0])
			c := dial(t, nodes[0])
			for i := range keys {
				c.set(fmt.Sprint("key", i), pattern(20_000, i))
				time.Sleep(10 * time.Millisecond)
			}
			lastWrite := time.Now()
			time.Sleep(idle)
			var misses []miss
			for i := 0; i < keys; i += 10 {
				key := fmt.Sprint("key", i)
				if x := c.stats("explain " + key); x["get"] != "hit" {
					misses = append(misses, miss{key, x["why"], time.Now()})
				}
			}

			evictedAt := stopWatch()
			idleEvictions := 0
			for _, at := range evictedAt {
				if at.After(lastWrite) {
					idleEvictions++
				}
			}
			if idleEvictions > mostIdleEvictions {
				t.Errorf("the idle cache has evicted %d items", idleEvictions)
			}
			evicted, forgotten := 0, 0
			for _, m := range misses {
				at, wasEvicted := evictedAt[m.key]
				parts := wording.FindStringSubmatch(m.why)
				if !wasEvicted || parts == nil {
					t.Errorf("%s: %s; watch has its eviction: %t", m.key, m.why, wasEvicted)
					continue
				}
				stated, _ := time.ParseDuration(parts[2] + "s")
				age := m.answered.Sub(at).Round(time.Millisecond)
				hasRecord := parts[1] == "evicted"
				switch {
				case hasRecord && (stated-age).Abs() < precision:
					evicted++
				case !hasRecord && idle-time.Second <= stated && stated <= age:
					forgotten++
				default:
					t.Errorf("%s was evicted %v ago, but explain says: %s", m.key, age, m.why)
				}
			}
			if evicted < 30 || forgotten < 30 {
				t.Errorf("%d keys are evicted, and %d forgotten", evicted, forgotten)
			}
		})
	}
}

func TestExplainKeepsToTheRightsOfItsClient(t *testing.T) {
	t.Parallel()
	const denied = "CLIENT_ERROR permission denied\r\n"
	simnet.Test(t, func(t *testing.T) {
		cfg := withNamespaces(testConfig(t))
		cfg.AuthFile = authFile(t, applicationUsers, "narrow:p prefix=a:")
		n := start(t, cfg)
		shop := dialAddr(t, StartProxy(t, attuneproxy.Options{Access: accessOf(issue(t, n, "shop"))}, n.Addrs()[0]))
		blog := dial(t, n).as(issue(t, n, "blog"))
		shop.set("cart", []byte("v"))
		shop.wantWhy("cart", "is in memory")
		blog.wantWhy("cart", "^no record")
		blog.wantWhy("shop:cart", "^no record")
		for _, args := range []string{"", " a b", " " + strings.Repeat("k", 251)} {
			shop.ask("stats explain"+args+"\r\n", "CLIENT_ERROR usage: stats explain KEY\r\n")
		}
		dialAddr(t, n.Addrs()[1]).as(issue(t, n, "blog")).ask("stats explain cart\r\n", denied)
		dial(t, n).ask(login("narrow", "p")+"stats explain shop:cart\r\n", "STORED\r\n"+denied)
		dial(t, n).ask("stats explain shop:cart\r\n", "CLIENT_ERROR unauthenticated\r\n")
	})
}
