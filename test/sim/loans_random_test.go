package sim

import (
	"context"
	"fmt"
	"math/rand/v2"
	"sync"
	"time"

	"github.com/attunekv/attune/internal/transport/loan"
	"github.com/attunekv/attune/lab/history"
)

// restingLoad is clients whose keys rest for long enough to be lent. Each key has one writer at the controllers, and a reader at
// each proxy. After some writes, a new key takes its place, of which the leader has no record.
type restingLoad struct {
	w        *world
	proxies  []*cachingProxy
	recorder history.Recorder
	urges    []chan *machine // each makes a writer write at once, at that controller
	cancel   context.CancelFunc
	working  sync.WaitGroup
}

const (
	restingKeys = 2 // at a time
	writesOfKey = 4
	// askedAfter is the time from the first read of a key until the proxy asks for it, if its clock is exact.
	askedAfter = loan.Rest + 2*briskly
)

func (w *world) startRestingLoad(proxies ...*cachingProxy) *restingLoad {
	ctx, cancel := context.WithCancel(w.t.Context())
	l := &restingLoad{w: w, proxies: proxies, recorder: history.Recorder{Timeout: clientTimeout}, cancel: cancel}
	l.recorder.Begin()
	controllers := w.targets(w.machines)
	for i := range restingKeys {
		writer := restingWriter{l, rand.New(rand.NewPCG(w.seed, uint64(100+i))), controllers, make(chan *machine, 1)}
		l.urges = append(l.urges, writer.urge)
		l.working.Go(func() {
			for turn := 0; ctx.Err() == nil; turn++ {
				writer.use(ctx, fmt.Sprintf("k:resting-%d-%d", i, turn))
			}
		})
	}
	w.tasks.Go(l.working.Wait)
	return l
}

// writeNow has all keys written at a controller.
func (l *restingLoad) writeNow(at *machine) {
	for _, urge := range l.urges {
		select {
		case urge <- at:
		default:
		}
	}
}

type restingWriter struct {
	*restingLoad
	rand        *rand.Rand
	controllers []history.Target
	urge        chan *machine
}

// use has a key read and written for some seconds. Its first change comes at about the time when proxies ask for it.
func (wr restingWriter) use(ctx context.Context, key string) {
	wr.writeAfter(ctx, 0, history.Op{Kind: history.Set, Key: key, Value: "first;"})
	time.Sleep(loan.Rest / 4)
	reading, stop := context.WithCancel(ctx)
	defer stop()
	for _, p := range wr.proxies {
		wr.working.Go(func() { wr.read(reading, p.target(), key) })
	}
	pause := askedAfter - briskly + time.Duration(wr.rand.Int64N(int64(loan.Rest/5)))
	for i := range writesOfKey {
		op := history.Op{Kind: history.Set, Key: key, Value: fmt.Sprintf("%d;", i)}
		if wr.rand.IntN(4) == 0 {
			op = history.Op{Kind: history.Delete, Key: key}
		}
		wr.writeAfter(ctx, pause, op)
		pause = 2*loan.Rest + time.Duration(wr.rand.Int64N(int64(4*loan.Rest)))
	}
	time.Sleep(loan.Rest / 4)
}

func (wr restingWriter) writeAfter(ctx context.Context, pause time.Duration, op history.Op) {
	at := oneOf(wr.rand, wr.controllers...)
	select {
	case <-ctx.Done():
		return
	case <-time.After(pause):
	case m := <-wr.urge:
		at = wr.w.target(m)
	}
	wr.recorder.Do(at, op)
}

// read reads a key until ctx ends. Of the reads in a row that have the same result, it records the first and the last.
func (l *restingLoad) read(ctx context.Context, at history.Target, key string) {
	var c *history.Client
	var run []history.Event
	record := func() {
		for _, e := range run {
			l.recorder.Add(e)
		}
		run = nil
	}
	defer record()
	for ; ctx.Err() == nil; time.Sleep(briskly) {
		if c == nil {
			c, _ = history.Dial(at, false, clientTimeout) // the proxy may be down
			continue
		}
		e := history.Event{Node: at.Name, Op: history.Op{Kind: history.Get, Key: key}, Call: l.recorder.Now()}
		e.Out = c.Do(e.Op, 0)
		e.Return = l.recorder.Now()
		if e.Out.Status == history.Unknown {
			c.Close()
			c = nil
			continue
		}
		if len(run) > 0 && run[0].Out != e.Out {
			record()
		}
		run = append(run[:min(len(run), 1)], e)
	}
	if c != nil {
		c.Close()
	}
}

// finish ends the load, and requires that its history is linearizable. amend may be nil.
func (l *restingLoad) finish(amend func(*history.Trial)) {
	l.cancel()
	l.working.Wait()
	trial := history.Trial{Level: linearizable.String(), Sharded: true, Workload: history.Removals, History: withoutRejected(l.recorder.History())}
	if amend != nil {
		amend(&trial)
	}
	for _, f := range trial.Judge() {
		if f.Err != nil {
			l.w.t.Errorf("the load through caches (its clock began at %s) violates %s: %.3000v", l.w.journal.stamp(l.recorder.Time(0)), f.Check, f.Err)
		}
	}
}

// borrowers are the caching proxies of a random run. The methods of nil do nothing.
type borrowers struct {
	*restingLoad
	s    *story
	rand *rand.Rand
}

// startBorrowers starts two proxies, if the cluster lends. Their load does not run yet.
func (s *story) startBorrowers() []*cachingProxy {
	if s.level != linearizable || s.plan.readLease() == 0 {
		return nil
	}
	return []*cachingProxy{s.startCachingProxy(nil), s.startCachingProxy(nil)}
}

// borrow starts the load of some proxies. It must be called at the same time as the other load starts, so that they have one clock.
func (s *story) borrow(proxies []*cachingProxy) *borrowers {
	if proxies == nil {
		return nil
	}
	return &borrowers{s.startRestingLoad(proxies...), s, rand.New(rand.NewPCG(s.seed, 4))}
}

// strike begins a fault of a proxy, and has the keys written at once.
func (b *borrowers) strike() {
	if b == nil {
		return
	}
	b.harm(oneOf(b.rand, b.proxies...))
	b.writeNow(oneOf(b.rand, b.s.machines...))
}

func (b *borrowers) harm(p *cachingProxy) {
	if p.process == nil {
		return
	}
	switch b.rand.IntN(6) {
	case 0:
		p.kill()
	case 1:
		b.s.freeze(p.machine)
	case 2:
		b.s.resetConnections(p.machine)
	default:
		p.cutOff()
	}
}

// unsettle harms a proxy in a healthy cluster, ends the tenure of a leader, and has the keys written while the sublease lasts.
// One follower has no read-lease meanwhile, so that it makes no promises.
func (b *borrowers) unsettle() {
	if b == nil {
		return
	}
	s := b.s
	follower := oneOf(b.rand, s.machines...)
	if shardsLedBy(follower) == 0 {
		s.setReadLease(follower, 0)
	}
	time.Sleep(3 * loan.Rest)
	b.harm(oneOf(b.rand, b.proxies...))
	transfers := b.rand.IntN(2) == 0
	for _, m := range s.except(follower) {
		if transfers {
			s.handOverAll(m, follower)
		} else {
			s.setReadLease(m, s.plan.readLease()-time.Millisecond)
		}
	}
	time.Sleep(4 * s.delay)
	b.writeNow(follower)
	time.Sleep(loan.Rest)
	s.net.Heal()
	b.mend()
	for _, m := range s.machines {
		s.setReadLease(m, s.plan.readLease())
	}
	s.awaitHealthy()
}

// setReadLease reloads the settings of a controller with another read-lease, and all others as they were at its start.
func (w *world) setReadLease(m *machine, length time.Duration) {
	w.journal.note("read-lease of %v is %v", m, length)
	next := w.config(m)
	next.ReadLease = length
	w.must(m.process.node.Load().Reconfigure(next))
}

// handOverAll begins to transfer the groups that one controller leads to another.
func (w *world) handOverAll(from, to *machine) {
	for _, g := range from.process.groups.list() {
		if g.Status().Role != "leader" {
			continue
		}
		w.journal.note("transfer a group from %v to %v", from, to)
		w.tasks.Go(func() {
			ctx, cancel := context.WithTimeout(w.t.Context(), loan.Rest)
			defer cancel()
			_, _ = g.Transfer(ctx, to.name) // it may have no replica
		})
	}
}

func (b *borrowers) mend() {
	if b == nil {
		return
	}
	for _, p := range b.proxies {
		p.mend()
	}
}

func (b *borrowers) finish() {
	if b == nil {
		return
	}
	b.restingLoad.finish(b.s.amend)
	for _, p := range b.proxies {
		if hits := p.hits(); hits > 0 {
			b.s.journal.note("%d gets from the cache of %v", hits, p)
		}
	}
}
