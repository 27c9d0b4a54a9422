// Package rounds gets the read indexes of all Raft groups of a controller with one frame per peer.
//
// A round of its own costs a group three goroutine turns, on two controllers. With many shards, few reads share such
// a round. Here the groups only publish their terms and read indexes. A round is one question to a peer, with a
// part for each group that has waiting reads, and the peer's response:
//
//	question  number u64 | (shard uvarint | sender u64 | receiver u64 | term uvarint)...
//	response  number u64 | (0, or read index + 1: uvarint)...
//
// A group whose log is synced uses these rounds even if it is the only one, as its turns wait for the disk.
//
// The proof is the same as for the short rounds of package group. If a peer returns no index for a read, or does not
// respond in time, the read is handed back to its group.
package rounds

import (
	"cmp"
	"encoding/binary"
	"math/rand/v2"
	"slices"
	"sync"
	"time"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/cluster"
	"github.com/attunekv/attune/internal/resource/sleep"
	"github.com/attunekv/attune/internal/transport/wire"
)

const (
	// Timeout is how long reads wait for a peer before they are handed back.
	Timeout = 20 * time.Millisecond
	// probeEvery is the interval at which a peer is probed after a timeout, until it responds in time again.
	probeEvery = 100 * time.Millisecond
	// meanReads is the approximate number of reads over which a peer's wait is averaged.
	meanReads = 1024
	// forgetAfter is how long a peer is kept after the last question to it.
	forgetAfter = time.Minute
)

// Group is the local member of one Raft group. Its methods are called from any goroutine, and must not
// block.
type Group interface {
	// Confirmer returns the member with which this member forms a quorum, or 0 if there is none, and the term.
	Confirmer() (peer, term uint64)
	// Confirm reports whether this member is in the given term, and forms a quorum with peer, which is or was in that
	// term. If this member is the leader, it also returns the read index.
	Confirm(peer, term uint64) (index uint64, ok bool)
	// Send queues a frame for a member. False means that it will certainly not be sent.
	Send(to uint64, kind byte, body []byte) bool
	// Continue hands reads back to the group, with their read index and its term, or with 0 for both if they are not
	// confirmed. It must not retain the slice.
	Continue(calls []*attune.Call, term, index uint64)
}

// Table has the groups of one controller. The zero value is empty; it may be used concurrently. It has no
// goroutine and no clock.
type Table struct {
	mu      sync.Mutex
	members map[uint16]*Member
	waiting []*Member // members that have waiting reads
	peers   []*peer
	wake    chan struct{}
}

// Member is a Group in a Table.
type Member struct {
	table *Table
	shard uint16
	id    uint64
	group Group
	calls []*attune.Call // for the next round
	left  bool
}

// peer is another controller. At most one round is in progress with each peer. Reads that begin meanwhile share the
// next round, and a peer that fails delays only its own groups.
type peer struct {
	id     uint64
	number uint64 // the number of the newest round; it starts at a value that no earlier process used
	sent   time.Duration
	round  *round // the round in progress; nil if there is none
	next   *round // the round that Flush is assembling
	slow   bool   // its last response was not in time
	// wait is the mean time that recent reads have waited for its responses.
	wait time.Duration
}

// due returns when the next round may begin. A controller that is short of CPU responds late to one round, and then
// at once to many small ones, which cost the CPU that it lacks. So rounds begin at least half the mean wait apart,
// unless that is too short for a timer.
func (p *peer) due() time.Duration {
	if p.wait < time.Millisecond {
		return 0
	}
	return p.sent + p.wait/2
}

// responded updates the mean wait with the response to a round that had the given number of reads.
func (p *peer) responded(now time.Duration, reads int) {
	p.wait += (min(now-p.sent, Timeout) - p.wait) * time.Duration(min(reads, meanReads)) / meanReads
}

// round is the reads of several groups that wait for one response.
type round struct {
	asks  []ask
	calls []*attune.Call // the reads of all asks, in the order of asks
}

// ask is one group's part of a round. calls is the number of its reads.
type ask struct {
	member   *Member
	to, term uint64
	calls    int
}

var spareRounds = sync.Pool{New: func() any { return new(round) }}

// take moves the waiting reads of m into the round.
func (r *round) take(m *Member, to, term uint64) {
	r.asks, r.calls = append(r.asks, ask{m, to, term, len(m.calls)}), append(r.calls, m.calls...)
	clear(m.calls)
	m.calls = m.calls[:0]
}

// end hands all reads back to their groups, with the read indexes that response has for them, if any.
func (r *round) end(response []byte) {
	calls, answers := r.calls, wire.Reader{Rest: response}
	for _, a := range r.asks {
		var term, index uint64
		if theirs := answers.Uvarint(); theirs != 0 { // their index plus 1
			if ours, ok := a.member.group.Confirm(a.to, a.term); ok {
				term, index = a.term, max(theirs-1, ours)
			}
		}
		a.member.group.Continue(calls[:a.calls], term, index)
		calls = calls[a.calls:]
	}
	clear(r.asks)
	clear(r.calls)
	r.asks, r.calls = r.asks[:0], r.calls[:0]
	spareRounds.Put(r)
}

// Join adds g, the local member of a shard's group, which has the given id.
func (t *Table) Join(shard uint16, id uint64, g Group) *Member {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.members == nil {
		t.members, t.wake = make(map[uint16]*Member), make(chan struct{}, 1)
	}
	m := &Member{table: t, shard: shard, id: id, group: g}
	t.members[shard] = m
	return m
}

// Leave removes m. All of its reads are handed back, together with the other reads in the same rounds.
func (m *Member) Leave() {
	t, ended := m.table, []*round{spareRounds.Get().(*round)}
	t.mu.Lock()
	m.left = true
	if t.members[m.shard] == m {
		delete(t.members, m.shard)
	}
	t.waiting = slices.DeleteFunc(t.waiting, func(o *Member) bool { return o == m })
	ended[0].take(m, 0, 0)
	for _, p := range t.peers {
		if p.round != nil && slices.ContainsFunc(p.round.asks, func(a ask) bool { return a.member == m }) {
			ended, p.round = append(ended, p.round), nil
		}
	}
	t.mu.Unlock()
	t.Wake()
	for _, r := range ended {
		r.end(nil)
	}
}

// Add queues a read for the next round. It returns false if m has left.
func (m *Member) Add(c *attune.Call) bool {
	t := m.table
	t.mu.Lock()
	defer t.mu.Unlock()
	if m.left {
		return false
	}
	m.calls = append(m.calls, c)
	if len(m.calls) == 1 {
		t.waiting = append(t.waiting, m)
		t.Wake()
	}
	return true
}

// Woken returns a channel that receives when Flush should be called. It may be used after the first Join.
func (t *Table) Woken() <-chan struct{} { return t.wake }

// Wake signals the channel that Woken returns.
func (t *Table) Wake() {
	sleep.Wake(t.wake)
}

// Flush ends the rounds that have timed out, and begins a round with each peer that waiting reads need and that has
// no round in progress. It returns the latest time at which it must be called again, or 0 if it need not be.
func (t *Table) Flush(now time.Duration) (next time.Duration) {
	again := func(at time.Duration) { next = min(cmp.Or(next, at), at) }
	var ended []*round
	var back *round
	t.mu.Lock()
	for _, p := range t.peers {
		if p.round != nil && now-p.sent >= Timeout {
			ended, p.round, p.slow = append(ended, p.round), nil, true
		}
	}
	t.peers = slices.DeleteFunc(t.peers, func(p *peer) bool { return now-p.sent > forgetAfter })
	t.waiting = slices.DeleteFunc(t.waiting, func(m *Member) bool {
		to, term := m.group.Confirmer()
		into := &back
		if to != 0 {
			switch p := t.peer(to); {
			case p.round != nil:
				return false
			case !p.slow && now < p.due():
				again(p.due())
				return false
			case !p.slow:
				into = &p.next
			case now-p.sent >= probeEvery:
				m.group.Send(to, wire.FrameQuestion, p.question(now, nil))
			}
		}
		if *into == nil {
			*into = spareRounds.Get().(*round)
		}
		(*into).take(m, to, term)
		return true
	})
	for _, p := range t.peers {
		if r := p.next; r != nil {
			if first := r.asks[0]; first.member.group.Send(first.to, wire.FrameQuestion, p.question(now, r.asks)) {
				p.round = r
			} else {
				ended = append(ended, r)
			}
		}
		p.next = nil
		if p.round != nil {
			again(p.sent + Timeout)
		}
	}
	t.mu.Unlock()
	if back != nil {
		back.end(nil)
	}
	for _, r := range ended {
		r.end(nil)
	}
	return next
}

// peer returns the controller that holds the given replica, and adds it to the table if needed.
func (t *Table) peer(replica uint64) *peer {
	id := cluster.ReplicaID(replica, 0)
	for _, p := range t.peers {
		if p.id == id {
			return p
		}
	}
	t.peers = append(t.peers, &peer{id: id, number: rand.Uint64()})
	return t.peers[len(t.peers)-1]
}

// question begins a round, and returns its frame.
func (p *peer) question(now time.Duration, asks []ask) []byte {
	p.number++
	p.sent = now
	b := binary.LittleEndian.AppendUint64(make([]byte, 0, 8+20*len(asks)), p.number)
	for _, a := range asks {
		b = binary.AppendUvarint(b, uint64(a.member.shard))
		b = binary.LittleEndian.AppendUint64(b, a.member.id)
		b = binary.LittleEndian.AppendUint64(b, a.to)
		b = binary.AppendUvarint(b, a.term)
	}
	return b
}

// Receive handles a frame that a member of m's group has sent. A malformed frame is dropped.
func (m *Member) Receive(now time.Duration, from uint64, kind byte, body []byte) {
	if len(body) < 8 {
		return
	}
	if kind == wire.FrameQuestion {
		m.group.Send(from, wire.FrameResponse, m.table.respond(body))
		return
	}
	t := m.table
	t.mu.Lock()
	var r *round
	if p := t.peer(from); p.number == binary.LittleEndian.Uint64(body) {
		r, p.round, p.slow = p.round, nil, p.round == nil && now-p.sent >= Timeout
		if r != nil {
			p.responded(now, len(r.calls))
		}
	}
	more := len(t.waiting) > 0
	t.mu.Unlock()
	if r != nil {
		r.end(body[8:])
	}
	if more {
		t.Wake()
	}
}

// respond returns the response to a question, up to its first malformed part.
func (t *Table) respond(question []byte) []byte {
	t.mu.Lock()
	defer t.mu.Unlock()
	b := append(make([]byte, 0, 8+len(question)/4), question[:8]...)
	for r := (wire.Reader{Rest: question[8:]}); ; {
		shard, from, to, term := r.Uvarint(), r.U64(), r.U64(), r.Uvarint()
		if r.Bad {
			return b
		}
		var answer uint64
		if m := t.members[uint16(shard)]; m != nil && m.id == to {
			if index, ok := m.group.Confirm(from, term); ok {
				answer = index + 1
			}
		}
		b = binary.AppendUvarint(b, answer)
	}
}
