package controller

import (
	"errors"
	"fmt"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"
	"weak"

	"github.com/attunekv/attune/consistency"
	"github.com/attunekv/attune/internal/attunetest"
)

// The steps of the coordinator after which tests act.
const (
	afterCopy = 2
	afterHold = 3
)

// reshard has n coordinate an attempt, and returns why it failed, or "".
func reshard(t *testing.T, n *Node, shards, replicas int) string {
	t.Helper()
	var err error
	attunetest.Eventually(t, "an attempt begins", func() bool {
		if err = (operated{n}).Reshard(t.Context(), shards, replicas); err != nil {
			time.Sleep(50 * time.Millisecond)
		}
		return err == nil || strings.Contains(err.Error(), "memory-limit") || errors.Is(err, errFlushPending)
	})
	if err != nil {
		return err.Error()
	}
	attunetest.Eventually(t, "it ends", func() bool { return n.resharder.status().Ended })
	return n.resharder.status().Error
}

// An item is in its new shard what it was before, also if it changed after it was copied.
func TestReshardKeepsItems(t *testing.T) {
	t.Parallel()
	for _, level := range []consistency.Level{consistency.Sequential, consistency.Causal} {
		t.Run(level.String(), func(t *testing.T) {
			t.Parallel()
			why := reshardKeepsItems(t, level)
			if heldTooLong(why) {
				t.Log("once more, after: ", why)
				why = reshardKeepsItems(t, level)
			}
			if why != "" {
				t.Error(why)
			}
		})
	}
}

// heldTooLong reports whether an attempt may have failed only because the machine is busy.
func heldTooLong(why string) bool {
	return strings.Contains(why, "took longer than") || strings.Contains(why, errGivenUp.Error()) || strings.Contains(why, "deadline exceeded")
}

// reshardKeepsItems returns why the attempt failed, or "".
func reshardKeepsItems(t *testing.T, level consistency.Level) string {
	var c *client
	var before []string
	look := func(c *client) (all []string) {
		for _, key := range []string{"plain", "stale", "changed", "deleted", "added", "large"} {
			c.send("mg " + key + " f c s\r\n")
			all = append(all, c.line(), string(c.get(key)))
		}
		return all
	}
	nodes := startThree(t, level, func(_ int, cfg *Config) {
		cfg.sim.AfterStep = func(_ Change, step int) {
			switch step {
			case afterCopy:
				c.ask("incr changed 1\r\ndelete deleted\r\nadd added 0 0 1\r\na\r\ntouch plain 500\r\n", "2\r\nDELETED\r\nSTORED\r\nTOUCHED\r\n")
				before = look(c)
			case afterHold:
				c.send("set held 0 0 1\r\nh\r\n")
			}
		}
	})
	c = dial(t, nodes[1])
	c.ask("ms plain 1 F7 T100 E42\r\np\r\nms stale 1\r\ns\r\nmd stale I\r\nmg stale\r\n", "HD\r\nHD\r\nHD\r\nHD X W\r\n")
	c.set("changed", []byte("1"))
	c.set("deleted", []byte("d"))
	c.set("large", pattern(700_000, 1))
	old := weak.Make(nodes[0].shards.root.Load().replica)
	if why := reshard(t, nodes[0], 4, 1); why != "" {
		return why
	}
	c.want("STORED\r\n")
	attunetest.Eventually(t, "the memory of the old shard is freed", func() bool {
		time.Sleep(100 * time.Millisecond)
		runtime.GC()
		return old.Value() == nil
	})
	for _, n := range nodes {
		c := dial(t, n)
		if after := look(c); !slices.Equal(after, before) {
			t.Errorf("%s has %.40q, and had %.40q", n.cfg.Name, after, before)
		}
		c.send("mg plain t\r\n")
		if ttl, _ := strconv.Atoi(strings.TrimPrefix(c.line(), "HD t")); ttl < 400 || ttl > 501 {
			t.Errorf("%d s of 500 are left", ttl)
		}
		if string(c.get("held")) != "h" || c.stats("attune")["shards"] != "4" {
			t.Errorf("%s lacks the command that was held, or the shards", n.cfg.Name)
		}
	}
	return ""
}

// What would cost items is refused, and a flush during the copy holds for the copies, too.
func TestReshardRefusesAndFlushes(t *testing.T) {
	t.Parallel()
	var c *client
	cfg := clusterConfig(t, consistency.Linearizable)
	cfg.MemoryLimit = 8 << 20
	cfg.sim.AfterStep = func(_ Change, step int) {
		if step == afterCopy {
			c.ask("flush_all\r\nset after 0 0 1\r\na\r\n", "OK\r\nSTORED\r\n")
		}
	}
	n := start(t, cfg)
	c = dial(t, n)
	c.ask("flush_all 1000\r\n", "OK\r\n")
	if why := reshard(t, n, 2, 1); !strings.Contains(why, "flush_all is pending") {
		t.Fatalf("with a delayed flush: %q", why)
	}
	c.ask("flush_all\r\n", "OK\r\n")
	for i := range 10 {
		c.set(fmt.Sprint("k", i), make([]byte, 500_000))
	}
	if why := reshard(t, n, 2, 1); !strings.Contains(why, "raise memory-limit") {
		t.Fatalf("without room: %q", why)
	}
	cfg.MemoryLimit = 32 << 20
	if err := n.Reconfigure(cfg); err != nil {
		t.Fatal(err)
	}
	attunetest.Eventually(t, "the cluster is resharded", func() bool {
		why := reshard(t, n, 2, 1)
		if why != "" && !heldTooLong(why) {
			t.Fatal(why)
		}
		return why == ""
	})
	c.ask("get k0 k1 k2 k3 after\r\n", "VALUE after 0 1\r\na\r\nEND\r\n")
}
