package controller

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/cluster"
	"github.com/attunekv/attune/consistency"
	"github.com/attunekv/attune/controller/admin"
	"github.com/attunekv/attune/replica"
)

const (
	// copiers copy at the same time, each copyKeys keys at once, in requests of about copyBytes.
	copiers   = 8
	copyKeys  = 256
	copyBytes = 512 << 10
	// Commands are held for the last pass once one has taken less than shortPass or, after mostPasses,
	// less than longPass.
	shortPass  = 100 * time.Millisecond
	longPass   = holdMost / 4
	mostPasses = 20
	// changesRoom is how many changes may wait to be noted.
	changesRoom = 1 << 18
)

// progress is how far the coordinator is.
type progress struct {
	items  int64
	copied atomic.Int64
	ended  chan struct{}
	err    error // set before ended is closed
}

// start has this controller coordinate an attempt. It returns when all controllers take part.
func (r *resharder) start(ctx context.Context, shards, replicas int) error {
	if r.c == nil {
		return errors.New("this controller has no cluster: start one with shards, and use attune snapshot save and restore")
	}
	if err := r.n.Ready(); err != nil {
		return err
	}
	old := r.n.root.Load()
	a := &attempt{ID: rand.Uint64() | 1, Admission: old.leaver.Admission(), Founded: r.c.WallClock().UnixMilli()}
	a.Admission.Gen++ // so the old shard takes the new records for those of another cluster
	for _, m := range liveMembers(r.c) {
		a.Members = append(a.Members, cluster.Member{Name: m.Name, ID: m.ID})
	}
	a.founding = founding{shards, replicas, len(a.Members)}
	if _, err := r.ask(ctx, a.Members, stepCheck, a); errors.Is(err, cluster.ErrNotSent) {
		return fmt.Errorf("all controllers must run, with a release that has shards: %w", err)
	} else if err != nil {
		return err
	}
	_, err := r.ask(ctx, a.Members, stepOpen, a)
	r.mu.Lock()
	defer r.mu.Unlock()
	p := r.current.Load()
	if p == nil || p.ID != a.ID || p.ctx.Err() != nil {
		return cmp.Or(err, errGivenUp)
	}
	if err != nil {
		p.abort(err)
		return err
	}
	c := &copier{p: p, old: old, progress: &progress{items: int64(old.replica.Len()), ended: make(chan struct{})}}
	r.progress.Store(c.progress)
	r.running.Go(func() {
		defer close(c.ended)
		if err := r.coordinate(c); err != nil {
			p.abort(err)
		}
		for !p.keeper.live() && sleep(p.ctx, outcomeEvery) {
		}
		c.err = context.Cause(p.ctx)
	})
	return nil
}

// status returns the progress of the last attempt that this controller coordinated, nil for none.
func (r *resharder) status() *admin.Resharding {
	p := r.progress.Load()
	if p == nil {
		return nil
	}
	st := &admin.Resharding{Items: p.items, Copied: p.copied.Load()}
	select {
	case <-p.ended:
		if st.Ended = true; p.err != nil {
			st.Error = p.err.Error()
		}
	default:
	}
	return st
}

// coordinate copies, and proposes the commit. After an error it has not proposed it.
func (r *resharder) coordinate(c *copier) error {
	p := c.p
	step := func(name string) func() error {
		return func() error {
			_, err := r.ask(p.ctx, p.Members, name, p.attempt)
			return err
		}
	}
	c.changes = watchChanges(c.old.replica)
	defer c.changes.close()
	// A write of one controller may be executed by another, so all hold before any syncs.
	for i, next := range []func() error{
		func() error { return r.awaitShards(p) }, c.catchUp,
		step(stepHold), step(stepSyncOld), c.copyChanges, c.raiseVersions, step(stepSyncShards),
	} {
		if err := next(); err != nil {
			return err
		}
		if r.n.cfg.resharded != nil {
			r.n.cfg.resharded(i)
		}
	}
	p.propose(committed)
	return nil
}

// awaitShards returns when the new shards are served on all controllers.
func (r *resharder) awaitShards(p *participation) error {
	ctx, cancel := context.WithTimeoutCause(p.ctx, copyTimeout, errors.New("the new shards did not start: see the logs"))
	defer cancel()
	for sleep(ctx, lookEvery) {
		all, _ := r.ask(ctx, p.Members, stepStatus, nil)
		if !slices.ContainsFunc(p.Members, func(m cluster.Member) bool { return !all[m.ID].Ready }) {
			return nil
		}
	}
	return context.Cause(ctx)
}

// copier copies the old shard into the new ones, by writes like those of clients.
type copier struct {
	*progress
	p       *participation
	old     *shard
	changes *changes
	// texts are the keys that were copied, if the backend is external: then an eviction names its key
	// by the hash alone.
	texts map[attune.KeyHash]string
}

// catchUp copies all items, and then those that have changed, until these are few.
func (c *copier) catchUp() error {
	if err := c.copyAll(); err != nil {
		return err
	}
	for pass := 1; ; pass++ {
		began := time.Now()
		err := c.copyChanges()
		switch took := time.Since(began); {
		case err != nil, took < shortPass, pass >= mostPasses && took < longPass:
			return err
		case pass >= mostPasses:
			return errors.New("clients write faster than items are copied: retry at a quieter time")
		}
	}
}

func (c *copier) copyAll() error {
	if r, ok := c.old.engine.(consistency.Repairing); ok && r.Repairs().Fill.From != "" {
		return errors.New("the backend of this controller is being filled: retry later, or at another controller")
	}
	if c.old.remote {
		c.texts = make(map[attune.KeyHash]string)
	}
	return c.pass(&c.p.keeper.n.repairRate, func(each func([]byte) bool) error { return c.old.replica.Keys(c.p.ctx, each) })
}

func (c *copier) copyChanges() error {
	changed := c.changes.take()
	if changed.lost {
		return errors.New("this controller could not follow the writes: retry at a quieter time")
	}
	if changed.flushed {
		if err := c.p.keeper.executeAll(c.p.ctx, []attune.Op{{Verb: attune.Flush}}); err != nil {
			return err
		}
		return c.copyAll()
	}
	return c.pass(nil, func(each func([]byte) bool) error {
		for hash, text := range changed.keys {
			text = cmp.Or(text, c.texts[hash])
			// Without a text it was never copied, which is right if it is gone.
			if text == "" && (c.texts == nil || c.old.replica.Peek(attune.Key{Hash: hash}, false).Size > 0) {
				return errors.New("the replica of this controller was being repaired: retry")
			}
			if text != "" && !each([]byte(text)) {
				break
			}
		}
		return nil
	})
}

// versionKey is written and deleted to learn or to raise the newest version of a shard.
const versionKey = reserved + "version"

// raiseVersions has the new shards continue above every version of the old one, whose clock may be
// ahead of theirs: else the cas of a key could go back, or repeat.
func (c *copier) raiseVersions() error {
	key := c.old.key(versionKey)
	ops := []attune.Op{{Verb: attune.Set, Mode: attune.Copy, Key: key, Value: []byte{}}, {Verb: attune.Delete, Key: key}}
	res, err := c.old.write(c.p.ctx, holdMost, ops...)
	if err != nil || res[0].Status != attune.Stored {
		return errors.Join(errors.New("the old shard does not tell its newest version"), err)
	}
	ops[0].Compare = uint64(res[0].Item.Version)
	return c.p.keeper.executeAll(c.p.ctx, ops)
}

// pass makes the keys that list names in the new shards what they are in the old one. Without
// a rate it hurries.
func (c *copier) pass(rate *consistency.Limiter, list func(each func(key []byte) bool) error) error {
	group, ctx := errgroup.WithContext(c.p.ctx)
	if group.SetLimit(copiers); rate != nil && !c.old.remote {
		group.SetLimit(1) // more would only take the CPU from clients
	}
	var keys []attune.Key
	send := func() {
		batch := keys
		keys = nil
		group.Go(func() error { return c.copy(ctx, rate, batch) })
	}
	err := list(func(text []byte) bool {
		key := c.old.key(string(text))
		if c.texts != nil {
			c.texts[key.Hash] = string(text)
		}
		if keys = append(keys, key); len(keys) == copyKeys {
			send()
		}
		return ctx.Err() == nil
	})
	send()
	return cmp.Or(group.Wait(), err, context.Cause(c.p.ctx))
}

func (c *copier) copy(ctx context.Context, rate *consistency.Limiter, keys []attune.Key) error {
	var ops []attune.Op
	size := 0
	for i, key := range keys {
		op, err := c.read(ctx, key)
		if err != nil {
			return err
		}
		ops, size = append(ops, op), size+len(key.Text)+len(op.Value)
		if size < copyBytes && i < len(keys)-1 {
			continue
		}
		began := time.Now()
		if err := c.p.keeper.executeAll(ctx, ops); err != nil {
			return err
		}
		c.copied.Add(int64(len(ops)))
		// Small items use up the CPU long before the rate, so half of the time is left to clients.
		if rate != nil && !sleep(ctx, max(rate.Take(size), time.Since(began))) {
			return context.Cause(ctx)
		}
		ops, size = nil, 0
	}
	return nil
}

// read returns the write that copies a key.
func (c *copier) read(ctx context.Context, key attune.Key) (attune.Op, error) {
	it, err := c.old.replica.Get(ctx, key, nil, false)
	if errors.Is(err, replica.ErrGone) {
		call := &attune.Call{Res: make([]attune.Result, 1)}
		if err = await(ctx, copyTimeout, call, func(call *attune.Call) bool { return c.old.engine.Recover(call, key, it) }); err == nil {
			it, err = call.Res[0].Item, call.Err
		}
	}
	now := c.old.engine.Now()
	if err != nil || !it.Live(now) {
		return attune.Op{Verb: attune.Delete, Key: key}, err
	}
	op := attune.Op{Verb: attune.Set, Mode: attune.Copy | attune.ChooseCAS, Key: key, Value: it.Value, Flags: it.Flags, CAS: it.CAS}
	if it.Expires != 0 {
		op.Delta = uint64(it.Expires - now)
	}
	if it.Stale {
		op.Mode |= attune.Invalidate
	}
	if it.Leased {
		op.Mode |= attune.Lease
	}
	return op, nil
}

// executeAll executes writes of different keys, and returns an error if one fails. A flush and
// versionKey go to every shard.
func (k *keeper) executeAll(ctx context.Context, ops []attune.Op) error {
	again := make(chan struct{}, 1)
	sp := newSplit(func() { again <- struct{}{} })
	newest := make(map[int]*part)
	for i := range ops {
		first, last := 1, k.count
		if ops[i].Verb != attune.Flush && string(ops[i].Key.Text) != versionKey {
			first = k.number(&ops[i].Key)
			last = first
		}
		for number := first; number <= last; number++ {
			if p := newest[number]; p == nil || len(p.ops) == batchSize {
				newest[number] = k.newPart(number, attune.Session{}, sp.answered)
				sp.parts = append(sp.parts, newest[number])
			}
			newest[number].add(&ops[i])
		}
	}
	k.send(sp)
	if err := sp.wait(ctx, again); err != nil {
		return err
	}
	defer sp.release()
	for _, p := range sp.parts {
		for _, res := range p.results {
			if !res.Status.Changed() && res.Status != attune.NotFound {
				return fmt.Errorf("shard %d: %w", p.number, cmp.Or(res.Err, errors.New("an item exceeds max-item-size, the memory of its shard, or what the backend takes")))
			}
		}
	}
	return nil
}

// changes notes which keys of a replica change.
type changes struct {
	watch *replica.Watch
	asked chan struct{} // closed at the end
	told  chan changed  // closed after that
}

// changed is what has, since it was last taken.
type changed struct {
	keys          map[attune.KeyHash]string // "" where the text is unknown
	flushed, lost bool
}

func watchChanges(r *replica.Replica) *changes {
	c := &changes{replica.NewWatch("", changesRoom, r), make(chan struct{}), make(chan changed)}
	go c.run()
	return c
}

func (c *changes) run() {
	defer close(c.told)
	all := changed{keys: make(map[attune.KeyHash]string)}
	note := func(ev replica.Event) {
		all.lost, all.flushed = all.lost || ev.Lost > 0, all.flushed || ev.Verb == replica.VerbFlush
		all.keys[ev.Hash] = cmp.Or(ev.Key, all.keys[ev.Hash])
	}
	for {
		select {
		case ev := <-c.watch.Events():
			note(ev)
		case _, open := <-c.asked:
			if !open {
				return
			}
			for range len(c.watch.Events()) {
				note(<-c.watch.Events())
			}
			all.lost = all.lost || c.watch.Lost() > 0
			c.told <- all
			all = changed{keys: make(map[attune.KeyHash]string)}
		}
	}
}

// take returns all changes that took effect between the previous call and this one.
func (c *changes) take() changed {
	c.asked <- struct{}{}
	return <-c.told
}

func (c *changes) close() {
	c.watch.Close()
	close(c.asked)
	<-c.told
}
