package controller

import (
	"fmt"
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

func TestExplainNamesEvictionsAsFarAsItRemembers(t *testing.T) {
	t.Parallel()
	attunetest.Slow(t)
	for _, level := range []consistency.Level{consistency.Linearizable, consistency.Eventual} {
		simnet.Run(t, level.String(), func(t *testing.T) {
			nodes := startThree(t, level, func(_ int, cfg *Config) { cfg.MemoryLimit = 8 << 20 })
			time.Sleep(time.Minute)
			c := dial(t, nodes[0])
			const keys = 3000
			for i := range keys {
				c.set(fmt.Sprint("key", i), pattern(20_000, i))
				time.Sleep(10 * time.Millisecond)
			}
			time.Sleep(10 * time.Second)
			evicted, forgotten := 0, 0
			for i := 0; i < keys; i += 10 {
				switch x := c.stats(fmt.Sprint("explain key", i)); {
				case regexp.MustCompile(`^evicted [1-4]\ds ago`).MatchString(x["why"]):
					evicted++
				case regexp.MustCompile(`^no record: .* more than (9|[1-4]\d)s ago$`).MatchString(x["why"]):
					forgotten++
				case x["get"] != "hit":
					t.Errorf("key%d: %s", i, x["why"])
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
