package gossip

import (
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	"github.com/attunekv/attune"
)

// A read that needs more than the level gives asks the other members for their version vectors, and
// waits until this replica covers them. As with Raft's read index, one round is in progress at a time,
// and all reads that began before it share it.

const (
	// callVector asks a member for the changes that it has, as needs.
	callVector = callOwners + 8
	// vectorTimeout is how long a round waits for responses, and then for changes.
	vectorTimeout = 500 * time.Millisecond
	vectorRetry   = 20 * time.Millisecond
)

var (
	errUnreachable = errors.New("no quorum: too few replicas respond for a read that is as new as required")
	errCatchingUp  = errors.New("not ready: this replica is catching up with the others")
)

// Freshness has the barriers of such reads. They are used like [Engine.Barrier].
type Freshness struct {
	e *Engine

	mu      sync.Mutex // guards the rest
	next    []freshRead
	running bool
}

type freshRead struct {
	*attune.Call
	quorum func(members, alive int) int // how many must respond
}

// NewFreshness has e answer the rounds of its peers, and returns its own.
func NewFreshness(e *Engine) *Freshness {
	if !e.alone() {
		e.cluster.HandleCall(callVector, func(context.Context, uint64, []byte) ([]byte, error) { return e.core.encodedVector(), nil })
	}
	return &Freshness{e: e}
}

func (k *core) encodedVector() []byte {
	k.mu.Lock()
	defer k.mu.Unlock()
	var n needs
	for origin, p := range k.vv {
		n.deps = append(n.deps, dependency{origin, p.seq})
	}
	return n.append(nil)
}

// Latest waits for the changes that any member had at the call.
func (f *Freshness) Latest(c *attune.Call) bool {
	return f.await(freshRead{c, func(members, _ int) int { return members }})
}

// Recent waits for the changes of the responding members: a quorum, with this one.
func (f *Freshness) Recent(c *attune.Call) bool {
	return f.await(freshRead{c, func(members, _ int) int { return members/2 + 1 }})
}

// CatchUp waits for the changes that any live member had at the call: for a client that used a peer before.
func (f *Freshness) CatchUp(c *attune.Call) bool {
	return f.await(freshRead{c, func(_, alive int) int { return alive }})
}

// Monotonic waits for nothing: a replica never goes back, and has the writes of its connections.
func (f *Freshness) Monotonic(c *attune.Call) bool { return f.e.Barrier(c) }

func (f *Freshness) await(r freshRead) bool {
	if f.e.alone() {
		return f.e.Barrier(r.Call)
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.next = append(f.next, r); !f.running {
		f.running = true
		go f.run() // a read may begin during Close, which ends it at once
	}
	return false
}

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
		members, alive, responded, err := f.round()
		reads = slices.DeleteFunc(reads, func(r freshRead) bool {
			quorum := r.quorum(members, alive)
			if r.Err = err; responded < quorum {
				r.Err = errUnreachable
			}
			over := r.Err == nil || alive < quorum || f.e.ctx.Err() != nil || !r.Deadline.IsZero() && time.Now().After(r.Deadline)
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

// round returns member counts, including this one, and nil if it covers all vectors received.
func (f *Freshness) round() (members, alive, responded int, err error) {
	k := f.e.core
	var peers []uint64
	k.mu.Lock()
	members = len(k.peers) + 1
	for id, p := range k.peers {
		if p.alive {
			peers = append(peers, id)
		}
	}
	k.mu.Unlock()
	ctx, cancel := context.WithTimeout(f.e.ctx, vectorTimeout)
	defer cancel()
	vectors := make(chan []byte)
	for _, id := range peers {
		go func() {
			b, _ := f.e.cluster.Call(ctx, id, callVector, nil) // empty after an error, which is no vector
			vectors <- b
		}()
	}
	w := new(wait)
	for range peers {
		r := reader{b: <-vectors}
		if n := r.needs(); !r.bad {
			responded++
			w.deps = append(w.deps, n.deps...)
		}
	}
	if !f.e.owners.await(w, vectorTimeout) {
		err = errCatchingUp
	}
	return members, len(peers) + 1, responded + 1, err
}
