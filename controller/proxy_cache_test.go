package controller

import (
	"strings"
	"testing"
	"time"

	"github.com/attunekv/attune/consistency"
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

func TestCacheOfAProxyRespondsLikeAController(t *testing.T) {
	t.Parallel()
	const get, getQuietly, getWithKey, getWithKeyQuietly = 0x00, 0x09, 0x0c, 0x0d
	simnet.Test(t, func(t *testing.T) {
		boot := time.Now().Add(-time.Second)
		clock := func() time.Duration { return time.Since(boot) }
		nodes := startThree(t, consistency.Linearizable, func(_ int, cfg *Config) { cfg.ReadLease, cfg.Hooks.LeaseClock = 100*time.Millisecond, clock })
		var addrs []string
		for _, n := range nodes {
			addrs = append(addrs, n.Addrs()[0])
		}
		proxy := StartProxy(t, attuneproxy.Options{Cache: 1 << 20, LeaseClock: clock}, addrs...)
		dial(t, nodes[0]).ask("set k 7 3600 2\r\nhi\r\nset empty 0 0 0\r\n\r\nset stale 0 0 1\r\nv\r\nmd stale I\r\nmg stale\r\n", "STORED\r\nSTORED\r\nSTORED\r\nHD\r\nHD X W\r\n")
		reads := func() (count uint64) {
			for _, n := range nodes {
				leased, unleased := n.env.LeaseReads.Totals()
				count += leased + unleased
			}
			return count
		}
		// The number says how many keys must go to a controller.
		for commands, remote := range map[string]uint64{
			"get k\r\n": 0, "gets  absent k empty k \n": 0, "get k stale empty\r\n": 2, "get stale\r\nget k\r\n": 2,
			"mg k\r\nmg k v f c s k O17\r\nmg empty v s\r\nmg aw== b k v\r\n": 0, "mg absent v k O1\r\nmg absent v q\r\nmg k v q k\r\n": 0,
			"mg stale v\r\n": 1, "mg k v h\r\n": 1, "mg k v C1\r\n": 1,
			packet(get, "k", "") + packet(get, "absent", "") + packet(getWithKey, "absent", "") + packet(getWithKey, "empty", ""): 0,
			packet(getQuietly, "absent", "") + packet(getWithKeyQuietly, "absent", "") + packet(getWithKeyQuietly, "k", ""):       0,
		} {
			cached := dialAddr(t, proxy)
			for range 400 {
				cached.everything(commands)
				time.Sleep(10 * time.Millisecond)
			}
			before := reads()
			got := cached.everything(commands)
			passed := reads() - before
			if want := dial(t, nodes[0]).everything(commands); got != want || passed != remote {
				t.Errorf("%q gets %q, with %d reads at controllers; want %q, with %d", commands, got, passed, want, remote)
			}
		}
	})
}
