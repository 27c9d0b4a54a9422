package sim

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"time"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/consistency/gossip/wire"
)

// Options configure the cluster and the faults of Simulate.
type Options struct {
	Nodes  int  // controllers
	Causal bool // else eventual

	Writes  int     // how many, each of a key of its own
	Rate    float64 // writes per second, of all controllers together
	Writers int     // controllers that are written to; 0: all, but at most 100
	Value   int     // bytes of a value

	// Delay is the mean time that a frame takes from one controller to another: half
	// of it, and an exponential time of that mean besides.
	Delay time.Duration
	// Loss, Duplicate and Reorder are shares of frames, 0 to 1. TCP knows none of it:
	// they stand for connections that break.
	Loss, Duplicate, Reorder float64
	// Churn is controllers killed per second during the writes, writers included. They
	// restart 2 s later without data.
	Churn float64
	// Partition is how long the cluster is split in halves, from the middle of the writes
	// on.
	Partition time.Duration
	// Skew is how far wall clocks are off at the start, either way.
	Skew time.Duration
	// Limit is how long after the last write the cluster has to agree.
	Limit time.Duration
	// Seed decides everything: runs of one seed are the same.
	Seed uint64
	// Progress is called now and then, with the simulated time; nil: never.
	Progress func(at time.Duration)
}

// Report is the result of [Simulate]. Times are simulated.
type Report struct {
	Nodes    int
	Seed     uint64
	Level    string
	Writes   int           // made
	Complete int           // that reached every live controller
	Lost     int           // on no controller: their origin died before replicating
	Agreed   bool          // all live controllers held the same at the end
	Took     time.Duration // from the last write until then

	// ToAll is the time from a write to when every live controller had it, ToEach to
	// when one had it.
	ToAll, ToEach Quantiles
	// Reach is the share of controllers that have a write, by the time since.
	Reach []Point

	// Idle and Busy are a controller's traffic per second before and during the writes,
	// without TCP overhead. Traffic after the last write counts as Busy, except digests,
	// which never stop. Busiest is Busy of the controller that sends most.
	Idle, Busy []Traffic
	Busiest    float64
	// PerWrite is the bytes sent per write and controller. Copies is how often a controller
	// receives a write.
	PerWrite, Copies float64

	Resent, HeldBack, Overflowed, Reconciles uint64
}

// Quantiles are of times.
type Quantiles struct{ P50, P90, P99, Max time.Duration }

// Point is one of a curve.
type Point struct {
	After time.Duration
	Share float64
}

// Traffic is the outgoing traffic of a controller for one purpose.
type Traffic struct {
	Purpose       string
	Bytes, Frames float64 // per second
}

// purposes are those of the kinds of frames.
var purposes = []struct {
	name  string
	kinds []byte
}{
	{"updates", []byte{wire.FrameUpdates, wire.FrameMissing}},
	{"digests", []byte{wire.FrameDigest, wire.FrameFull}},
	{"reconcile", []byte{wire.FrameCells, wire.FrameCellsOf, wire.FrameWant, wire.FrameRecords}},
	{"cut", []byte{wire.FrameGC}},
}

const (
	warmup   = 2 * time.Second
	idleFor  = 3 * time.Second
	downtime = 2 * time.Second // downtime of a killed controller
	step     = 20 * time.Millisecond
)

func (o *Options) check() error {
	o.Writers = cmp.Or(o.Writers, min(o.Nodes, 100))
	o.Limit = cmp.Or(o.Limit, 2*time.Minute)
	switch {
	case o.Nodes < 1 || o.Nodes > 20000:
		return fmt.Errorf("%d nodes: choose 1 to 20000", o.Nodes)
	case o.Writers < 1 || o.Writers > o.Nodes:
		return fmt.Errorf("%d writers of %d nodes", o.Writers, o.Nodes)
	case o.Writes < 1 || !(o.Rate > 0):
		return errors.New("nothing to simulate: writes and rate must be more than 0")
	case o.Value < 0 || o.Value > 1<<20:
		return fmt.Errorf("values of %d bytes: choose 0 to 1 MiB", o.Value)
	case !share(o.Loss) || !share(o.Duplicate) || !share(o.Reorder) || o.Loss == 1:
		return errors.New("loss, duplicates and reordering are shares of the frames: choose 0 to 1, and not all for loss")
	case o.Churn < 0 || o.Delay < 0 || o.Partition < 0 || o.Skew < 0:
		return errors.New("churn, delay, partition and skew must not be negative")
	case o.Churn > 0 && o.Nodes < 3:
		return errors.New("churn needs at least 3 nodes")
	}
	return nil
}

func share(x float64) bool { return x >= 0 && x <= 1 }

// Simulate runs a cluster of controllers in this process: their replication, repair and
// reconciliation, with simulated network, clocks and membership. It returns the cause of
// ctx when ctx ends. Other errors: invalid options.
func Simulate(ctx context.Context, o Options) (Report, error) {
	if err := o.check(); err != nil {
		return Report{}, err
	}
	m := newMeter(o)
	if err := m.run(ctx); err != nil {
		return Report{}, err
	}
	return m.report(), nil
}

// meter runs a simulation and measures it.
type meter struct {
	o   Options
	s   *Net
	rep Report

	keys      []string
	writes    []write
	byVersion map[attune.Version]int
	has       map[*Node][]uint64 // bits: the writes it has
	members   map[*Node]bool     // live, and synced
	toAll     times
	toEach    times
	was       []Sent // of each slot, when counting began
	mid       []Sent // and when the last write was made
	received  uint64 // updates, by the cores that were tallied
}

type write struct {
	at   time.Duration
	lack int  // members that do not have it
	done bool // all had it once
}

func newMeter(o Options) *meter {
	m := &meter{
		o: o, byVersion: make(map[attune.Version]int), has: make(map[*Node][]uint64), members: make(map[*Node]bool),
	}
	m.s = New(Config{
		Seed: o.Seed, Size: o.Nodes, Causal: o.Causal, Delay: o.Delay,
		Loss: o.Loss, Dup: o.Duplicate, Reorder: o.Reorder, Skew: o.Skew, Drift: 1e-5,
	})
	m.s.stored, m.s.OnSynced = m.stored, m.joined
	for _, n := range m.s.Nodes {
		m.has[n] = make([]uint64, (o.Writes+63)/64)
		m.members[n] = true
	}
	m.keys = m.pickKeys()
	m.was, m.mid = make([]Sent, o.Nodes), make([]Sent, o.Nodes)
	return m
}

// pickKeys takes keys that fall into few segments of the index: each segment that
// has any takes a page, and there are thousands of indexes in this process.
func (m *meter) pickKeys() (keys []string) {
	segments := uint64(min(m.o.Writes/100+1, 256))
	for i := 0; len(keys) < m.o.Writes; i++ {
		key := fmt.Sprintf("key-%08d", i)
		if m.s.Nodes[0].Replica.Hash([]byte(key))[0]>>56 < segments {
			keys = append(keys, key)
		}
	}
	return keys
}

func (m *meter) run(ctx context.Context) error {
	if err := m.pass(ctx, warmup); err != nil {
		return err
	}
	m.count(m.was)
	if err := m.pass(ctx, idleFor); err != nil {
		return err
	}
	m.count(m.mid)
	m.rep.Idle, _, _ = m.counted(idleFor)
	m.count(m.was)
	began := m.s.Now
	m.schedule()
	length := time.Duration(float64(m.o.Writes) / m.o.Rate * float64(time.Second))
	if err := m.pass(ctx, length); err != nil {
		return err
	}
	last := m.s.Now
	m.count(m.mid)
	if m.o.Partition > 0 {
		if err := m.pass(ctx, max(began+length/2+m.o.Partition-m.s.Now, 0)); err != nil {
			return err
		}
	}
	for !m.converged() && m.s.Now < last+m.o.Limit {
		if err := m.pass(ctx, step); err != nil {
			return err
		}
	}
	m.rep.Took = m.s.Now - last
	m.rep.Agreed = m.s.Agreed()
	total := 0.0
	m.rep.Busy, m.rep.Busiest, total = m.counted(length)
	m.rep.PerWrite = total / float64(m.o.Nodes) / float64(max(len(m.writes), 1))
	return nil
}

// pass advances the time by d, unless ctx ends.
func (m *meter) pass(ctx context.Context, d time.Duration) error {
	for end := m.s.Now + d; m.s.Now < end; {
		if ctx.Err() != nil {
			return context.Cause(ctx)
		}
		if m.o.Progress != nil {
			m.o.Progress(m.s.Now)
		}
		m.s.Run(min(step, end-m.s.Now))
	}
	return nil
}

// schedule plans the writes and faults.
func (m *meter) schedule() {
	writers := m.s.Rand.Perm(m.o.Nodes)[:m.o.Writers]
	for i := range m.o.Writes {
		at := time.Duration(float64(i) / m.o.Rate * float64(time.Second))
		m.s.After(at, func() { m.write(m.keys[i], writers[m.s.Rand.IntN(len(writers))]) })
	}
	length := time.Duration(float64(m.o.Writes) / m.o.Rate * float64(time.Second))
	if m.o.Churn > 0 {
		for at := 0.5 / m.o.Churn; at < length.Seconds(); at += 1 / m.o.Churn {
			m.s.After(time.Duration(at*float64(time.Second)), func() { m.kill(m.s.Rand.IntN(m.o.Nodes)) })
		}
	}
	if m.o.Partition > 0 {
		m.s.After(length/2, func() { m.s.Partition(Between(m.o.Nodes / 2)) })
		m.s.After(length/2+m.o.Partition, func() { m.s.Partition(nil) })
	}
}

func (m *meter) write(key string, slot int) {
	n := m.s.Nodes[slot]
	for i := 1; !m.members[n]; i++ { // its clients go to another
		n = m.s.Nodes[(slot+i)%len(m.s.Nodes)]
	}
	// Its copies are counted when the stores receive it, before its version is known here.
	m.writes = append(m.writes, write{at: m.s.Now, lack: len(m.members)})
	v := n.Set(key, make([]byte, m.o.Value))
	m.byVersion[v] = len(m.writes) - 1
	m.stored(n, v)
}

// stored notes that n has a write.
func (m *meter) stored(n *Node, v attune.Version) {
	i, known := m.byVersion[v]
	if !known {
		return // just being written
	}
	bits := m.has[n]
	if bits[i/64]&(1<<(i%64)) != 0 {
		return
	}
	bits[i/64] |= 1 << (i % 64)
	w := &m.writes[i]
	if !m.members[n] {
		return
	}
	after := m.s.Now - w.at
	m.toEach.add(after)
	w.lack--
	if w.lack == 0 && !w.done {
		w.done = true
		m.rep.Complete++
		m.toAll.add(after)
	}
}

func (m *meter) lacks(n *Node, i int) bool { return m.has[n][i/64]&(1<<(i%64)) == 0 }

// kill ends a controller, which restarts without data.
func (m *meter) kill(slot int) {
	n := m.s.Nodes[slot]
	if !m.members[n] || len(m.members) <= 2 {
		return
	}
	m.tally(n)
	m.s.Crash(slot)
	delete(m.members, n)
	for i := range m.writes {
		w := &m.writes[i]
		switch {
		case w.done, !m.lacks(n, i):
		default:
			w.lack--
			if w.lack == 0 {
				w.done = true
				m.rep.Complete++
				m.toAll.add(m.s.Now - w.at)
			}
		}
	}
	clear(m.has[n])
	m.s.After(downtime, func() { m.s.Restart(slot) })
}

// joined counts a joining node, which has the data of its source.
func (m *meter) joined(n *Node) {
	m.members[n] = true
	for i := range m.writes {
		if m.lacks(n, i) {
			m.writes[i].lack++
		}
	}
}

// converged reports whether replication has ended: each write is on all nodes or on none.
func (m *meter) converged() bool {
	if len(m.members) < m.o.Nodes {
		return false
	}
	for i := range m.writes {
		if w := &m.writes[i]; !w.done && w.lack < len(m.members) {
			return false
		}
	}
	return m.s.Agreed()
}

// count records the traffic of each controller so far.
func (m *meter) count(in []Sent) {
	for i, n := range m.s.Nodes {
		in[i] = n.Sent
	}
}

// counted is what a controller sent per second, what the busiest did, and how many
// bytes all sent together: since was, and of digests until mid.
func (m *meter) counted(d time.Duration) (per []Traffic, busiest, total float64) {
	seconds := d.Seconds()
	of := make([]float64, len(m.s.Nodes))
	for _, p := range purposes {
		t := Traffic{Purpose: p.name}
		for i, n := range m.s.Nodes {
			until := &n.Sent
			if p.name == "digests" {
				until = &m.mid[i]
			}
			for _, kind := range p.kinds {
				bytes := float64(until.Bytes(kind) - m.was[i].Bytes(kind))
				of[i] += bytes
				t.Bytes += bytes
				t.Frames += float64(until.Frames(kind) - m.was[i].Frames(kind))
			}
		}
		total += t.Bytes
		t.Bytes /= seconds * float64(len(of))
		t.Frames /= seconds * float64(len(of))
		per = append(per, t)
	}
	return per, slices.Max(of) / seconds, total
}

func (m *meter) report() Report {
	r := &m.rep
	r.Nodes, r.Seed, r.Writes = m.o.Nodes, m.o.Seed, len(m.writes)
	r.Level = "eventual"
	if m.o.Causal {
		r.Level = "causal"
	}
	for i := range m.writes {
		if w := &m.writes[i]; !w.done && w.lack == len(m.members) {
			r.Lost++
		}
	}
	r.ToAll, r.ToEach = m.toAll.quantiles(), m.toEach.quantiles()
	r.Reach = m.toEach.curve(len(m.writes) * m.o.Nodes)
	for _, n := range m.s.Live() {
		m.tally(n)
	}
	if others := float64(len(m.writes)) * float64(m.o.Nodes-1); others > 0 {
		r.Copies = float64(m.received) / others
	}
	return *r
}

// tally adds the metrics of a core at its end to the report.
func (m *meter) tally(n *Node) {
	st := n.Core.Status()
	m.received += st.State.Received
	m.rep.Resent += st.Spread.Resent
	m.rep.HeldBack += st.State.HeldBack
	m.rep.Overflowed += st.State.Overflowed
	m.rep.Reconciles += st.Reconcile.Done
}

// times counts times in buckets that are 1/32 of an octave wide.
type times struct {
	buckets []uint64
	n       uint64
	longest time.Duration
}

const perOctave = 32

func (t *times) add(d time.Duration) {
	i := 0
	if d > time.Microsecond {
		i = int(math.Log2(float64(d)/1e3) * perOctave)
	}
	if i >= len(t.buckets) {
		t.buckets = append(t.buckets, make([]uint64, i+1-len(t.buckets))...)
	}
	t.buckets[i]++
	t.n++
	t.longest = max(t.longest, d)
}

// upTo is the longest time that bucket i counts.
func upTo(i int) time.Duration { return time.Duration(math.Exp2(float64(i+1)/perOctave) * 1e3) }

func (t *times) quantiles() Quantiles {
	at := func(q float64) time.Duration {
		need, sum := uint64(math.Ceil(q*float64(t.n))), uint64(0)
		for i, n := range t.buckets {
			sum += n
			if sum >= need && n > 0 {
				return min(upTo(i), t.longest)
			}
		}
		return t.longest
	}
	return Quantiles{at(0.5), at(0.9), at(0.99), t.longest}
}

// curve is the cumulative share of all, by latency.
func (t *times) curve(all int) (points []Point) {
	sum := uint64(0)
	for i, n := range t.buckets {
		sum += n
		if n > 0 {
			points = append(points, Point{min(upTo(i), t.longest), min(float64(sum)/float64(all), 1)})
		}
	}
	return slices.Clip(points)
}
