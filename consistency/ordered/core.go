package ordered

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"sync/atomic"
	"time"

	"go.etcd.io/raft/v3"
	pb "go.etcd.io/raft/v3/raftpb"
	"go.uber.org/zap"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/cluster"
	"github.com/attunekv/attune/consistency/codec"
	"github.com/attunekv/attune/consistency/forward"
	"github.com/attunekv/attune/consistency/ordered/raftlog"
	"github.com/attunekv/attune/replica"
)

const (
	tickEvery     = 100 * time.Millisecond
	electionTicks = 10
	// readRetry is the delay before an unanswered read index request is resent.
	readRetry = tickEvery / 2
	// expireEvery is the interval at which deadlines are checked.
	expireEvery = 20 * time.Millisecond
	// anchorTimeout is how long the first read of a connection waits for a read
	// index at the sequential level.
	anchorTimeout = 200 * time.Millisecond
	// maxWaiting limits the requests that are queued or in progress on a controller.
	maxWaiting = 100_000
	// maxInflight limits the proposals in flight. Writes that arrive meanwhile are batched into the
	// next one.
	maxInflight = 2
	// defaultLogBudget is the bytes of log that are kept in memory for followers.
	defaultLogBudget = 64 << 20
)

// env is the core's interface to the network, clock and storage. Slow operations run on other
// goroutines and deliver their results by post. Simulations implement it with fakes.
type env interface {
	// send queues a frame for a peer. False means that it will certainly not be sent.
	send(to uint64, class cluster.Class, kind byte, body []byte) bool
	// congested reports whether appends wait for the connection to a peer.
	congested(to uint64) bool
	// reconnect makes the next frames to a peer use new connections.
	reconnect(to uint64)
	// announced returns a peer's name according to gossip, "" if it is unknown.
	announced(id uint64) string
	// nonce is a random number.
	nonce() uint64
	// wall is the wall clock, unix milliseconds.
	wall() int64
	// fetchIndex fetches the index of the snapshot that a peer announced in m, and then calls
	// core.indexFetched.
	fetchIndex(m *pb.Message)
	// hydrate fetches the values from peers after the snapshot with that index was installed, and
	// calls core.valuesReceived when all have arrived.
	hydrate(index uint64)
	// fetchBytes fetches values from the backend or a peer, and then calls core.bytesFetched.
	fetchBytes(r *request, wanted []wanted)
	// awaitRoom waits, during startup, until a durable backend has stored most applied changes.
	awaitRoom()
	// behind reports backpressure: the write-behind queue is so long that writes must wait.
	behind() bool
	// overloaded reports whether that queue is full, so that the leader's appends are dropped.
	overloaded() bool
	// saveState writes indexSnap and the values to disk, closes it, and then calls core.stateSaved.
	saveState(snap *pb.Snapshot, indexSnap *replica.IndexSnapshot)
}

// core is one member of a Raft group, and makes all of its decisions. It has no goroutine and no
// clock: its owner calls turn, always from the same goroutine, so a simulation can drive it.
type core struct {
	id        uint64
	name      string
	expect    int
	maxItem   int
	log       *zap.Logger
	replica   *replica.Replica
	store     *raftlog.Log
	raft      *raft.RawNode
	env       env
	ctx       context.Context
	now       time.Duration // of this turn, since some start; monotonic
	nextTick  time.Duration
	ticked    bool // in this turn
	aligned   bool // ticks are at multiples of tickEvery, so that the heartbeats of shards share writes
	nextSweep time.Duration
	closing   bool
	durable   bool         // the state is written to disk
	syncs     bool         // and the log with fsync
	full      func() error // returns an error if the disk is full; may be nil

	mayFlushPrefix func() error // nil: always

	logBudget int64 // bytes of log kept in memory for followers

	// May be read from any goroutine.
	applied    atomic.Uint64
	begun      atomic.Uint64 // at least st.applied; the replica has nothing of later entries
	clock      atomic.Int64  // st.time
	origin     atomic.Int64  // the log clock, according to pace, at monotonic time 0
	isServing  atomic.Bool
	unanchored atomic.Uint64
	counts     counts

	st   state
	conf *pb.ConfState
	pace logClock
	soft raft.SoftState
	// terms are the leaders of past terms, newestTerm that of the newest entry applied since
	// the start, and notedTerm the newest whose leader is in terms.
	terms                 terms
	newestTerm, notedTerm uint64
	since                 time.Duration // when the leader was last found missing
	// campaignAt is when to campaign because the leader disconnected; 0 means never.
	campaignAt time.Duration

	// Requests.
	pending    int        // not answered
	writes     []*request // to be decided or forwarded
	timed      []*request // those with a deadline
	nextExpiry time.Duration
	sender     forward.Sender[*request] // of requests to the leader
	receiver   forward.Receiver         // of requests from followers

	traces  int                                                 // requests that are traced and not answered
	traceOf func(attune.SpanContext, []attune.Op) *attune.Trace // nil: ops of peers are not traced

	ahead [lookahead]codec.Record // of the entry that is applied

	// Memory for the next message, which is used again unless Raft gets it.
	spare      *message
	spareEntry *entry

	reads reads
	lead  leadership
	memb  membership
	snaps snapshots

	paths     []path        // to peers
	ballots   []*pb.Message // requests for votes in the current campaign
	raftInbox []*pb.Message // Raft messages received in this turn
	acked     sentIndex     // the last acknowledgement
	// outdated means that the log lacks entries that this member has acknowledged.
	outdated bool
	commits  []commit // deferred commit announcements, one per follower
	sweeping bool     // since a flush, every sweep has found items to remove

	// out holds the outgoing frames of this turn, per peer and connection. They are in order of
	// creation, so that simulations are deterministic.
	out []outFrame
	// Up to separateUntil no frame shares the connection of the appends.
	separateUntil time.Duration
}

// outFrame collects the messages for one connection to a peer.
type outFrame struct {
	to    uint64
	class cluster.Class
	kind  byte
	body  []byte
}

// counts are counters for metrics.
type counts struct {
	completed, proposals, records, forwards, rounds, refused, terms atomic.Uint64
}

// start creates the Raft node from store and st.
func (c *core) start() error {
	var err error
	c.sender = forward.NewSender[*request](c.env.nonce())
	// A response to a previous process of this member must not match a request of this one.
	c.reads.counter = c.env.nonce()
	c.spare, c.spareEntry = new(message), new(entry)
	c.lead.init()
	c.memb.init()
	if c.st.members == nil {
		c.st.members = make(map[uint64]string)
	}
	c.store.OnSnapshot(c.snapshot)
	if c.raft, err = c.newRaft(); err != nil {
		return err
	}
	_, c.conf, err = c.store.InitialState()
	if err != nil {
		return err
	}
	c.pace.observe(c.st.time, c.mono())
	c.publish()
	return nil
}

func (c *core) newRaft() (*raft.RawNode, error) {
	return raft.NewRawNode(&raft.Config{
		ID:                        c.id,
		ElectionTick:              electionTicks,
		HeartbeatTick:             1,
		Storage:                   c.store,
		Applied:                   c.st.applied,
		MaxSizePerMsg:             1 << 20,
		MaxCommittedSizePerReady:  4 << 20,
		MaxUncommittedEntriesSize: 64 << 20,
		MaxInflightMsgs:           256,
		MaxInflightBytes:          16 << 20,
		CheckQuorum:               true,
		PreVote:                   true,
		ReadOnlyOption:            raft.ReadOnlySafe,
		DisableProposalForwarding: true,
		StepDownOnRemoval:         true,
		Logger:                    raftLogger{c.log.Sugar()},
	})
}

func (c *core) mono() int64 { return c.now.Milliseconds() }

// turn processes everything received since the last one. The order matters for speed only: requests
// that arrived together are decided, proposed and confirmed together.
func (c *core) turn(now time.Duration, in *inbox) {
	c.now = now
	for i := range in.tasks {
		in.tasks[i]()
	}
	if c.ticked = c.now >= c.nextTick; c.ticked {
		// Only one tick, however late: the time for which this process was suspended is no evidence
		// that its peers were silent.
		if c.nextTick = c.now + tickEvery; c.aligned {
			c.nextTick = c.nextTick.Round(tickEvery)
		}
		c.tick()
	}
	for i := range in.frames {
		c.receive(&in.frames[i])
	}
	c.stepRaft()
	c.retryReads()
	for _, call := range in.calls {
		c.accept(call)
	}
	c.campaignEarly()
	c.drive()
	c.snaps.prepared = nil // if Raft has not accepted it by now, the log has caught up first
	c.expire()
	c.flushOut()
}

// drive runs until there is no more work.
func (c *core) drive() {
	for {
		c.moveWrites()
		c.moveReads()
		if !c.raft.HasReady() {
			return
		}
		for c.raft.HasReady() {
			c.ready()
		}
	}
}

// ready processes Raft's Ready in a safe order: a leader may send appends and heartbeats before the
// local disk write; votes and acknowledgements must wait for it.
func (c *core) ready() {
	rd := c.raft.Ready()
	if rd.SoftState != nil {
		c.softState(*rd.SoftState)
	}
	if term := rd.HardState.GetTerm(); rd.SoftState != nil || term != 0 && term != c.notedTerm {
		c.noteLeader()
	}
	early := c.soft.RaftState == raft.StateLeader
	if early {
		for _, m := range rd.Messages {
			if leadersOwn(m) {
				c.sendRaft(m)
			}
		}
		if c.syncs && len(rd.Entries) > 0 {
			c.flushOut() // followers write to disk in parallel with the leader
		}
	}
	if snap := rd.Snapshot; !raft.IsEmptySnap(snap) {
		c.install(snap)
	}
	if len(rd.Entries) > 0 || !raft.IsEmptyHardState(rd.HardState) {
		if err := c.store.Save(rd.HardState, rd.Entries); err != nil {
			// What a failed write or fsync left on disk is unknown.
			panic(fmt.Sprintf("the Raft log cannot be written; this controller must not go on: %v", err))
		}
		c.lead.numbered(rd.Entries)
		c.noteLogged()
	}
	for _, m := range rd.Messages {
		if !early || !leadersOwn(m) {
			c.sendRaft(m)
		}
	}
	c.readStates(rd.ReadStates)
	c.noteCommitted(rd.CommittedEntries)
	for _, e := range rd.CommittedEntries {
		c.apply(e)
	}
	c.raft.Advance(rd)
	if len(rd.CommittedEntries) > 0 {
		c.publish()
	}
}

func leadersOwn(m *pb.Message) bool {
	switch m.GetType() {
	case pb.MsgApp, pb.MsgHeartbeat, pb.MsgSnap:
		return true
	}
	return false
}

// publish updates the position of this replica, and continues the reads that waited for it.
func (c *core) publish() {
	c.clock.Store(c.st.time)
	c.origin.Store(c.pace.now(0))
	c.applied.Store(c.st.applied)
	c.releaseReads()
}

// softState notes a change of the leader.
func (c *core) softState(s raft.SoftState) {
	was := c.soft
	c.soft = s
	if was.Lead != s.Lead || was.RaftState != s.RaftState {
		c.counts.terms.Add(1)
		c.log.Info("raft state changed",
			zap.Stringer("role", s.RaftState), zap.String("leader", c.nameOf(s.Lead)),
			zap.Uint64("term", c.raft.BasicStatus().GetTerm()), zap.Uint64("applied", c.st.applied))
		if s.Lead == 0 {
			c.since = c.now
		}
		c.restartReads()
	}
	if c.memb.leaving && s.RaftState == raft.StateLeader {
		c.memb.elected = c.now
	}
	if was.RaftState == raft.StateLeader && s.RaftState != raft.StateLeader {
		c.lead.lost()
		c.memb.lost()
	}
}

// leads reports whether this member may decide: it is the leader, and has
// applied everything that was committed before its term.
func (c *core) leads() bool {
	return c.soft.RaftState == raft.StateLeader && c.st.term == c.raft.BasicStatus().GetTerm()
}

// serving reports whether this replica may answer reads, after their barrier.
func (c *core) serving() bool {
	return c.st.formed && c.snaps.hydrated && !c.memb.removed
}

// tick runs ten times a second.
func (c *core) tick() {
	c.separate(0)
	c.raft.Tick()
	c.reads.quickest = 0
	c.watchPaths()
	c.repeat()
	if c.leads() {
		c.manage()
	}
	c.retryMembership()
	c.compact()
	c.isServing.Store(c.serving())
}

// accept turns a local call into a request.
func (c *core) accept(in localCall) {
	r := spareRequests.Get().(*request)
	*r = request{
		call: in.call, kind: in.kind, ops: in.call.Ops, res: in.call.Res[:min(len(in.call.Res), len(in.call.Ops))],
		lost: in.lost, deadline: in.deadline,
	}
	if r.kind == kindEvict {
		r.purged, r.ops, r.res = r.ops, nil, nil
	}
	c.pending++
	if r.trace = in.call.Trace; r.trace != nil {
		c.traces++
		r.trace.Ended("queue", "taken from the queue")
	}
	if r.kind == kindAnchor {
		r.last = r.deadline
		limit := c.now + anchorTimeout
		if r.deadline == 0 || r.deadline > limit {
			r.deadline = limit
		}
	}
	if r.deadline != 0 {
		c.timed = append(c.timed, r)
	}
	c.admit(r)
}

// admit queues a local or forwarded request.
func (c *core) admit(r *request) {
	switch {
	case c.closing:
		c.fail(r, errClosed)
	case !c.st.formed:
		c.fail(r, errNotReady)
	case c.pending > maxWaiting:
		c.fail(r, errBusy)
	case r.kind == kindWrite && (c.refused(r) || c.prefixRefused(r)):
	case r.kind == kindWrite || r.kind == kindEvict:
		c.writes = append(c.writes, r)
	case !c.serving():
		c.fail(r, errNotReady)
	default:
		c.reads.add(r)
	}
}

// refused fails a request that needs space on a full disk: that of the leader, or of the controller
// that received it. Entries that a peer decided cannot be rejected: this controller must write them
// or exit.
func (c *core) refused(r *request) bool {
	if c.full == nil {
		return false
	}
	err := c.full()
	if err == nil || !slices.ContainsFunc(r.ops, func(op attune.Op) bool { return op.Verb != attune.Delete && op.Verb != attune.Flush }) {
		return false
	}
	c.fail(r, fmt.Errorf("%w: %w", errFull, err))
	return true
}

// nameOf returns a member's display name. A new member knows its peers by gossip before it has the
// state that lists them.
func (c *core) nameOf(id uint64) string {
	if id == 0 {
		return ""
	}
	if name, ok := c.st.members[id]; ok {
		return name
	}
	return cmp.Or(c.env.announced(id), fmt.Sprintf("%x", id))
}

// apply makes one committed entry take effect. It is a pure function of the log:
// it reads no clock and waits for nothing.
func (c *core) apply(e *pb.Entry) {
	c.noteTerm(e.GetTerm())
	c.st.applied, c.st.term = e.GetIndex(), e.GetTerm()
	c.begun.Store(c.st.applied)
	switch e.GetType() {
	case pb.EntryConfChange, pb.EntryConfChangeV2:
		c.applyConfChange(e)
	default:
		if len(e.GetData()) > 0 {
			c.applyRecords(e)
		}
	}
	c.completeProposals(e)
}

// lookahead is how many changes or requests are prefetched before the first is processed: cache
// misses dominate their cost.
const lookahead = 32

func (c *core) applyRecords(e *pb.Entry) {
	rd, err := codec.Open(e.GetData())
	if err != nil {
		panic(fmt.Sprintf("log entry %d cannot be read, so this controller would diverge from its peers: %v", e.GetIndex(), err))
	}
	c.st.time = max(c.st.time, rd.Header.Time)
	c.replica.SetTime(c.st.time)
	if c.soft.RaftState != raft.StateLeader {
		c.pace.observe(c.st.time, c.mono())
	}
	for more := true; more; {
		recs := c.ahead[:0]
		for len(recs) < lookahead {
			recs = recs[:len(recs)+1]
			rec := &recs[len(recs)-1]
			if more = rd.Next(rec); !more {
				recs = recs[:len(recs)-1]
				break
			}
			if key := &rec.Change.Key; key.Text != nil {
				key.Hash = c.replica.Hash(key.Text)
				c.replica.Prefetch(key.Hash, 0)
			}
		}
		for step := 1; step < replica.PrefetchSteps; step++ {
			for i := range recs {
				c.replica.Prefetch(recs[i].Change.Key.Hash, step)
			}
		}
		for i := range recs {
			c.applyRecord(&recs[i], len(e.GetData()))
		}
		clear(recs)
	}
	if err := rd.Err(); err != nil {
		panic(fmt.Sprintf("log entry %d is damaged, so this controller would diverge from its peers: %v", e.GetIndex(), err))
	}
}

func (c *core) applyRecord(rec *codec.Record, entrySize int) {
	c.st.version = max(c.st.version, rec.Version)
	switch rec.Kind {
	case codec.KindChange:
		c.applyChange(&rec.Change, entrySize)
	case codec.KindFlush:
		c.replica.Flush(rec.Version)
		c.sweeping = true
	case codec.KindFlushAt:
		c.st.flushAt = rec.At
	case codec.KindFormed:
		c.st.formed = true
		c.log.Info("cluster bootstrapped; serving clients", zap.Int("members", len(c.st.members)))
	}
}

// applyChange applies a change to the replica. Its precondition holds, because the leader decided
// it on all preceding log entries; the replica verifies that.
func (c *core) applyChange(ch *attune.Change, entrySize int) {
	if len(ch.Item.Value) >= large && entrySize > 2*len(ch.Item.Value) {
		// The replica retains a large value, which would pin the whole entry in memory.
		ch.Item.Value = append(make([]byte, 0, len(ch.Item.Value)), ch.Item.Value...)
	}
	applied, err := c.replica.Apply(ch)
	if !applied {
		c.counts.refused.Add(1)
		return
	}
	if err != nil {
		// The value does not fit here. Read repair will fetch it from a peer, or evict the item on all
		// replicas.
		c.log.Warn("a value could not be stored", zap.Error(err))
		return
	}
	c.env.awaitRoom()
}
