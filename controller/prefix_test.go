package controller

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/attunekv/attune/consistency"
	"github.com/attunekv/attune/test/attunetest"
)

func TestFlushedPrefixIsGoneForEveryCommand(t *testing.T) {
	t.Parallel()
	eachDriver(t, func(t *testing.T, cfg Config) {
		cfg.Listen = []string{cfg.Listen[0] + "?flush-by-delete"}
		c := dial(t, start(t, cfg))
		c.set("user:70", []byte("stays"))
		spellings := [][2]string{{"flush_prefix user:7:", "OK"}, {"delete attune:flush:user:7:", "DELETED"}, {"md attune:flush:user:7:", "HD"}}
		for i, step := range [][2]string{
			{"add K 0 0 1\r\n2\r\nget K", "STORED\r\nVALUE K 0 1\r\n2\r\nEND"}, {"ma K N0 J5 v", "VA 1\r\n5"},
			{"get K", "END"}, {"gat 9 K", "END"}, {"mg K s", "EN"}, {"me K", "EN"},
			{"incr K 1", "NOT_FOUND"}, {"touch K 9", "NOT_FOUND"}, {"delete K", "NOT_FOUND"}, {"md K I", "NF"},
			{"cas K 0 0 1 77\r\n2", "NOT_FOUND"}, {"replace K 0 0 1\r\n2", "NOT_STORED"}, {"append K 0 0 1\r\n2", "NOT_STORED"},
		} {
			flush, key := spellings[i%len(spellings)], strings.NewReplacer(" K", fmt.Sprint(" user:7:", i))
			c.ask(key.Replace("ms K 1 E77\r\n1\r\n"+flush[0]+"\r\n"+step[0]+"\r\n"), key.Replace("HD\r\n"+flush[1]+"\r\n"+step[1]+"\r\n"))
		}
		c.ask("lru_crawler mgdump all\r\n", "OK\r\nmg user:70\r\nEN\r\n")
	})
}

func TestFlushedPrefixIsPurgedOverEveryBackend(t *testing.T) {
	attunetest.Slow(t)
	t.Parallel()
	for name, backend := range map[string]func(*testing.T) string{
		"embedded":  func(*testing.T) string { return "embedded" },
		"pebble":    func(t *testing.T) string { return "pebble://" + t.TempDir() },
		"memcached": func(t *testing.T) string { return "memcached://" + attunetest.StartMemcached(t).Addr + patient },
		"valkey":    func(t *testing.T) string { return "valkey://" + attunetest.StartValkey(t).Addr + patient },
	} {
		both := []consistency.Level{consistency.Sequential, consistency.Causal}
		short := map[string][]consistency.Level{"embedded": both, "pebble": both[:1], "memcached": both[1:], "valkey": both[:1]}
		for _, level := range shortOr(short[name], both) {
			t.Run(name+" "+level.String(), func(t *testing.T) {
				t.Parallel()
				cfg := clusterConfig(t, level)
				cfg.Backend, cfg.DataDir, cfg.MaxSkew = backend(t), t.TempDir(), 100*time.Millisecond
				n := start(t, cfg)
				c := dial(t, n)
				for i := range 300 {
					c.set(fmt.Sprint("a:", i), []byte("old"))
				}
				c.set("b", []byte("1"))
				c.ask("flush_prefix a:\r\n", "OK\r\n")
				c.set("a:1", []byte("2"))
				closeAll(n)

				n = start(t, cfg)
				c = dial(t, n)
				const get, want = "get a:0 a:1 a:299 b\r\n", "VALUE a:1 0 1\r\n2\r\nVALUE b 0 1\r\n1\r\nEND\r\n"
				c.ask(get, want)
				r := n.gate.Table().Root.Replica
				attunetest.Eventually(t, "the items are removed", func() bool { return r.Len() == 2 })
				if level == consistency.Sequential { // two horizons take long: see the simulation of gossip
					attunetest.Eventually(t, "the rule is removed", func() bool { return !r.Index.HasPrefixes() })
				}
				c.ask(get, want)
				if got := c.stats("")["evictions"]; got != "0" {
					t.Errorf("%s evictions", got)
				}
			})
		}
	}
}

func TestAPrefixIsNotFlushedDuringAMove(t *testing.T) {
	t.Parallel()
	m, cfg := attunetest.StartMemcached(t), testConfig(t)
	cfg.WarmFrom = "memcached://" + m.Addr + patient
	old, c := behind(t, m), dial(t, start(t, cfg))
	old.set("b", []byte("1"))
	c.ask("flush_prefix a\r\n", "SERVER_ERROR not executed: the servers of warm-from cannot flush a prefix")
	if old.get("b") == nil {
		t.Error("the old server was flushed")
	}
}

// An incr that was decided before the flush must not store its result after it.
func TestNoCounterSurvivesTheFlushOfItsPrefix(t *testing.T) {
	t.Parallel()
	eachDriver(t, func(t *testing.T, cfg Config) {
		n := start(t, cfg)
		c, other := dial(t, n), dial(t, n)
		for range 50 {
			c.set("a:n", []byte("1"))
			other.send(strings.Repeat("incr a:n 1 noreply\r\n", 100) + "mn\r\n")
			c.ask("flush_prefix a:\r\n", "OK\r\n")
			other.want("MN\r\n")
			c.ask("get a:n\r\n", "END\r\n")
		}
	})
}
