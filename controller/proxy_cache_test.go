package controller

import (
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/attunekv/attune/consistency"
	"github.com/attunekv/attune/controller/env"
	attuneproxy "github.com/attunekv/attune/proxy"
	"github.com/attunekv/attune/test/simnet"
)

// everything returns the responses to commands.
func (c *client) everything(commands string) (responses string) {
	const binaryNoop = 0x0a
	end, last := "mn\r\n", "MN\r\n"
	if commands[0] == packet(0, "", "")[0] {
		end, last = packet(binaryNoop, "", ""), answer(binaryNoop, 0, "")
	}
	c.send(commands + end)
	for !strings.HasSuffix(responses, last) {
		b, err := c.r.ReadByte()
		if err != nil {
			c.t.Fatal(err)
		}
		responses += string([]byte{b})
	}
	return responses
}

// startLending returns three controllers with read leases, and the address of their proxy, which has a cache.
func startLending(t *testing.T) (nodes []*Node, proxy string) {
	boot := time.Now().Add(-time.Second)
	clock := func() time.Duration { return time.Since(boot) }
	nodes = startThree(t, consistency.Linearizable, func(_ int, cfg *Config) { cfg.ReadLease, cfg.Hooks.LeaseClock = 100*time.Millisecond, clock })
	var addrs []string
	for _, n := range nodes {
		addrs = append(addrs, n.Addrs()[0])
	}
	return nodes, StartProxy(t, attuneproxy.Options{Cache: 1 << 20, LeaseClock: clock}, addrs...)
}

// readsAt returns how many keys the controllers have read.
func readsAt(nodes []*Node) (count uint64) {
	for _, n := range nodes {
		leased, unleased := n.env.LeaseReads.Totals()
		count += leased + unleased
	}
	return count
}

func TestCacheOfAProxyRespondsLikeAController(t *testing.T) {
	t.Parallel()
	const get, getQuietly, getWithKey, getWithKeyQuietly = 0x00, 0x09, 0x0c, 0x0d
	simnet.Test(t, func(t *testing.T) {
		nodes, proxy := startLending(t)
		dial(t, nodes[0]).ask("set k 7 3600 2\r\nhi\r\nset empty 0 0 0\r\n\r\nset stale 0 0 1\r\nv\r\nmd stale I\r\nmg stale\r\n", "STORED\r\nSTORED\r\nSTORED\r\nHD\r\nHD X W\r\n")
		// The number says how many keys must go to a controller.
		for commands, remote := range map[string]uint64{
			"get k\r\n": 0, "gets  absent k empty k \n": 0, "get k stale empty\r\n": 2, "get stale\r\nget k\r\n": 2,
			"mg k\r\nmg k v f c s k O17\r\nmg empty v s\r\nmg aw== b k v\r\n": 0, "mg absent v k O1\r\nmg absent v q\r\nmg k v q k\r\n": 0,
			"get k " + strings.Repeat("l", 251) + " k\r\n": 1, "get k\r\nget\r\nget k\r\n": 0,
			"mg stale v\r\n": 1, "mg k v h\r\n": 1, "mg k v C1\r\n": 1,
			packet(get, "k", "") + packet(get, "absent", "") + packet(getWithKey, "absent", "") + packet(getWithKey, "empty", ""): 0,
			packet(getQuietly, "absent", "") + packet(getWithKeyQuietly, "absent", "") + packet(getWithKeyQuietly, "k", ""):       0,
		} {
			cached, other := dialAddr(t, proxy), dialAddr(t, proxy)
			for range 400 {
				other.everything("get k\r\n") // a command that fails does not cause a loan
				cached.everything(commands)
				time.Sleep(10 * time.Millisecond)
			}
			before := readsAt(nodes)
			got := cached.everything(commands)
			passed := readsAt(nodes) - before
			if want := dial(t, nodes[0]).everything(commands); got != want || passed != remote {
				t.Errorf("%q gets %q, with %d reads at controllers; want %q, with %d", commands, got, passed, want, remote)
			}
		}
	})
}

// After a migration, the former shard flushes the keys that it has lost, which recalls their copies. But that may be late, or fail.
func TestCopiesEndAfterKeysHaveMoved(t *testing.T) {
	t.Parallel()
	simnet.Test(t, func(t *testing.T) {
		nodes, proxy := startLending(t)
		c := dialAddr(t, proxy)
		hitsOf := func(gets uint64) uint64 {
			before := readsAt(nodes)
			for range gets {
				c.ask("get k\r\n", "END\r\n")
				time.Sleep(10 * time.Millisecond)
			}
			return gets - (readsAt(nodes) - before)
		}
		hitsOf(400)
		before := hitsOf(20)
		for _, n := range nodes {
			n.gate.Use(n.gate.Router())
		}
		hitsOf(10) // a real cutover waits for the sublease
		after := hitsOf(20)
		hitsOf(400)
		if later := hitsOf(20); before != 20 || after != 0 || later != 20 {
			t.Errorf("of 20 gets, %d were hits before the move, %d after it, and %d later", before, after, later)
		}
	})
}

// A proxy may still have a sublease from a former cluster at the same addresses.
func TestClusterWithoutDataDirOutlastsSubleases(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		const age = 100 * time.Millisecond
		for name, c := range map[string]struct {
			config Config
			wait   time.Duration
		}{
			"without data-dir":   {Config{ReadLease: time.Millisecond, Expect: 3}, consistency.LongestPromise - age},
			"with data-dir":      {Config{ReadLease: time.Millisecond, Expect: 3, DataDir: "data"}, 0},
			"without read-lease": {Config{Expect: 3}, 0},
			"alone":              {Config{ReadLease: time.Millisecond, Expect: 1}, 0},
		} {
			began := time.Now()
			n := &Node{env: &env.Env{Config: c.config, Started: began.Add(-age)}}
			if err := n.outlastSubleases(t.Context()); err != nil || time.Since(began) != c.wait {
				t.Errorf("%s, it waits for %v: %v", name, time.Since(began), err)
			}
		}
	})
}
