package gossip

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"sync/atomic"
	"time"

	"go.uber.org/zap"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/cluster"
	"github.com/attunekv/attune/consistency/disk"
	"github.com/attunekv/attune/consistency/gossip/journal"
	"github.com/attunekv/attune/consistency/repair"
	"github.com/attunekv/attune/replica"
)

const (
	// callHello asks a member which cluster it belongs to.
	callHello  = framesEnd
	callOwners = callHello + 1 // which members it considers owners
	// streamBytes are all values of a member.
	streamBytes = framesEnd

	enterEvery = 300 * time.Millisecond
	// logWaitEvery is how often a wait is logged.
	logWaitEvery = 5 * time.Second
	// batchDelay is how long changes are batched under load.
	batchDelay = time.Millisecond
	// With fewer than few changes in about that time, the wait is shorter.
	few = 4
	// leaveTimeout is how long Close waits until a peer has all local writes; removalTimeout
	// applies if this member leaves permanently.
	leaveTimeout   = 2 * time.Second
	removalTimeout = 30 * time.Second
	// maxLeaveDelay is how much longer it waits while a peer is catching up.
	maxLeaveDelay = 6 * time.Second
)

var errClosed = errors.New("this controller is shutting down")

// members is an Engine's part in its cluster.
type members struct {
	log        *zap.Logger
	cluster    *cluster.Port
	fetcher    *repair.Fetcher
	backfiller *repair.Backfiller
	owners     *owners
	journal    *journal.Journal // nil without a data-dir
	ident      disk.Identity
	fatal      chan error
	died       atomic.Bool // changes made here are not replicated any more
	forGood    atomic.Bool // Close leaves the cluster permanently
	belongs    atomic.Bool // ident is final
	// returned: this member restarted with its identity and data.
	returned    bool
	changed     chan struct{} // capacity 1: the membership changed
	flushWanted chan struct{} // capacity 1: there are updates to send
}

// enter joins or bootstraps the cluster, and starts the member's goroutines.
func (e *Engine) enter(ctx context.Context, start time.Time) (err error) {
	e.log = e.o.Log
	e.fatal = make(chan error, 1)
	e.changed, e.flushWanted = make(chan struct{}, 1), make(chan struct{}, 1)
	defer func() {
		if err != nil {
			e.cancel(err)
			if e.cluster != nil {
				err = errors.Join(err, e.cluster.Close())
			}
			if e.journal != nil {
				err = errors.Join(err, e.journal.Close())
			}
		}
	}()
	known, err := e.openJournal()
	if err != nil {
		return err
	}
	id := e.ident.ID
	if e.cluster, err = e.o.OpenCluster(id); err != nil {
		return err
	}
	e.cluster.HandleCall(callHello, func(context.Context, uint64, []byte) ([]byte, error) {
		if !e.belongs.Load() {
			return nil, errors.New("not a member yet")
		}
		return e.Admission().Append(nil), nil
	})
	founded := false
	var rest *disk.Salvage
	if !known {
		var a cluster.Admission
		if sh := e.o.Shard; sh != nil {
			a, founded = sh.Admission, sh.Founders != nil
		} else if a, founded, err = e.cluster.Enter(ctx, callHello, nil); err != nil {
			return err
		}
		e.ident.Cluster, e.ident.Gen, e.ident.Seed = a.Cluster, a.Gen, a.Seed
		if founded && e.o.Shard == nil {
			e.log.Info("founded a new cluster", zap.String("cluster", fmt.Sprintf("%x", e.ident.Cluster[:4])))
			rest = e.salvageable()
		}
		if e.journal != nil {
			if err = e.journal.Start(e.ident); err != nil {
				return err
			}
		}
	}
	e.replica, err = e.o.OpenReplica(replica.Options{Gen: e.ident.Gen, Seed: e.ident.Seed, Tombstones: true, Start: start})
	if err != nil {
		return err
	}
	e.clock = clockFrom(id, start)
	e.clock.wrong = e.cluster.Cluster().ClockOffset
	k := newCore(id, e.o.Causal, e.replica, e.clock, e, e.log)
	k.ring = newRing(ringBytes / max(e.o.Shares, 1))
	k.synced = founded
	k.tune(Tuning{WriteAcks: e.o.WriteAcks, MaxSkew: e.o.MaxSkew, TombstoneMaxAge: e.o.TombstoneMaxAge})
	if e.o.Shard != nil { // else the controller serves no client before the transfer has ended
		k.rec.rate = e.o.RepairRate
	}
	queue := e.replica.Queue()
	queue.Log(e.log)
	e.fetcher = repair.NewFetcher(e.cluster, e.replica, e.livePeers, keyProgress{e.replica})
	e.backfiller = repair.NewBackfiller(e.cluster, e.replica, e.others, e.o.RepairRate, e.log)
	k.arrived = func(*attune.Change) { queue.AwaitRoom() }
	e.core = k
	if e.journal != nil {
		k.disk.journal = e.journal
		k.disk.drain = queue.Drain
		k.disk.release = func(u unsent) {
			queue.AwaitRoom()
			queue.Release(u.hash, u.version)
		}
		if err = k.load(e.ctx); err == nil {
			err = k.renew()
		}
		if err == nil && rest != nil {
			err = k.takeOver(e.ctx, rest)
		}
		if err != nil {
			queue.Close()
			return err
		}
		if k.logged() {
			e.replica.HoldBytes() // values read from the journal are sent at once
			k.arrived = k.follow
		}
	}
	e.returned = known
	e.cluster.HandleStream(streamBytes, func(ctx context.Context, _ uint64, _ []byte, w io.Writer) error {
		return e.replica.Export(ctx, w)
	})
	e.owners = newOwners(k, disk.NewID(), e.execute)
	e.owners.traceOf, e.owners.room, e.owners.disconnect = e.o.Trace, e.await, e.cluster.Abort
	for kind := frameUpdates; kind < framesEnd; kind++ {
		e.cluster.Handle(kind, func(from uint64, body []byte) { e.owners.frame(from, kind, body) }, cluster.Limit(cluster.MaxFrame))
	}
	e.cluster.HandleCall(callOwners, e.serveOwners)
	e.cluster.OnDown(e.owners.down)
	e.cluster.OnChange(func() { wake(e.changed) })
	e.belongs.Store(true)
	if e.o.Shard == nil {
		e.cluster.Cluster().SetCluster(e.ident.Cluster)
	}
	wake(e.changed)
	e.running.Go(e.tickLoop)
	e.running.Go(e.sendLoop)
	e.running.Go(e.initialSync)
	if e.replica.Immediate() {
		e.running.Go(e.keepComplete)
	} else {
		e.running.Go(func() { e.backfiller.Run(e.ctx) })
	}
	if e.journal != nil {
		e.running.Go(e.renew)
		e.running.Go(e.save)
	}
	if k.logged() {
		e.running.Go(e.reclaim)
	}
	return nil
}

// openJournal opens the journal, if there is a data directory, and sets e.ident. known:
// the identity was read from disk.
func (e *Engine) openJournal() (known bool, err error) {
	for {
		e.ident = disk.Identity{ID: disk.NewID(), Name: e.o.Node}
		if e.o.Shard != nil {
			e.ident.ID = e.o.Shard.ID
		}
		if e.o.DataDir == "" {
			return false, nil
		}
		if e.journal, err = journal.Open(disk.Options{Dir: e.o.DataDir, Sync: e.o.Sync, Log: e.log}); err != nil {
			return false, err
		}
		was, known := e.journal.Identity()
		switch {
		case !known && e.o.Shard != nil && e.o.Shard.Returns:
			return false, cluster.ErrForgotten
		case !known:
			return false, nil
		case e.o.Shard != nil && was.ID != e.ident.ID: // of a replica that was given up
			if err := e.journal.Forget(); err != nil {
				return false, err
			}
			continue
		case was.Name != e.o.Node:
			return false, fmt.Errorf("data-dir %s belongs to controller %q, and this one is %q: give each its own", e.o.DataDir, was.Name, e.o.Node)
		}
		e.ident = was
		return true, nil
	}
}

// others are the live members besides this one, those that serve clients first.
func (e *Engine) others() []cluster.Member { return ranked(e.cluster.Members()) }

func ranked(all []cluster.Member) []cluster.Member {
	var ready, rest []cluster.Member
	for _, m := range all {
		switch {
		case m.Self || !m.Alive || m.Cluster == 0:
		case m.Ready:
			ready = append(ready, m)
		default:
			rest = append(rest, m)
		}
	}
	return append(ready, rest...)
}

// send implements env.
func (e *Engine) send(to uint64, class cluster.Class, kind byte, body []byte) bool {
	return e.cluster.Send(to, class, kind, body)
}

// congested implements env.
func (e *Engine) congested(to uint64) bool { return e.cluster.Congested(to) }

// scheduleFlush implements env.
func (e *Engine) scheduleFlush() { wake(e.flushWanted) }

func wake(ch chan struct{}) {
	select {
	case ch <- struct{}{}:
	default:
	}
}

// sendLoop sends new updates: at once after an idle period, else in batches of up to
// batchDelay.
func (e *Engine) sendLoop() {
	recent, at := 0, time.Now() // changes sent; halved per batchDelay
	for {
		wait := batchDelay
		select {
		case <-e.flushWanted:
			if e.journal != nil {
				if err := e.core.persist(); err != nil {
					e.die(err)
					return // changes that are not in the journal are not sent
				}
			}
			if age := time.Since(at) / batchDelay; age > 0 {
				recent, at = recent>>min(age, 16), time.Now()
			}
			if recent += e.core.flush(); recent < few {
				wait /= 8 // a write may be waiting for it
			}
		case <-e.ctx.Done():
			return
		}
		select {
		case <-time.After(wait):
		case <-e.ctx.Done():
			return
		}
	}
}

// die stops this controller: the state on disk after a failed write is unknown.
func (e *Engine) die(err error) {
	e.died.Store(true)
	e.log.Error("journal failed: this controller stops", zap.Error(err))
	select {
	case e.fatal <- err:
	default:
	}
}

// Fatal gets an error when this controller must stop. It is never closed.
func (e *Engine) Fatal() <-chan error { return e.fatal }

// renew keeps the journal's bound of the clock ahead.
func (e *Engine) renew() {
	e.every(boundLeft/4, func() error {
		err := e.core.renew()
		if err != nil {
			e.die(err)
		}
		return err
	})
}

// save keeps the journal short.
func (e *Engine) save() {
	e.every(time.Second, func() error {
		if err := e.core.save(e.ctx); err != nil && e.ctx.Err() == nil {
			e.log.Warn("the state could not be written; trying again", zap.Error(err))
		}
		return nil
	})
}

// every calls fn until it fails or the engine closes.
func (e *Engine) every(d time.Duration, fn func() error) {
	tick := time.NewTicker(d)
	defer tick.Stop()
	for {
		select {
		case <-tick.C:
			if fn() != nil {
				return
			}
		case <-e.ctx.Done():
			return
		}
	}
}

// tickLoop calls the core's tick, and notifies it of changes in the membership.
func (e *Engine) tickLoop() {
	tick := time.NewTicker(digestEvery)
	defer tick.Stop()
	for {
		select {
		case <-tick.C:
			e.core.tick()
			e.owners.tick()
			e.cluster.SetReady(e.core.unfit() == nil)
		case <-e.changed:
			e.core.setMembers(e.memberList())
			e.owners.refresh()
		case <-e.ctx.Done():
			return
		}
	}
}

// memberList is the other members of this cluster, including absent ones.
func (e *Engine) memberList() []member {
	var ms []member
	hash := e.cluster.Cluster().Hash()
	for _, m := range e.cluster.Members() {
		if !m.Self && !m.Left && m.Cluster == hash {
			ms = append(ms, member{id: m.ID, name: m.Name, alive: m.Alive})
		}
	}
	return ms
}

// Admission returns what all members of the cluster have in common.
func (e *Engine) Admission() cluster.Admission {
	return cluster.Admission{Cluster: e.ident.Cluster, Gen: e.ident.Gen, Seed: e.ident.Seed}
}

// Replicated returns when all members have acknowledged all local writes made before the call. An
// error is the cause of ctx.
func (e *Engine) Replicated(ctx context.Context) error {
	seq := e.core.written()
	for !e.core.replicated(seq) {
		select {
		case <-time.After(digestEvery / 5):
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
	return nil
}

// LeaveForGood makes Close wait up to 30 s for replication, as this member never
// returns. It fails if no peer serves.
func (e *Engine) LeaveForGood() error {
	if !slices.ContainsFunc(e.core.status().Peers, func(p PeerStatus) bool { return p.Ready }) {
		return errors.New("no other controller serves: the data would be gone; to stop this one, send SIGTERM")
	}
	e.forGood.Store(true)
	return nil
}

// leave hands the keys over, waits until a peer has all local writes, and leaves the cluster.
func (e *Engine) leave() {
	k := e.core
	timeout := leaveTimeout
	if e.forGood.Load() {
		timeout = removalTimeout
	}
	end := time.Now().Add(timeout)
	if !e.died.Load() {
		k.handOver(func(ctx context.Context, id uint64) ([]uint64, bool) {
			owners, _, ok := e.ownersAt(ctx, id)
			return owners, ok
		})
		if left := awaitReplicated(end, k.unreplicated); left > 0 {
			e.log.Warn("stopping before a peer has acknowledged all writes of this controller: some may be lost", zap.Uint64("writes", left), zap.Duration("waited", timeout+time.Since(end)))
		}
	}
	ctx, cancel := context.WithTimeout(context.Background(), time.Second)
	defer cancel()
	_ = e.cluster.Leave(ctx) // a member that misses it considers this one absent
}

// left ends what enter started, after the goroutines have.
func (e *Engine) left() error {
	err := e.cluster.Close()
	e.replica.Queue().Close()
	if e.journal != nil {
		err = errors.Join(err, e.core.persist(), e.journal.Close())
	}
	e.core.closeAcks()
	return err
}
