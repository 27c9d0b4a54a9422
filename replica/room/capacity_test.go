package room

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/attunekv/attune/kvadapter"
	"github.com/attunekv/attune/replica/index"
)

// onServers is a Store whose only limit is the bound of its Account.
type onServers struct {
	Store
	account *Account
}

func (s onServers) Capacity() int64        { return s.account.Bound() }
func (s onServers) SetShare(share float64) { s.account.SetServersShare(share) }

func TestBoundFollowsLosses(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const mib = 1 << 20
		var c Capacity
		member := func(evicts bool, share float64, bytes int64) *Account {
			r, x := new(Account), new(index.Index)
			x.Init(index.Options{Cost: func(_, _ int) int64 { return bytes }})
			x.AddFlat(&index.FlatEntry{Version: 1})
			r.Init(x, &c, func() bool { return evicts }, nil)
			r.Attach(onServers{account: r}, Servers)
			t.Cleanup(c.Join(r, nil))
			r.SetServersShare(share)
			return r
		}
		full, other, lasting := member(true, 0.5, 128*mib), member(true, 0.25, 64*mib), member(false, 0.25, 0)
		m := kvadapter.Measurement{Capacity: 256 * mib, Memory: 256 * mib}
		want := func(when string, r *Account, mibs int64) {
			t.Helper()
			c.Measured(m)
			if got := r.Bound() / mib; got != mibs {
				t.Errorf("%s: %d MiB, want %d", when, got, mibs)
			}
		}
		loseAll := func() {
			for range 20 {
				c.Lower(128 * mib)
			}
		}
		want("at first", full, 128)
		(&Holder{Account: lasting, Kind: Servers}).Grant(Grant{Limit: 0.5, Part: 0.25})
		if got := lasting.BackendPart(); got != 64*mib {
			t.Errorf("a shard that may borrow reports %d bytes", got)
		}
		lasting.SetServersShare(0.25)
		c.Lower(42 * mib)
		want("after a loss", full, 100)
		want("another shard", other, 50)
		want("a shard without eviction", lasting, 64)
		time.Sleep(time.Minute)
		want("a minute later", full, 124)
		loseAll()
		want("in a flooded server", full, 16)
		time.Sleep(4 * time.Minute)
		m.HasRoom = true
		want("after the flood", full, 128)
		loseAll()
		want("after a change of sizes", full, 96)
		for range lossySeconds - 1 {
			if why := full.ServersEvicting(); why != "" {
				t.Errorf("before losses recur: %s", why)
			}
			time.Sleep(time.Second)
			loseAll()
		}
		m.FixedPages, m.Evictions = true, 1
		want("if the pages never move", full, 0)
		want("a shard without eviction beside it", lasting, 64)
		if why := full.ServersEvicting(); why != FixedPagesAdvice {
			t.Errorf("after losses have recurred: %q", why)
		}
		m.FixedPages = false
		c.Reset()
		m.Capacity, m.Moving = 512*mib, true
		want("while records move to a new server", full, 128)
		m.Moving = false
		want("after the move", full, 256)
	})
}

// The figures are those of docs/design/capacity.md.
func TestSmallShardsPayForTheirStructures(t *testing.T) {
	for _, c := range []struct{ limit, members, want int }{{32, 4, 32}, {32, 16, 24}, {384, 16, 384}, {256, 16, 252}, {256, 64, 216}} {
		if got := usable(int64(c.limit)<<20, c.members, 0); got != int64(c.want)<<20 {
			t.Errorf("%+v: %d bytes", c, got)
		}
	}
}
