package gossip

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/cluster"
	"github.com/attunekv/attune/consistency/gossip/roster"
	"github.com/attunekv/attune/consistency/gossip/wire"
	"github.com/attunekv/attune/internal/failure"
)

// A read that needs more than the level gives asks the other members for their version vectors, and
// waits until this replica covers them. As with Raft's read index, one round is in progress at a time,
// and all reads that began before it share it.

const (
	// vectorTimeout is how long a round waits for responses, and then for changes.
	vectorTimeout = 500 * time.Millisecond
	vectorRetry   = 20 * time.Millisecond
	// stopSilence is how long a stopped member may be out of reach. After that it may have started, taken writes and ended
	// again, so only its return helps.
	stopSilence = 2 * time.Second
)

var (
	errUnreachable = failure.TooFewReplicas
	errCatchingUp  = failure.CatchingUp
)

// Freshness provides the barriers of reads that need more than the level gives. They are used like [Engine.Barrier].
type Freshness struct {
	e *Engine
	// silent has the time of the first request that each stopped member has left unanswered, since its last answer. Only
	// run uses it.
	silent map[roster.Stop]time.Time

	mu      sync.Mutex // guards the rest
	next    []freshRead
	running bool
}

type freshRead struct {
	*attune.Call
	quorum func(turnout) int // how many members must respond
	// withStopped is set if all stopped members must answer, too.
	withStopped bool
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
	// missing names the peers and the unseen members that have not responded.
	missing []string
	stopped stoppedAnswers // empty if no read of the round needs them
}

// check returns an error if too few members have responded for r. final is set if another round would not help.
func (t turnout) check(r freshRead) (final bool, err error) {
	switch quorum := r.quorum(t); {
	case t.responded < quorum:
		return t.alive < quorum, unreachable(t.missing)
	case r.withStopped && len(t.stopped.silent) > 0:
		return t.stopped.lost, unreachable(t.stopped.silent)
	}
	return false, nil
}

// unreachable returns the error of a read that lacks some members. It names only one, as clients have small buffers for
// errors.
func unreachable(names []string) error {
	if len(names) == 0 {
		return errUnreachable
	}
	return fmt.Errorf("%w: %.64q is missing", errUnreachable, slices.Min(names))
}

// NewFreshness returns the barriers of e.
func NewFreshness(e *Engine) *Freshness {
	return &Freshness{e: e, silent: make(map[roster.Stop]time.Time)}
}

// Latest waits for all changes that any member had at the time of the call.
func (f *Freshness) Latest(c *attune.Call) bool {
	return f.await(freshRead{Call: c, withStopped: true, quorum: func(t turnout) int { return t.members + t.unseen }})
}

// Recent waits for the changes of the members that respond. Together with this one, they must form a quorum.
func (f *Freshness) Recent(c *attune.Call) bool {
	return f.await(freshRead{Call: c, quorum: func(t turnout) int { return (t.members+t.unseen)/2 + 1 }})
}

// Sync waits for all changes that any running member had at the time of the call.
func (f *Freshness) Sync(c *attune.Call) bool {
	return f.await(freshRead{Call: c, quorum: func(t turnout) int { return t.alive - t.strangers }})
}

// CatchUp waits for the changes that the replica on the controller named before had at the time of the call. If that
// controller has closed its replica, any member may have taken the changes over.
func (f *Freshness) CatchUp(c *attune.Call, before string) bool {
	return f.await(freshRead{Call: c, quorum: func(t turnout) int {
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
		t, err := f.round(slices.ContainsFunc(reads, func(r freshRead) bool { return r.withStopped }))
		reads = slices.DeleteFunc(reads, func(r freshRead) bool {
			final, tooFew := t.check(r)
			r.Err = cmp.Or(tooFew, err)
			late := !r.Deadline.IsZero() && time.Now().After(r.Deadline)
			over := r.Err == nil || final || f.e.ctx.Err() != nil || late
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
func (f *Freshness) round(withStopped bool) (t turnout, err error) {
	ctx, cancel := context.WithTimeout(f.e.ctx, vectorTimeout)
	defer cancel()
	v := f.e.Roster() // one snapshot, or a member that returns could be neither a peer nor stopped
	var stopped stoppedAnswers
	var asking sync.WaitGroup
	if withStopped && len(v.Stopped) > 0 {
		asking.Go(func() { stopped = f.askStopped(ctx, v.RecentStops(f.e.clock.Mono())) })
	}
	t, deps := f.askPeers(ctx, v)
	asking.Wait()
	t.stopped = stopped
	if !f.e.owners.AwaitUpdates(append(deps, stopped.deps...), vectorTimeout) {
		err = errCatchingUp
	}
	return t, err
}

// askPeers returns the turnout of the peers, and their version vectors.
func (f *Freshness) askPeers(ctx context.Context, v *roster.View) (t turnout, deps []wire.Dependency) {
	type response struct {
		name     string
		vector   []wire.Dependency
		err      error
		stranger bool
	}
	heard := make(map[uint64]bool)
	for _, p := range f.e.core.Status().Peers {
		heard[p.ID] = p.Heard >= 0
	}
	t = turnout{members: len(v.Peers) + 1, alive: 1, responded: 1, unseen: v.Unmet, peers: make(map[string]bool)}
	asked, responses := 0, make(chan response)
	for _, p := range v.Peers {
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
			vector, err := f.askVector(ctx, p.ID)
			responses <- response{p.Name, vector, err, !heard[p.ID] && errors.Is(err, cluster.ErrNotSent)}
		}()
	}
	for range asked {
		if got := <-responses; got.err == nil {
			t.responded++
			t.peers[got.name] = true
			deps = append(deps, got.vector...)
		} else if got.stranger {
			t.strangers++
		}
	}
	for _, p := range v.Peers {
		if !t.peers[p.Name] {
			t.missing = append(t.missing, p.Name)
		}
	}
	if v.Unmet > 0 {
		t.missing = append(t.missing, v.Unseen...)
	}
	return t, deps
}

// askVector returns the version vector of a member.
func (f *Freshness) askVector(ctx context.Context, id uint64) ([]wire.Dependency, error) {
	b, err := f.e.cluster.Call(ctx, id, wire.CallVector, nil)
	if err != nil {
		return nil, err
	}
	r := wire.NewReader(b)
	needs := r.Needs()
	if r.Bad {
		return nil, errors.New("damaged version vector")
	}
	return needs.Deps, nil
}

// stoppedAnswers is what a round learns from the stopped members.
type stoppedAnswers struct {
	deps   []wire.Dependency // the version vectors of those that run
	silent []string          // the names of those that may run out of reach
	lost   bool              // another round cannot succeed either
}

// askStopped asks the members that have stopped with their data. They have handed their writes over, but may have
// started again beyond a partition.
func (f *Freshness) askStopped(ctx context.Context, stops []roster.Stop) (all stoppedAnswers) {
	maps.DeleteFunc(f.silent, func(s roster.Stop, _ time.Time) bool { return !slices.Contains(stops, s) })
	began := time.Now()
	for _, s := range stops {
		if since, silent := f.silent[s]; silent && began.Sub(since) >= stopSilence {
			return stoppedAnswers{silent: []string{s.Name}, lost: true}
		}
	}
	vectors, errs := make([][]wire.Dependency, len(stops)), make([]error, len(stops))
	var asking sync.WaitGroup
	for i, s := range stops {
		asking.Go(func() { vectors[i], errs[i] = f.askVectorIfRunning(ctx, s.ID) })
	}
	asking.Wait()
	for i, s := range stops {
		if errs[i] == nil {
			delete(f.silent, s)
			all.deps = append(all.deps, vectors[i]...)
		} else {
			f.silent[s] = cmp.Or(f.silent[s], began)
			all.silent = append(all.silent, s.Name)
		}
	}
	return all
}

// askVectorIfRunning is like askVector, but returns an empty vector if the replica evidently does not run.
func (f *Freshness) askVectorIfRunning(ctx context.Context, id uint64) ([]wire.Dependency, error) {
	if f.e.cluster.Refuses(ctx, id) {
		return nil, nil
	}
	vector, err := f.askVector(ctx, id)
	if errors.Is(err, cluster.ErrNoHandler) { // its controller is still stopping, or is starting
		return nil, nil
	}
	return vector, err
}
