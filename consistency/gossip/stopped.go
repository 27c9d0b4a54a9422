package gossip

import (
	"encoding/binary"
	"math"
	"slices"
	"sync"
	"time"

	"github.com/attunekv/attune/cluster"
	"github.com/attunekv/attune/consistency/gossip/collect"
	"github.com/attunekv/attune/consistency/gossip/wire"
	peerwire "github.com/attunekv/attune/internal/wire"
)

// Tombstone collection waits for members that have stopped with their data. A member that started later, or was cut off,
// has missed the announcement, and would take such a member for absent, or not know of it. So the members that know
// repeat it to their neighbours.
//
// The list is not on disk. A member that starts alone cannot know whether the others are still stopped, and must not
// take itself for the majority.

const (
	repeatStopsEvery = time.Second
	// maxStopped bounds the list; further members are not waited for.
	maxStopped = 1024
	// stopKeptFor is how long a stop is remembered beyond tombstone-max-age, unless a map of shards lists the member.
	// Membership gossip has forgotten it by then.
	stopKeptFor = 25 * time.Hour
)

// stopList has the members that have stopped with their data.
type stopList struct {
	mu      sync.Mutex // guards members
	members []collect.Stopped
}

// add reports whether m is new to the list.
func (l *stopList) add(m collect.Stopped) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	if len(l.members) >= maxStopped || hasStopped(l.members, m.ID) {
		return false
	}
	l.members = append(l.members, m)
	return true
}

// without removes the members for which over holds, and returns a copy of the rest.
func (l *stopList) without(over func(collect.Stopped) bool) []collect.Stopped {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.members = slices.DeleteFunc(l.members, over)
	return slices.Clone(l.members)
}

func hasStopped(stopped []collect.Stopped, id uint64) bool {
	return slices.ContainsFunc(stopped, func(m collect.Stopped) bool { return m.ID == id })
}

// stoppedMembers brings the list up to date with all members, and returns it.
func (e *Engine) stoppedMembers(all []cluster.Member) []collect.Stopped {
	for _, m := range all {
		if m.Stopped && m.Cluster == e.cluster.Cluster().Hash() {
			e.stopped.add(collect.Stopped{ID: m.ID, Name: m.Name, Since: e.clock.Mono()})
		}
	}
	return e.stopped.without(func(s collect.Stopped) bool { return e.stopIsOver(s, all) })
}

// stopIsOver reports whether a stopped member has returned, was replaced, or may be forgotten.
func (e *Engine) stopIsOver(s collect.Stopped, all []cluster.Member) bool {
	age := e.clock.Mono() - s.Since
	if i := slices.IndexFunc(all, func(m cluster.Member) bool { return m.ID == s.ID }); i >= 0 {
		controller, _ := e.cluster.Member(s.ID)
		left := all[i].Left || controller.Left
		failedSince := !left && time.Since(controller.Died) < age // the peer that repeats the stop has missed the return
		return all[i].Alive || failedSince
	}
	if e.o.Shard != nil {
		return true // the map has given the replica up
	}
	replaced := slices.ContainsFunc(all, func(m cluster.Member) bool { return m.Name == s.Name })
	return replaced || age-stopKeptFor > e.core.TombstoneMaxAge()
}

// repeatStops sends the stopped members to the neighbours.
func (e *Engine) repeatStops(stopped []collect.Stopped) {
	body := appendStops(nil, stopped, e.clock.Mono())
	for _, p := range e.core.Status().Peers {
		if p.Alive && p.Heard >= 0 {
			e.cluster.Send(p.ID, cluster.Control, wire.FrameStopped, body)
		}
	}
}

// learnStops receives a wire.FrameStopped.
func (e *Engine) learnStops(_ uint64, body []byte) {
	for _, m := range parseStops(body, e.clock.Mono()) {
		if e.stopped.add(m) {
			wake(e.changed)
		}
	}
}

// appendStops appends a uvarint count and then, for each member, id u64, the milliseconds since its stop as a uvarint,
// and its name with a length.
func appendStops(b []byte, stopped []collect.Stopped, now time.Duration) []byte {
	b = binary.AppendUvarint(b, uint64(len(stopped)))
	for _, m := range stopped {
		b = binary.LittleEndian.AppendUint64(b, m.ID)
		b = binary.AppendUvarint(b, uint64((now - m.Since).Milliseconds()))
		b = peerwire.AppendSized(b, m.Name)
	}
	return b
}

// parseStops reads what appendStops wrote. It returns nil if that is damaged.
func parseStops(b []byte, now time.Duration) (stopped []collect.Stopped) {
	const oldest = math.MaxInt64 / 2 / uint64(time.Millisecond)
	r := wire.NewReader(b)
	for range r.Limited(maxStopped) {
		id, ago, name := r.U64(), r.Uvarint(), r.Sized()
		r.Check(ago <= oldest)
		stopped = append(stopped, collect.Stopped{ID: id, Name: string(name), Since: now - time.Duration(ago)*time.Millisecond})
	}
	if !r.End() {
		return nil
	}
	return stopped
}
