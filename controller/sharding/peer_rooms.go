package sharding

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/attunekv/attune/cluster/members"
	"github.com/attunekv/attune/controller/route"
	"github.com/attunekv/attune/controller/shard"
	"github.com/attunekv/attune/internal/report/health"
	"github.com/attunekv/attune/internal/report/status"
	"github.com/attunekv/attune/internal/resource/sleep"
)

// This file follows the room that peers have. A controller asks only for what it acts on:
//
//   - the offers of the other holders of its shards: see memory.go
//   - the rooms of all, if a shard over cache servers does not evict, if all its own servers are down, or if its only
//     shard needs their memory limits

const (
	// offersEvery is how often each holder is asked for its offers. Shards can outgrow the pool of a holder for about
	// that long.
	offersEvery = 100 * time.Millisecond
	// roomsEvery is how often the rooms are part of the request. For newShardsFor after a change of the local shards
	// they always are, as peers open theirs at about the same time.
	roomsEvery, newShardsFor = time.Second, 5 * time.Second
)

// peerRooms has what the peers have last said about their room.
type peerRooms struct {
	serversDown atomic.Bool // see [Set.ServersDown]

	mu      sync.Mutex           // guards what follows, and each peerRoom
	of      map[uint64]*peerRoom // by the id of the controller
	ownDown bool                 // all local shards have their values in servers that are down
	lasting []*shard.Shard       // the local shards over cache servers that do not evict
	bounded bool                 // see [Set.needsPeersLimits]
}

// peerRoom is what is known of one peer. A silent peer keeps its last offers and rooms.
type peerRoom struct {
	offers status.Offers   // nil before the first response
	rooms  []status.Room   // likewise
	silent status.Sections // those for which the last request has failed
	due    status.Sections // those of the next request
	asking bool            // a request is in progress
}

// ServersDown reports whether all live controllers have said that all their cache servers are down.
func (set *Set) ServersDown() bool { return set.rooms.serversDown.Load() }

// FollowRooms asks peers for their room until the controller ends. No peer delays the requests to another.
func (set *Set) FollowRooms() {
	var requests sync.WaitGroup
	defer requests.Wait()
	var lasting []*shard.Shard
	var changed, checked time.Time
	evicts := func(sh *shard.Shard) bool { return !sh.Replica.Values.Forgets() || sh.Replica.Policy.Evicts() }
	for sleep.For(set.env.Ctx, offersEvery) {
		if now := slices.DeleteFunc(slices.Collect(set.Serving()), evicts); !slices.Equal(now, lasting) {
			lasting, changed = now, time.Now()
		}
		due := status.WithOffers
		if time.Since(checked) >= roomsEvery || time.Since(changed) <= newShardsFor {
			checked = time.Now()
			due |= status.WithRooms
			set.checkOwnRooms(lasting)
		}
		set.requestRooms(due, &requests)
	}
}

// checkOwnRooms records the local reasons to ask for rooms.
func (set *Set) checkOwnRooms(lasting []*shard.Shard) {
	own := set.own(set.env.Ctx, status.Request{Sections: status.WithRooms})
	bounded := set.needsPeersLimits()
	set.rooms.mu.Lock()
	defer set.rooms.mu.Unlock()
	set.rooms.lasting, set.rooms.ownDown, set.rooms.bounded = lasting, health.AllDown(own.Rooms), bounded
	set.applyRoomsLocked()
}

// requestRooms begins a request to each peer of which a due section is needed. It forgets what is needed no longer.
func (set *Set) requestRooms(due status.Sections, requests *sync.WaitGroup) {
	p := &set.rooms
	p.mu.Lock()
	defer p.mu.Unlock()
	needed := make(map[uint64]status.Sections)
	if mgr := set.newest.Load(); mgr != nil {
		for _, id := range mgr.offerers() {
			needed[id] |= status.WithOffers
		}
	}
	failed := make(map[uint64]bool)
	for _, m := range set.roomPeersLocked() {
		needed[m.ID] |= status.WithRooms
		failed[m.ID] = !m.Alive
	}
	maps.DeleteFunc(p.of, func(id uint64, _ *peerRoom) bool { return needed[id] == 0 })
	for id, sections := range needed {
		if p.of[id] == nil {
			p.of[id] = new(peerRoom)
		}
		peer := p.of[id]
		peer.keep(sections)
		if failed[id] {
			peer.silent |= status.WithRooms
			sections &^= status.WithRooms
		}
		peer.due = (peer.due | due) & sections
		if peer.asking || peer.due == 0 {
			continue
		}
		q := status.Request{Sections: peer.due}
		peer.asking, peer.due = true, 0
		requests.Go(func() { set.requestRoom(id, peer, q) })
	}
}

// roomPeersLocked returns the peers whose rooms are needed.
func (set *Set) roomPeersLocked() []members.Member {
	c, needed := set.env.Cluster.Load(), len(set.rooms.lasting) > 0 || set.rooms.ownDown || set.rooms.bounded
	if c == nil || !needed {
		return nil
	}
	return slices.DeleteFunc(c.Members(), func(m members.Member) bool { return m.Self || m.Left || m.Cluster == 0 })
}

// requestRoom asks one peer, and records the result.
func (set *Set) requestRoom(id uint64, peer *peerRoom, q status.Request) {
	ctx, cancel := context.WithTimeout(set.env.Ctx, reportTimeout)
	defer cancel()
	st, _ := set.own.Ask(ctx, set.env.Cluster.Load(), id, q) // after an error it has no section
	set.rooms.mu.Lock()
	defer set.rooms.mu.Unlock()
	peer.asking = false
	peer.record(q.Sections, &st)
	if q.Wants(status.WithRooms) {
		set.applyRoomsLocked()
	}
}

func (r *peerRoom) record(asked status.Sections, st *status.Controller) {
	r.silent |= asked
	if st.Offers != nil {
		r.offers = st.Offers
		r.silent &^= status.WithOffers
	}
	if st.Rooms != nil {
		r.rooms = st.Rooms
		r.silent &^= status.WithRooms
	}
}

// keep forgets all other sections, which would be out of date when they are needed again.
func (r *peerRoom) keep(sections status.Sections) {
	if sections&status.WithOffers == 0 {
		r.offers = nil
	}
	if sections&status.WithRooms == 0 {
		r.rooms = nil
	}
}

// mayHaveValues reports whether a peer has a shard with a backend that responds, or has not said otherwise.
func (r *peerRoom) mayHaveValues() bool {
	if r.rooms == nil || r.silent&status.WithRooms != 0 {
		return true
	}
	hasShards := slices.ContainsFunc(r.rooms, func(of status.Room) bool { return len(of.Shards) > 0 })
	return hasShards && !health.AllDown(r.rooms)
}

// applyRoomsLocked sets serversDown, and limits the lasting shards to the smallest servers of their holders. Any holder
// may accept a write, and without eviction a smaller one could not make room for it. It also limits the only shard to the
// smallest memory of its holders.
func (set *Set) applyRoomsLocked() {
	p, table := &set.rooms, set.gate.Table()
	allDown, smallest := p.ownDown, make(map[int]int64)
	var leastMemory int64
	only := table.Here(0)
	holdsValues := only != nil && !only.Remote
	for _, m := range set.roomPeersLocked() {
		peer := cmp.Or(p.of[m.ID], new(peerRoom))
		if m.Alive && peer.mayHaveValues() {
			allDown = false
		}
		if limit := peer.memoryLimit(holdsValues); limit > 0 {
			leastMemory = bounded(limit, leastMemory)
		}
		for _, r := range peer.rooms {
			for _, number := range r.Shards {
				if r.Reported > 0 && isHolder(table, m.ID, number) {
					smallest[number] = bounded(r.Reported, smallest[number])
				}
			}
		}
	}
	p.serversDown.Store(allDown)
	for _, sh := range p.lasting {
		sh.Replica.Room.SetPeersSize(smallest[sh.Number])
	}
	if only != nil {
		only.Replica.Room.SetPeersLimit(leastMemory)
	}
}

func isHolder(table *route.Table, controller uint64, number int) bool {
	if !table.Sharded() {
		return true
	}
	return number > 0 && number <= len(table.Map.Shards) && slices.Contains(table.Holders(number), controller)
}
