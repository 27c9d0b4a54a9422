package replica

import (
	"fmt"
	"testing"
	"time"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/replica/index"
	"github.com/attunekv/attune/replica/policy"
	"github.com/attunekv/attune/replica/room"
)

type poolOptions struct {
	Limit, MaxItem int64
	Eviction       policy.Eviction
}

// shards drives the members of a pool as their engines do.
type shards struct {
	pool    room.Pool
	options poolOptions
	members []*Replica
	granted map[*Replica]int64
	stuck   *Replica // cannot evict
	v       attune.Version
}

func newShards(t *testing.T, n int, o poolOptions) *shards {
	s := &shards{options: o, granted: make(map[*Replica]int64)}
	for range n {
		s.members = append(s.members, Open(Options{Backend: embedded(t), Eviction: o.Eviction}))
	}
	s.tick()
	return s
}

func (s *shards) at(i int) *Replica { return s.members[i] }

func (s *shards) evict(r *Replica, spare attune.KeyHash) {
	for r.Room.Over() && r != s.stuck {
		victim, ok := r.Policy.Victim(spare)
		if !ok {
			return
		}
		s.v++
		victim.Item.Version = s.v
		_, _ = r.Apply(&victim)
	}
}

// tick lets the replicas evict that take no writes.
func (s *shards) tick() {
	time.Sleep(time.Millisecond)
	o := s.options
	k := room.Keyspace{Lasting: o.Eviction == policy.None, MaxItem: float64(o.MaxItem)}
	var accounts []*room.Account
	for _, m := range s.members {
		holder := &room.Holder{Account: &m.Room, Pool: &s.pool, Size: o.Limit, Granted: s.granted[m]}
		k.Shards = append(k.Shards, room.Shard{Member: holder, Share: float64(o.Limit) / float64(len(s.members))})
		accounts = append(accounts, &m.Room)
	}
	k.Overhead = float64(room.Overhead(o.Limit, accounts))
	s.pool.Set(room.Resource{Size: float64(o.Limit)}, []room.Keyspace{k})
	for _, m := range s.members {
		s.evict(m, attune.KeyHash{})
	}
}

// write stores n new items in the replicas from first to last, in turn, and returns the highest usage.
func (s *shards) write(t *testing.T, first, last, n, size int) (peak int64) {
	t.Helper()
	for i := range n {
		r := s.at(first + i%(last-first+1))
		if !r.Values.Fits(size) {
			t.Fatalf("item %d of %d bytes is refused", i, size)
		}
		s.v++
		c := put(keyOf(r, fmt.Sprint(s.v)), s.v, filler[:size])
		mustApply(t, r, c)
		s.evict(r, c.Key.Hash)
		peak = max(peak, s.usage())
		if i%16 == 0 {
			s.tick()
		}
	}
	s.tick()
	return peak
}

func (s *shards) usage() (bytes int64) {
	for _, m := range s.members {
		bytes += m.Room.Usage()
	}
	return bytes
}

func within(t *testing.T, what string, have, limit, fromPercent, toPercent int64) {
	t.Helper()
	if have < limit*fromPercent/100 || have > limit*toPercent/100 {
		t.Errorf("%s: %d bytes, want %d to %d %% of %d", what, have, fromPercent, toPercent, limit)
	}
}

const poolLimit = 16 << 20

func TestPoolLendsAndTakesBack(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		s := newShards(t, 4, poolOptions{Limit: poolLimit, MaxItem: 64 << 10})
		within(t, "peak", s.write(t, 0, 0, 2500, 8000), poolLimit, 90, 101)
		within(t, "the only one in use", s.at(0).Room.Usage(), poolLimit, 90, 94)

		within(t, "peak", s.write(t, 1, 1, 500, 8000), poolLimit, 90, 101)
		if n := s.at(1).Len(); n != 500 {
			t.Errorf("the small replica keeps %d of 500 items", n)
		}

		within(t, "peak", s.write(t, 0, 3, 4000, 8000), poolLimit, 99, 101)
		for i := range 4 {
			within(t, "one of four", s.at(i).Room.Usage(), poolLimit, 24, 25)
		}
	})
}

func TestPoolHoldsIfABorrowerCannotEvict(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		const limit = 64 << 20 // its reserve has room for the pages of three indexes
		s := newShards(t, 4, poolOptions{Limit: limit, MaxItem: 64 << 10})
		s.write(t, 0, 0, 2500, 30_000)
		s.stuck = s.at(0)
		within(t, "peak", s.write(t, 1, 3, 3000, 30_000), limit, 99, 101)
	})
}

func TestPoolWithItemsLargerThanAShare(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		const size = 256 << 10
		s := newShards(t, 64, poolOptions{Limit: poolLimit, MaxItem: size})
		const forItems = poolLimit * 3 / 4 // the rest is the cost of so many members
		s.write(t, 0, 63, 3000, 8000)
		within(t, "small items", s.usage(), forItems, 90, 100)
		s.write(t, 7, 7, 1, size)
		within(t, "a replica with a large item", s.at(7).Room.Usage(), size, 100, 200)
		for i := range 200 {
			s.write(t, i*37%64, i*37%64, 1, size)
		}
		within(t, "large items", s.usage(), forItems, 85, 100)
	})
}

func TestPoolWithoutEvictionLendsAll(t *testing.T) {
	s := newShards(t, 4, poolOptions{Limit: poolLimit, MaxItem: 64 << 10, Eviction: policy.None})
	for _, r := range []*Replica{s.at(0), s.at(1)} {
		for {
			s.v++
			c := put(keyOf(r, fmt.Sprint(s.v)), s.v, filler[:8000])
			if !r.Room.HasCapacity(&attune.Op{Verb: attune.Set}, c, new(attune.Item), 0) {
				break
			}
			mustApply(t, r, c)
		}
		within(t, "all", s.usage(), poolLimit, 99, 101)
	}
}

func TestPoolHeedsOtherReplicas(t *testing.T) {
	s := newShards(t, 3, poolOptions{Limit: poolLimit, MaxItem: 1 << 20})
	s.granted[s.at(0)] = 1 << 20
	s.tick()
	if r := s.at(0); r.Stats().Limit != 1<<20 || !r.Values.Fits(2<<20) {
		t.Errorf("the limit is %d, and 2 MiB fit: %v", r.Stats().Limit, r.Values.Fits(2<<20))
	}
	within(t, "its own offer", s.at(0).Room.Offer(), poolLimit, 90, 94)
	s.options.Limit = 0
	s.tick()
	if r := s.at(2); r.Stats().Limit != 0 || r.Room.Offer() != 0 {
		t.Errorf("without a limit: %d, and the offer %d", r.Stats().Limit, r.Room.Offer())
	}
}

// With values of many sizes, each backend has many pages that are partly empty. They must not add to the limit.
func TestPoolCountsThePagesThatManyBackendsLeaveUnused(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		const limit, members = 32 << 20, 8
		s := newShards(t, members, poolOptions{Limit: limit, MaxItem: 64 << 10})
		for range 3 {
			for size := 30; size < 2000; size += size/12 + 1 {
				s.write(t, 0, members-1, members*50, size)
			}
		}
		taken := s.usage()
		for _, m := range s.members {
			taken += m.memory.Unused()
		}
		const freeMembers, memberCost, leastUnused, unusedEach = 4, 768 << 10, 4 << 20, 160 << 10 // as in package room
		const left = limit - (members-freeMembers)*memberCost
		within(t, "items", s.usage(), left, 75, 90)
		within(t, "items and unused memory", taken, left+leastUnused+members*unusedEach, 97, 101)
	})
}

func TestSmallIndexTakesNoPages(t *testing.T) {
	r := openEmbedded(t)
	empty := r.Index.Memory()
	setRange(t, r, 0, 2000)
	if size := r.Index.Memory() - empty; size > index.Segments*2048/3 {
		t.Errorf("2,000 entries take %d bytes", size)
	}
}
