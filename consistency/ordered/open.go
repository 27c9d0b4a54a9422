package ordered

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"
	"sync"
	"time"

	"go.etcd.io/raft/v3"
	pb "go.etcd.io/raft/v3/raftpb"
	"go.uber.org/zap"

	"github.com/attunekv/attune/cluster"
	"github.com/attunekv/attune/consistency/disk"
	"github.com/attunekv/attune/consistency/ordered/raftlog"
	"github.com/attunekv/attune/consistency/repair"
	"github.com/attunekv/attune/replica"
)

// Kinds of calls and streams between members.
const (
	callJoin    byte = 2*cluster.MinKind + iota // a controller requests to become a member
	streamIndex                                 // the index of an announced snapshot
	streamData                                  // all values
	streamRelay                                 // one of these, of a third member
)

const (
	joinEvery = 300 * time.Millisecond
	// lostAfter is how long a member knows of no leader before it asks whether it
	// still is a member.
	lostAfter = 5 * time.Second
)

// Open joins the cluster recorded in the data directory, or an existing one, or bootstraps a new
// one once Expect controllers are connected. It returns when that is decided; clients are served
// later, when Ready is closed. Ending ctx aborts. With o.Shard the controller is a member already,
// and the engine joins one of its groups.
func Open(ctx context.Context, o Options) (*Engine, error) {
	e := &Engine{
		o: o, log: o.Log, start: processStart.Add(time.Since(processStart).Truncate(tickEvery)),
		ready: make(chan struct{}), fatal: make(chan error, 1),
		wake: make(chan struct{}, 1), stop: make(chan struct{}),
	}
	e.room = sync.NewCond(&e.mu)
	e.ctx, e.cancel = context.WithCancelCause(context.Background())
	if err := e.open(ctx); err != nil {
		e.cancel(err)
		return nil, errors.Join(err, e.abandon())
	}
	return e, nil
}

// abandon undoes a failed open.
func (e *Engine) abandon() error {
	var errs []error
	if e.cluster != nil {
		errs = append(errs, e.cluster.Close())
	}
	if e.replica != nil {
		e.replica.Queue().Close()
	}
	if e.store != nil {
		errs = append(errs, e.store.Close())
	}
	return errors.Join(errs...)
}

func (e *Engine) open(ctx context.Context) (err error) {
	known, err := e.openStore()
	if err != nil {
		return err
	}
	if e.cluster, err = e.o.OpenCluster(e.ident.ID); err != nil {
		return err
	}
	e.core = &core{
		id: e.ident.ID, name: e.o.Name, expect: max(e.o.Expect, 1), maxItem: e.o.MaxItem, log: e.log, aligned: e.o.Shard != nil,
		store: e.store, env: e, ctx: e.ctx, durable: e.o.DataDir != "",
		syncs: e.o.Sync == disk.Always, full: e.o.Full, logBudget: defaultLogBudget / int64(max(e.o.Shares, 1)), traceOf: e.o.Trace,
		mayFlushPrefix: e.cluster.Cluster().MayFlushPrefix,
	}
	e.handle()
	var founders map[uint64]string // nil: the group exists already
	var rest *raftlog.Salvage
	if !known {
		if founders, err = e.enter(ctx); err != nil {
			return err
		}
		if founders != nil {
			rest = e.salvageable()
		}
		if err := e.store.Start(e.ident); err != nil {
			return err
		}
	}
	if e.replica, err = e.o.OpenReplica(replica.Options{Gen: e.ident.Gen, Seed: e.ident.Seed}); err != nil {
		return err
	}
	e.core.replica = e.replica
	e.replica.Queue().Log(e.log)
	// An absent member is not waited for: it is a quorum that evicts.
	e.fetcher = repair.NewFetcher(e.cluster, e.replica, func() ([]cluster.Member, bool) { return e.peers(), true }, logProgress{e.core})
	e.backfiller = repair.NewBackfiller(e.cluster, e.replica, e.peers, e.o.RepairRate, e.log)
	if known {
		err = e.load()
	} else if founders != nil {
		err = e.found(founders, rest)
	}
	if err != nil {
		return err
	}
	e.serve()
	if err := e.core.start(); err != nil {
		return err
	}
	if len(founders) == 1 || founders != nil && e.o.Shard.First {
		if err := e.core.raft.Campaign(); err != nil {
			return err
		}
	}
	if e.o.Shard == nil {
		e.cluster.Cluster().SetCluster(e.ident.Cluster)
	}
	e.loops.Add(1)
	go e.run()
	e.tasks.Go(e.join)
	e.tasks.Go(e.purge)
	if !e.replica.Immediate() {
		e.tasks.Go(func() { e.backfiller.Run(e.ctx) })
		e.tasks.Go(func() { e.replica.Maintain(e.ctx) })
	}
	if e.replica.Durable() {
		e.tasks.Go(e.reclaim)
	}
	return nil
}

// openStore opens the log and sets the identity; known reports that it was on disk.
func (e *Engine) openStore() (known bool, err error) {
	for {
		e.store, err = raftlog.Open(disk.Options{Dir: e.o.DataDir, Sync: e.o.Sync, Log: e.log})
		if err != nil {
			return false, err
		}
		e.ident, known = e.store.Identity()
		switch sh := e.o.Shard; {
		case known && sh != nil && e.ident.ID != sh.ID:
			// The log is of an abandoned replica, which its peers have removed.
			if err := e.store.Forget(); err != nil {
				return false, err
			}
			continue
		case known && e.ident.Name != e.o.Name:
			return false, fmt.Errorf("data-dir %s belongs to controller %q, and this one is %q: give each its own", e.o.DataDir, e.ident.Name, e.o.Name)
		case !known && sh != nil && sh.Returns:
			return false, cluster.ErrForgotten
		case !known && sh != nil:
			e.ident = disk.Identity{ID: sh.ID, Name: e.o.Name}
		case !known:
			e.ident = disk.Identity{ID: disk.NewID(), Name: e.o.Name}
		}
		return known, nil
	}
}

// found bootstraps a group: as the only member of a cluster that peers join one by one, and that
// serves once it has Expect members; or as one of a shard's initial members, which all begin with
// this state. It begins with the data of rest, if that is not nil.
func (e *Engine) found(founders map[uint64]string, rest *raftlog.Salvage) error {
	conf := &pb.ConfState{Voters: slices.Sorted(maps.Keys(founders))}
	if err := e.store.Install(1, 1, conf); err != nil {
		return err
	}
	c := e.core
	c.st = state{time: max(e.wall(), epoch)}
	if rest != nil {
		if err := e.takeOver(rest); err != nil {
			return err
		}
	}
	c.st.applied, c.st.term, c.st.formed = 1, 1, false
	if sh := e.o.Shard; sh != nil {
		c.st.time, c.st.formed = max(sh.Founded, epoch), true
	}
	c.st.members = maps.Clone(founders)
	c.snaps.hydrated = true
	if c.durable {
		// The data directory must be complete before any write is acknowledged.
		meta := &pb.SnapshotMetadata{Index: new(c.st.applied), Term: new(c.st.term), ConfState: conf}
		indexSnap, err := e.replica.IndexSnapshot()
		if err != nil {
			return err
		}
		defer indexSnap.Close()
		if err := e.writeState(meta, c.st.encode(nil), indexSnap); err != nil {
			return err
		}
	}
	if e.o.Shard == nil {
		e.log.Info("founded a new cluster", zap.String("cluster", fmt.Sprintf("%x", e.ident.Cluster[:4])))
	}
	return nil
}

// load reads the state from disk. Later log entries are replayed as far as they are known to be
// committed.
func (e *Engine) load() error {
	c := e.core
	err := e.store.LoadState(func(meta *pb.SnapshotMetadata, r *disk.StateReader) error {
		header, err := disk.ReadHead(r, 1<<20)
		if err != nil {
			return err
		}
		if _, err := c.st.decode(header); err != nil {
			return err
		}
		c.st.applied, c.st.term = meta.GetIndex(), meta.GetTerm()
		e.store.SetConfState(meta.GetConfState())
		return e.replica.ReadState(e.ctx, r)
	})
	if err != nil {
		return fmt.Errorf("data-dir %s: %w", e.o.DataDir, err)
	}
	c.snaps.hydrated = true
	c.begun.Store(c.st.applied)
	e.log.Info("loaded the state from disk", zap.Uint64("index", c.st.applied), zap.Int("items", e.replica.Len()))
	return nil
}

// enter determines the cluster to join. It returns the initial members if this controller
// bootstraps a group.
func (e *Engine) enter(ctx context.Context) (founders map[uint64]string, err error) {
	var a cluster.Admission
	if sh := e.o.Shard; sh != nil {
		a, founders = sh.Admission, sh.Founders
	} else {
		var founded bool
		if a, founded, err = e.cluster.Enter(ctx, callJoin, e.joinRequest()); err != nil {
			return nil, err
		}
		if founded {
			founders = map[uint64]string{e.ident.ID: e.o.Name}
		}
	}
	e.ident.Cluster, e.ident.Gen, e.ident.Seed = a.Cluster, a.Gen, a.Seed
	return founders, nil
}

// joinRequest is the request of callJoin.
func (e *Engine) joinRequest() []byte { return appendMember(nil, e.ident.ID, e.o.Name) }

// join requests admission while this controller is not in its own member list, and after lostAfter
// without a leader: it may have been removed while it was down. Its log is complete, so its id is
// still valid.
func (e *Engine) join() {
	for {
		wanted := make(chan bool, 1)
		e.post(func() {
			c := e.core
			wanted <- !c.memb.removed && !c.memb.leaving && (!c.member(c.id) || c.soft.Lead == 0 && c.now-c.since > lostAfter)
		})
		select {
		case now := <-wanted:
			if now {
				_, _ = e.cluster.Ask(e.ctx, callJoin, e.joinRequest()) // retried by the loop
			}
		case <-e.ctx.Done():
			return
		}
		select {
		case <-time.After(joinEvery):
		case <-e.ctx.Done():
			return
		}
	}
}

var errNoLeaderHere = errors.New("not the leader")

// handle registers the handlers for peers early: messages queue until the core runs.
func (e *Engine) handle() {
	for _, kind := range []byte{frameRaft, frameForward, frameAnswer, frameFull, frameLeave, frameLeft, frameSnapFailed, frameRelay, frameAsk} {
		e.cluster.Handle(kind, func(from uint64, body []byte) { e.frame(from, kind, body) }, cluster.Limit(cluster.MaxFrame))
	}
	e.cluster.OnDown(func(id uint64, class cluster.Class) {
		e.post(func() { e.core.peerDown(id, class) })
	})
	e.cluster.HandleCall(callJoin, func(ctx context.Context, from uint64, body []byte) ([]byte, error) {
		id, name, rest, err := cutMember(body)
		if err != nil || len(rest) > 0 {
			return nil, errState
		}
		admitted := make(chan []byte, 1)
		var leader uint64
		e.post(func() {
			if id != from && !e.core.member(from) { // only a member may ask for another
				admitted <- nil
				return
			}
			if leader = e.core.soft.Lead; !e.core.leads() {
				admitted <- nil
				return
			}
			if !e.core.member(id) {
				e.core.memb.joins[id] = name
			}
			admitted <- e.Admission().Append(nil)
		})
		select {
		case answer := <-admitted:
			switch {
			case answer != nil:
				return answer, nil
			case id == from && leader != raft.None && leader != e.core.id:
				// The joining controller may not reach it.
				return e.cluster.Call(ctx, leader, callJoin, body)
			}
			return nil, errNoLeaderHere
		case <-ctx.Done():
			return nil, context.Cause(ctx)
		case <-e.ctx.Done():
			return nil, errClosed
		}
	})
}

// serve registers the state transfer handlers, once the initial state is loaded: earlier, peers
// would take partial data for complete.
func (e *Engine) serve() {
	e.cluster.HandleStream(streamIndex, func(_ context.Context, _ uint64, request []byte, w io.Writer) error {
		if len(request) != 8 {
			return errState
		}
		number := binary.LittleEndian.Uint64(request)
		indexSnap, err := e.core.acquireSnapshot(number)
		if err != nil {
			return err
		}
		defer e.core.closeSnapshot(number)
		_, err = indexSnap.WriteTo(w)
		return err
	})
	e.cluster.HandleStream(streamData, func(ctx context.Context, _ uint64, _ []byte, w io.Writer) error {
		// A controller that is ready may still be copying the values of this shard.
		if e.o.Shard != nil && !e.core.isServing.Load() {
			return errNotReady
		}
		return e.replica.Export(ctx, w)
	})
	e.cluster.HandleStream(streamRelay, e.relayStream)
}

// processStart is a whole number of ticks before the clock of each engine starts.
var processStart = time.Now()
