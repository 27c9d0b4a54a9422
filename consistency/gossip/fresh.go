package gossip

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/cluster"
	"github.com/attunekv/attune/consistency/gossip/hlc"
	"github.com/attunekv/attune/consistency/gossip/roster"
	"github.com/attunekv/attune/consistency/gossip/wire"
	"github.com/attunekv/attune/internal/report/failure"
)

// A read that needs more than the level gives asks the other members for their version vectors, and
// waits until this replica covers them. As with Raft's read index, one round is in progress at a time,
// and all reads that began before it share it.

const (
	// vectorTimeout is how long a round waits for responses, and then for changes.
	vectorTimeout = 500 * time.Millisecond
	vectorRetry   = 20 * time.Millisecond
)

var (
	errUnreachable = failure.TooFewReplicas
	errCatchingUp  = failure.CatchingUp
)

// Freshness provides the barriers of reads that need more than the level gives. They are used like [Engine.Barrier].
type Freshness struct {
	e *Engine

	mu      sync.Mutex // guards the rest
	next    []freshRead
	running bool
}

type freshRead struct {
	*attune.Call
	quorum func(turnout) int // how many members must respond
}

// turnout counts the members of a round, including this one.
type turnout struct {
	members, alive, responded int
	// unseen counts further members, which this one has not met since its start. They may accept writes beyond a partition.
	unseen int
	// strangers counts the live members that rejected the request and have never sent a digest. While a shard moves,
	// its members include replicas that are not open yet, or were closed before this one opened.
	strangers int
	peers     map[string]bool // by name, whether each peer has responded
}

// NewFreshness returns the barriers of e.
func NewFreshness(e *Engine) *Freshness { return &Freshness{e: e} }

// Latest waits for all changes that any member had at the time of the call.
func (f *Freshness) Latest(c *attune.Call) bool {
	return f.await(freshRead{c, func(t turnout) int { return t.members + t.unseen }})
}

// MayLack reports whether a write with the given cas token may exist although [Freshness.Latest] has not brought it here. That barrier
// does not ask a member that has stopped, which may have started again out of reach. present is the token of the item here, or 0.
func (f *Freshness) MayLack(token, present uint64) bool {
	stopped := f.e.Roster().Stopped
	if len(stopped) == 0 || hlc.Rounded(present) == token {
		return false
	}
	first := slices.MinFunc(stopped, func(a, b roster.Stop) int { return cmp.Compare(a.Since, b.Since) })
	return f.e.core.LacksSince(attune.Version(token), first.Since)
}

// Recent waits for the changes of the members that respond. Together with this one, they must form a quorum.
func (f *Freshness) Recent(c *attune.Call) bool {
	return f.await(freshRead{c, func(t turnout) int { return (t.members+t.unseen)/2 + 1 }})
}

// Sync waits for all changes that any running member had at the time of the call.
func (f *Freshness) Sync(c *attune.Call) bool {
	return f.await(freshRead{c, func(t turnout) int { return t.alive - t.strangers }})
}

// CatchUp waits for the changes that the replica on the controller named before had at the time of the call. If that
// controller has closed its replica, any member may have taken the changes over.
func (f *Freshness) CatchUp(c *attune.Call, before string) bool {
	return f.await(freshRead{c, func(t turnout) int {
		switch responded, member := t.peers[before]; {
		case responded:
			return 0
		case member:
			return t.members
		}
		return t.members - t.strangers
	}})
}

// Monotonic does not wait: a replica never reverts to an older state, and has the writes of its own connections.
func (f *Freshness) Monotonic(c *attune.Call) bool { return f.e.Barrier(c) }

func (f *Freshness) await(r freshRead) bool {
	if f.e.alone() {
		return f.e.Barrier(r.Call)
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	f.next = append(f.next, r)
	if !f.running {
		f.running = true
		go f.run() // a read may begin during Close, which ends it at once
	}
	return false
}

// run executes rounds until no read is waiting.
func (f *Freshness) run() {
	var reads []freshRead
	for {
		f.mu.Lock()
		reads, f.next = append(reads, f.next...), nil
		f.running = len(reads) > 0
		f.mu.Unlock()
		if len(reads) == 0 {
			return
		}
		t, err := f.round()
		reads = slices.DeleteFunc(reads, func(r freshRead) bool {
			quorum := r.quorum(t)
			r.Err = err
			if t.responded < quorum {
				r.Err = errUnreachable
			}
			late := !r.Deadline.IsZero() && time.Now().After(r.Deadline)
			over := r.Err == nil || t.alive < quorum || f.e.ctx.Err() != nil || late
			if over {
				r.Done()
			}
			return over
		})
		if len(reads) > 0 {
			time.Sleep(vectorRetry)
		}
	}
}

// round asks the peers for their version vectors, and waits until this replica covers the vectors that it receives.
// err is nil if the replica does so in time.
func (f *Freshness) round() (t turnout, err error) {
	ctx, cancel := context.WithTimeout(f.e.ctx, vectorTimeout)
	defer cancel()
	type response struct {
		name     string
		vector   []byte // empty after an error
		stranger bool
	}
	unseen := f.e.Roster().Unmet
	others, responses := f.e.core.Status().Peers, make(chan response)
	t = turnout{members: len(others) + 1, alive: 1, responded: 1, unseen: unseen, peers: make(map[string]bool)}
	asked := 0
	for _, p := range others {
		t.peers[p.Name] = false
		if !p.Alive {
			continue
		}
		t.alive++
		if !f.e.cluster.Responds(p.ID) {
			continue // it would delay the round for all reads
		}
		asked++
		go func() {
			b, err := f.e.cluster.Call(ctx, p.ID, wire.CallVector, nil)
			responses <- response{p.Name, b, p.Heard < 0 && errors.Is(err, cluster.ErrNotSent)}
		}()
	}
	var deps []wire.Dependency
	for range asked {
		got := <-responses
		r := wire.NewReader(got.vector)
		if n := r.Needs(); !r.Bad {
			t.responded++
			t.peers[got.name] = true
			deps = append(deps, n.Deps...)
		} else if got.stranger {
			t.strangers++
		}
	}
	if !f.e.owners.AwaitUpdates(deps, vectorTimeout) {
		err = errCatchingUp
	}
	return t, err
}
