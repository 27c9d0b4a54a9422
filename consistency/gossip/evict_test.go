package gossip

import (
	"fmt"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/test/simnet"
)

// A writer finds no victim if another one has just made room, and a third may then use that room.
func TestConcurrentSetsFitIntoAFullCache(t *testing.T) {
	n := open(t, embedded(t), 2<<20)
	value := strings.Repeat("v", 1000)
	var writers sync.WaitGroup
	for writer := range 8 {
		writers.Go(func() {
			for i := range 30_000 {
				if res := n.set(fmt.Sprint(writer, "-", i), value); res.Status != attune.Stored {
					t.Errorf("set %d of writer %d: %v", i, writer, res.Status)
					return
				}
			}
		})
	}
	writers.Wait()
}

func TestFirstEvictionsComeGradually(t *testing.T) {
	const pipeline = 500
	n := open(t, embedded(t), 8<<20)
	for key, before := 0, int64(0); before < 30_000; {
		for range pipeline {
			key++
			n.set(fmt.Sprint(key), "v")
		}
		evicted := n.replica.Stats().Evicted
		if evicted-before > 3*pipeline {
			t.Fatalf("%d sets have evicted %d items", pipeline, evicted-before)
		}
		before = evicted
	}
}

// setMany stores items with numbered keys.
func (s *site) setMany(prefix string, items, size int, ttl int64) {
	for i := range items {
		set := s.op(attune.Set, fmt.Sprint(prefix, i), strings.Repeat("v", size))
		set.Exptime = ttl
		s.must(attune.Stored, set)
	}
}

// withExpiredPages returns a member with sessions, among which pages have just expired. The sweep has found few of these.
func withExpiredPages(t *testing.T, sessions int) *site {
	s := openSites(t, 1, nil).list[0]
	time.Sleep(10 * time.Second) // until it trusts its clock
	for i := range sessions / 40 {
		s.setMany(fmt.Sprint("session", i, ":"), 40, 10, 0)
		s.setMany(fmt.Sprint("page", i, ":"), 1, 4000, 1)
	}
	time.Sleep(time.Second + 2*sweepEvery)
	return s
}

// One search frees only a part of a large excess.
func TestLargeExcessOfExpiredItemsCostsNoLiveOne(t *testing.T) {
	simnet.Test(t, func(t *testing.T) {
		s := withExpiredPages(t, 60_000)
		s.replica.Resize(s.replica.Room.Usage()-4<<20, 0)
		time.Sleep(3 * sweepEvery)
		if evicted := s.replica.Stats().Evicted; evicted > 0 || s.replica.Room.Over() {
			t.Errorf("%d items are evicted, and the excess is %d bytes", evicted, s.replica.Room.Excess())
		}
	})
}

func TestMemberThatMustNotEvictFreesExpiredItems(t *testing.T) {
	simnet.Test(t, func(t *testing.T) {
		const sessions = 8000
		s := withExpiredPages(t, sessions)
		s.uninformed.Store(true)
		time.Sleep(2 * sweepEvery)
		if items := s.replica.Len(); items != sessions {
			t.Errorf("%d items, want %d", items, sessions)
		}
	})
}
