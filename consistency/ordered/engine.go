package ordered

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"runtime"
	"sync"
	"sync/atomic"
	"time"

	"go.uber.org/zap"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/cluster"
	"github.com/attunekv/attune/consistency/disk"
	"github.com/attunekv/attune/consistency/ordered/raftlog"
	"github.com/attunekv/attune/consistency/repair"
	"github.com/attunekv/attune/replica"
)

const (
	// inboxBytes limits the frames from peers that are queued for the core. Above it, backpressure
	// blocks their connections.
	inboxBytes = 64 << 20
	// leaveTimeout is how long Close waits for peers to take over. removalTimeout applies if this
	// member never returns: unless it is removed, it counts as a missing voter for ever.
	leaveTimeout   = 2 * time.Second
	removalTimeout = 30 * time.Second
)

// Options configure an Engine.
type Options struct {
	// Sequential answers reads from the local replica, in one order of all writes;
	// else they are linearizable.
	Sequential bool
	// Name is this controller's, unique in its cluster.
	Name string
	// Expect is the number of controllers required to bootstrap a cluster. Clients are not served
	// until that many are members.
	Expect int
	// MaxItem limits the result of an append, in bytes; 0 is no limit.
	MaxItem int
	// RepairRate limits the backfill, and the state transfer of a Shard.
	RepairRate *repair.Limiter
	// DataDir and Sync are where and how the Raft log is kept. Without DataDir a
	// controller that restarts is a new member.
	DataDir string
	Sync    disk.Sync
	// Full returns an error if the disks are full. It may be nil.
	Full func() error
	// OpenCluster opens the Port for a member with this Raft id.
	OpenCluster func(id uint64) (*cluster.Port, error)
	// Shard is set if the cluster has several shards, for each of them.
	Shard *cluster.Replica
	// Shares divides the bytes of log that are kept in memory for followers, 64 MiB; 0 is 1.
	Shares int
	// OpenReplica opens the shard's local replica over a backend, with the given generation and seed,
	// which are the same on all members.
	OpenReplica func(replica.Options) (*replica.Replica, error)
	// Trace begins to trace a forwarded request as part of the sender's span, or returns nil. If
	// Trace is nil, forwarded requests are not traced.
	Trace func(attune.SpanContext, []attune.Op) *attune.Trace
	Log   *zap.Logger
}

// Engine serves one replica, as a member of one Raft group. Its methods may be called concurrently.
type Engine struct {
	o          Options
	log        *zap.Logger
	start      time.Time
	ctx        context.Context // ends with Close
	cancel     context.CancelCauseFunc
	replica    *replica.Replica
	cluster    *cluster.Port
	store      *raftlog.Log
	core       *core
	ident      disk.Identity
	fetcher    *repair.Fetcher
	backfiller *repair.Backfiller

	ready  chan struct{} // closed by the loop when the level is first served
	status atomic.Pointer[Status]
	fatal  chan error
	// forGood makes Close remove this member from the group, as it does without a data-dir.
	forGood atomic.Bool
	gone    bool // peers have confirmed the removal; set by Close
	loops   sync.WaitGroup
	tasks   sync.WaitGroup // goroutines that post

	mu      sync.Mutex // guards the rest
	in      inbox
	bytes   int        // of in.frames
	room    *sync.Cond // of inboxBytes
	awake   bool       // the loop was woken, and has not read the inbox yet
	stopped bool       // the loop accepts no more input
	wake    chan struct{}
	stop    chan struct{}
	closing sync.Once
}

// inbox is the core's input since its last turn.
type inbox struct {
	tasks  []func()
	frames []inFrame
	calls  []localCall
}

// localCall is a Call made on this controller.
type localCall struct {
	call     *attune.Call
	kind     requestKind
	lost     lost
	deadline time.Duration
}

// Write has the leader decide c.Ops in order, commit them with a quorum, and apply them. It always
// completes asynchronously. c.Session then includes the writes.
func (e *Engine) Write(c *attune.Call) bool {
	return e.submit(localCall{call: c, kind: kindWrite})
}

// Barrier completes when this replica may serve reads begun before the call. At linearizable it
// must have applied all entries committed by then (a read index, confirmed by a quorum). At
// sequential it must have applied those that c.Session has seen, which it usually has. A session's
// first barrier at sequential also waits briefly for a read index, so that a client that switches
// controllers does not read older data.
func (e *Engine) Barrier(c *attune.Call) bool { return e.barrier(c, e.o.Sequential) }

// Latest is the linearizable Barrier, whatever the engine's level.
func (e *Engine) Latest(c *attune.Call) bool { return e.barrier(c, false) }

// Recent is Latest, which needs no more than a majority.
func (e *Engine) Recent(c *attune.Call) bool { return e.barrier(c, false) }

// Monotonic is the sequential Barrier, whatever the engine's level.
func (e *Engine) Monotonic(c *attune.Call) bool { return e.barrier(c, true) }

func (e *Engine) barrier(c *attune.Call, sequential bool) bool {
	kind := kindBarrier
	if sequential && e.core.isServing.Load() {
		kind = kindAnchor
		if c.Session.Anchored {
			if applied := e.core.applied.Load(); applied >= c.Session.Seen {
				c.Session.Seen, c.Err = applied, nil
				return true
			}
			kind = kindSeen
		}
	}
	return e.submit(localCall{call: c, kind: kind})
}

// submit hands a call to the core.
func (e *Engine) submit(in localCall) bool {
	if !in.call.Deadline.IsZero() {
		in.deadline = max(in.call.Deadline.Sub(e.start), 1)
	}
	e.mu.Lock()
	if e.stopped {
		e.mu.Unlock()
		for i := range in.call.Ops {
			in.call.Res[i] = attune.Result{Status: attune.Failed, Err: errClosed}
		}
		in.call.Err = errClosed
		return true
	}
	e.in.calls = append(e.in.calls, in)
	e.wakeLocked()
	return false
}

// wakeLocked wakes the loop, and releases the lock.
func (e *Engine) wakeLocked() {
	tell := !e.awake
	e.awake = true
	e.mu.Unlock()
	if tell {
		e.wakeLoop()
	}
}

func (e *Engine) wakeLoop() {
	select {
	case e.wake <- struct{}{}:
	default: // a wakeup is already pending
	}
}

// post runs fn on the core's goroutine, unless the engine has stopped.
func (e *Engine) post(fn func()) {
	e.mu.Lock()
	if e.stopped {
		e.mu.Unlock()
		return
	}
	e.in.tasks = append(e.in.tasks, fn)
	e.wakeLocked()
}

// Tune changes Options.MaxItem.
func (e *Engine) Tune(maxItem int) { e.post(func() { e.core.maxItem = maxItem }) }

// frame queues a frame from a peer.
func (e *Engine) frame(from uint64, kind byte, body []byte) {
	e.mu.Lock()
	for e.bytes > inboxBytes && !e.stopped {
		e.room.Wait()
	}
	if e.stopped {
		e.mu.Unlock()
		return
	}
	e.bytes += len(body)
	e.in.frames = append(e.in.frames, inFrame{from: from, kind: kind, body: body})
	e.wakeLocked()
}

// run is the core's goroutine.
func (e *Engine) run() {
	defer e.loops.Done()
	timer, alarm := time.AfterFunc(tickEvery, e.wakeLoop), time.Duration(0)
	defer timer.Stop()
	var in inbox
	for {
		<-e.wake
		select {
		case <-e.stop:
			e.drainCore()
			return
		default:
		}
		// Yield so that runnable goroutines can add requests to this turn.
		runtime.Gosched()
		e.mu.Lock()
		in, e.in = e.in, in
		e.bytes, e.awake = 0, false
		e.room.Broadcast()
		e.mu.Unlock()
		e.core.turn(time.Since(e.start), &in)
		clear(in.tasks)
		clear(in.frames)
		clear(in.calls)
		in.tasks, in.frames, in.calls = in.tasks[:0], in.frames[:0], in.calls[:0]
		e.publishState()
		// A timer that fires early costs one idle turn; resetting it would cost time in every turn.
		if now, wait := e.core.now, e.core.wait(); alarm <= now || now+wait < alarm {
			alarm = now + wait
			timer.Reset(wait)
		}
	}
}

// wait returns how long the core may sleep without input.
func (c *core) wait() time.Duration {
	next := c.nextTick
	if len(c.timed) > 0 {
		next = min(next, c.nextExpiry)
	}
	if c.campaignAt != 0 {
		next = min(next, c.campaignAt)
	}
	if c.reads.id != 0 {
		next = min(next, c.reads.issued+readRetry)
	}
	for _, w := range c.commits {
		next = min(next, w.at+commitDelay)
	}
	if c.receiver.Late() {
		next = min(next, c.now+lateEvery)
	}
	return max(next-c.now, time.Millisecond)
}

// drainCore fails the remaining requests when the engine stops.
func (e *Engine) drainCore() {
	e.mu.Lock()
	e.stopped = true
	in := e.in
	e.in = inbox{}
	e.room.Broadcast()
	e.mu.Unlock()
	c := e.core
	c.closing = true
	for _, call := range in.calls {
		c.accept(call)
	}
	c.failAll(errClosed)
}

// failAll fails all local requests with err.
func (c *core) failAll(err error) {
	for _, r := range c.writes {
		c.fail(r, err)
	}
	for _, p := range c.lead.inflight {
		for _, r := range p.waiters {
			c.fail(r, err)
		}
	}
	c.sender.DeleteFunc(func(r *request) bool {
		c.fail(r, err)
		return true
	})
	for _, r := range c.timed {
		c.fail(r, err)
	}
	c.reads.each(func(r *request) { c.fail(r, err) })
}

func (r *reads) each(fn func(*request)) {
	for _, list := range [][]*request{r.next, r.seen, r.asked} {
		for _, q := range list {
			fn(q)
		}
	}
	for _, a := range r.applied {
		for _, q := range a.reqs {
			fn(q)
		}
	}
}

// publishState publishes changes of the core's state.
func (e *Engine) publishState() {
	c := e.core
	if c.ticked || e.status.Load() == nil {
		st := c.describe()
		e.status.Store(st)
		healthy := e.Health() == nil
		e.cluster.SetReady(healthy)
		if healthy {
			select {
			case <-e.ready:
			default:
				close(e.ready)
			}
		}
	}
	if c.outdated && c.ticked {
		e.mustStop(e.store.Outdated())
	}
	if c.memb.removed && !c.memb.leaving && c.now-c.memb.removedAt > lostAfter {
		e.mustStop(errors.New("this controller was removed from its cluster; to enter it again, restart it, with an empty data-dir if it has one"))
	}
}

// mustStop sends err to Fatal. The first error is kept.
func (e *Engine) mustStop(err error) {
	select {
	case e.fatal <- err:
	default:
	}
}

// Fatal receives an error when this controller must stop.
func (e *Engine) Fatal() <-chan error { return e.fatal }

// Now is the log clock, by which items expire: that of the newest entry this
// replica has applied, in unix milliseconds.
func (e *Engine) Now() int64 { return e.core.clock.Load() }

// Ready is closed when the level is first served.
func (e *Engine) Ready() <-chan struct{} { return e.ready }

// Health returns why the level is not served now, or nil. It is at most a tick old.
func (e *Engine) Health() error {
	st := e.status.Load()
	switch {
	case st == nil:
		return errors.New("starting")
	case !st.Formed:
		return fmt.Errorf("waiting for members: %d of %d", st.Voters, e.o.Expect)
	case !st.Serving:
		return errors.New("fetching a copy of the data from the other controllers")
	case st.Role == "learner" && st.Voters < maxVoters:
		return errors.New("waiting to become a voter")
	case st.Leader == "":
		return errNoQuorum
	}
	return e.replica.Queue().Stuck()
}

// ForceNewCluster makes this controller the only member of a new cluster with the data it has, for
// an operator who knows that the quorum is lost for good. Writes that only the lost members had are
// lost. These belong to another cluster from now on, and can join as new members without their data.
func (e *Engine) ForceNewCluster() error {
	return e.do(e.ctx, func(*core) error { return e.force() })
}

// force is ForceNewCluster on the core's goroutine. The new cluster id is written first: under the
// old one, lost members that return would follow a leader that has removed them.
func (e *Engine) force() error {
	if err := e.core.mayForce(); err != nil {
		return err
	}
	var id [16]byte
	rand.Read(id[:]) // it never fails
	if err := e.rename(id); err != nil {
		return err
	}
	if err := e.stopIfFailed(e.core.force()); err != nil {
		return err
	}
	e.log.Warn("FORCED a new cluster: writes that only lost members had are gone, and the old members are refused from now on",
		zap.String("cluster", fmt.Sprintf("%x", id[:4])), zap.Uint64("applied", e.core.st.applied))
	return nil
}

// Force is ForceNewCluster under the same cluster id. The caller keeps the lost members out.
func (e *Engine) Force() error {
	return e.do(e.ctx, func(c *core) error {
		if err := c.mayForce(); err != nil {
			return err
		}
		return e.stopIfFailed(c.force())
	})
}

// Rename gives the cluster of this controller another id. Peers with the old one are rejected.
func (e *Engine) Rename(cluster [16]byte) error {
	return e.do(e.ctx, func(*core) error { return e.rename(cluster) })
}

func (e *Engine) rename(cluster [16]byte) error {
	ident := e.ident
	ident.Cluster = cluster
	if err := e.store.Rename(ident); err != nil {
		return e.stopIfFailed(err)
	}
	e.ident.Cluster = cluster
	e.cluster.Cluster().ChangeCluster(cluster)
	return nil
}

// stopIfFailed stops the controller if a step of ForceNewCluster has failed.
func (e *Engine) stopIfFailed(err error) error {
	if err != nil {
		err = fmt.Errorf("the new cluster could not be saved to disk: restart this controller, and force it again: %w", err)
		e.mustStop(err)
	}
	return err
}

// FlushPending reports whether the log has a flush_all that is not due yet.
func (e *Engine) FlushPending() bool {
	return e.do(e.ctx, func(c *core) error {
		if c.flushTime() != 0 {
			return errBusy
		}
		return nil
	}) != nil
}

// Close transfers leadership, removes a member without a data-dir from the group, stops what Open
// started and waits for it. Pending requests fail.
func (e *Engine) Close() error {
	e.closing.Do(func() {
		if !e.cluster.Obsolete() {
			e.leave()
		}
		e.end()
	})
	return e.ended()
}

func (e *Engine) end() {
	e.cancel(errClosed)
	e.replica.Queue().GiveUp()
	close(e.stop)
	e.wakeLoop()
}

func (e *Engine) ended() error {
	e.loops.Wait()
	e.tasks.Wait()
	e.replica.Queue().Close()
	end := e.store.Close
	if e.gone {
		end = e.store.Forget
	}
	return errors.Join(e.cluster.Close(), end())
}

// leave waits for peers to take over, at most leaveTimeout or removalTimeout.
func (e *Engine) leave() {
	timeout, forget := leaveTimeout, e.o.DataDir == ""
	if e.forGood.Load() {
		timeout, forget = removalTimeout, true
	}
	e.post(func() { e.core.memb.leaving, e.core.memb.forget = true, forget })
	left := make(chan bool, 1)
	for end := time.Now().Add(timeout); ; time.Sleep(10 * time.Millisecond) {
		e.post(func() {
			e.gone = e.forGood.Load() && e.core.memb.removed
			left <- e.core.left()
		})
		if <-left || !e.forGood.Load() && len(e.peers()) == 0 {
			break
		}
		if time.Now().After(end) {
			if forget {
				e.log.Warn("stopping before the cluster has removed this controller: while it is a member (attune show), it counts as missing", zap.Duration("waited", timeout))
			}
			break
		}
	}
	ctx, cancel := context.WithTimeout(context.Background(), time.Second)
	defer cancel()
	_ = e.cluster.Leave(ctx) // harmless if peers find out later
}
