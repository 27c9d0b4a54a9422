package reconcile

import (
	"encoding/binary"
	"errors"
	"fmt"
	"math"
	"slices"
	"strings"
	"testing"
	"time"

	"go.uber.org/zap"
	"go.uber.org/zap/zaptest/observer"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/cluster"
	"github.com/attunekv/attune/consistency/disk"
	"github.com/attunekv/attune/consistency/gossip/hlc"
	"github.com/attunekv/attune/consistency/gossip/journal"
	"github.com/attunekv/attune/consistency/gossip/peers"
	"github.com/attunekv/attune/consistency/gossip/state"
	"github.com/attunekv/attune/consistency/gossip/wire"
	"github.com/attunekv/attune/kvadapter"
	"github.com/attunekv/attune/replica"
	"github.com/attunekv/attune/replica/index"
)

const (
	wall               = 1_800_000_000_000 // unix milliseconds
	sourceID, pullerID = 1, 2
)

func newReplica(t testing.TB) *replica.Replica {
	b, err := kvadapter.Open("embedded")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { b.Close() })
	return replica.Open(replica.Options{Backend: b, Seed: 1, Gen: 1, Tombstones: true})
}

// pair is two members that exchange the frames of reconciliation, and no updates or digests.
type pair struct {
	t              testing.TB
	now            time.Duration
	source, puller *member
	inFlight       []func()
	compared       int // bytes sent to find differences
	longestScan    int // the most entries that one Step has scanned
	// intercept sees a frame before it arrives: true drops it. It may be nil.
	intercept func(kind byte, body []byte) bool
}

// member is a Reconciler, its network, and a Collector that never collects.
type member struct {
	*Reconciler
	pair  *pair
	other *member
}

func newPair(t testing.TB, causal bool) *pair {
	s := &pair{t: t, now: time.Second}
	open := func(id, other uint64) *member {
		clock := hlc.New(id, wall, func() time.Duration { return s.now })
		st := state.New(state.Options{ID: id, Causal: causal, Replica: newReplica(t), Clock: clock, Log: zap.NewNop()})
		st.Synced, st.MaxSkew = true, time.Second
		table := &peers.Table{Self: id}
		table.Set([]peers.Member{{ID: other, Name: fmt.Sprint("n", other), Alive: true}}, nil)
		m := &member{pair: s}
		m.Reconciler = New(st, table, m, nil)
		m.Collector = m
		return m
	}
	s.source, s.puller = open(sourceID, pullerID), open(pullerID, sourceID)
	s.source.other, s.puller.other = s.puller, s.source
	return s
}

func (m *member) Bars(uint64) bool             { return false }
func (m *member) Lagging() bool                { return false }
func (m *member) SameHorizon(*peers.Peer) bool { return true }
func (m *member) Congested(uint64) bool        { return false }

func (m *member) SendJoined(to uint64, class cluster.Class, kind byte, first, second []byte) bool {
	return m.Send(to, class, kind, slices.Concat(first, second))
}

func (m *member) Send(_ uint64, _ cluster.Class, kind byte, body []byte) bool {
	s := m.pair
	if kind == wire.FrameCells || kind == wire.FrameCellsOf {
		s.compared += len(body)
	}
	s.inFlight = append(s.inFlight, func() {
		if s.intercept == nil || !s.intercept(kind, body) {
			for done := false; !done; {
				before := m.other.scanned
				done = m.other.Step(m.state.ID, kind, body)
				s.longestScan = max(s.longestScan, m.other.scanned-before)
			}
		}
	})
	return true
}

// run lets time pass. A frame takes a millisecond.
func (s *pair) run(d time.Duration) {
	for end := s.now + d; s.now < end; s.now += time.Millisecond {
		arriving := s.inFlight
		s.inFlight = nil
		for _, arrive := range arriving {
			arrive()
		}
		if s.now%peers.DigestEvery == 0 {
			s.puller.Tick(s.now)
		}
	}
}

func (s *pair) sync(done func(error)) { s.puller.Sync(s.puller.peers.ByID[sourceID], done) }

// mustSync runs until the puller has what the source has.
func (s *pair) mustSync() {
	s.t.Helper()
	err := errPulling
	s.sync(func(result error) { err = result })
	for end := s.now + time.Minute; err == errPulling && s.now < end; {
		s.run(time.Millisecond)
	}
	if err != nil || s.puller.state.Cell() != s.source.state.Cell() {
		s.t.Fatalf("they do not agree: %v, %+v", err, s.puller.Stats())
	}
}

func (m *member) set(key string, value []byte) {
	st := m.state
	c := attune.Change{Key: attune.Key{Text: []byte(key), Hash: st.Replica.Hash([]byte(key))}, Item: attune.Item{Value: value, Size: len(value)}, Prior: attune.AnyVersion}
	c.Stamp(st.Clock.Stamp(m.pair.now, 0))
	if applied, err := st.Publish(&c, m.pair.now); !applied {
		m.pair.t.Fatal(key, err)
	}
}

// stock gives members the same n items, without an update.
func stock(n int, members ...*member) {
	for i := range n {
		text := fmt.Appendf(nil, "stock%07d", i)
		c := attune.Change{Key: attune.Key{Text: text}, Item: attune.Item{Value: text[5:], Size: 7}, Prior: attune.AnyVersion}
		c.Stamp(hlc.VersionAt(wall-3600_000) + attune.Version(i)<<hlc.NodeBits)
		for _, m := range members {
			c.Key.Hash = m.state.Replica.Hash(text)
			m.state.Merge(&c, 0)
		}
	}
}

// TestSimPullKeepsLittleAside: beyond a bound, values stay where they are.
func TestSimPullKeepsLittleAside(t *testing.T) {
	const asideBytes = 100 << 10
	s := newPair(t, true)
	s.puller.state.Aside = asideBytes
	const n = 10_000
	value := []byte(strings.Repeat("v", 100))
	for i := range n {
		s.source.set(fmt.Sprintf("stock%07d", i), value)
	}
	s.mustSync()
	b := s.puller.state
	gone, there := 0, 0
	for i := range n {
		key := attune.Key{Text: fmt.Appendf(nil, "stock%07d", i)}
		key.Hash = b.Replica.Hash(key.Text)
		it, err := b.Replica.Get(t.Context(), key, nil, false)
		switch {
		case errors.Is(err, replica.ErrMissing) && it.Size == 100:
			gone++
		case err == nil && len(it.Value) == 100:
			there++
		default:
			t.Fatalf("%s: %+v, %v", key.Text, it, err)
		}
	}
	if there*100 < asideBytes || there*100 > asideBytes+2*recordsBytes || gone+there != n {
		t.Errorf("%d values arrived and %d did not", there, gone)
	}
}

// At causal, the evictions of items make room before a pull ends. Deletes and the removal of a rule wait for its end.
func TestSimPullAppliesOnlyEvictionsEarly(t *testing.T) {
	const n = 3000
	s := newPair(t, true)
	stock(n, s.source, s.puller)
	source, here := s.source.state, s.puller.state.Replica
	rule, err := here.Index.PrefixRule([]byte("flushed:"))
	if err != nil {
		t.Fatal(err)
	}
	rule.Stamp(source.Clock.Stamp(s.now, 0))
	source.Merge(&rule, s.now)
	s.puller.state.Merge(&rule, s.now)
	remove := func(h attune.KeyHash, evict bool) {
		v := source.Replica.Index.MarkOf(h).Version()
		c := attune.Change{Key: attune.Key{Hash: h}, Item: attune.Item{Deleted: true, Version: v}, Prior: v}
		if !evict {
			c.Item.Version = source.Clock.Stamp(s.now, 0)
		}
		if applied, err := source.Publish(&c, s.now); !applied {
			t.Fatal(err)
		}
	}
	remove(rule.Key.Hash, true)
	for i := range n {
		remove(here.Hash(fmt.Appendf(nil, "stock%07d", i)), i%3 != 0)
	}
	s.intercept = func(byte, []byte) bool {
		s.source.set("new", nil) // the pull waits for these updates
		return false
	}
	s.sync(nil)
	s.run(roundAfter / 2)
	if s.puller.pull == nil || here.Len() != n/3 || !here.Index.HasPrefixes() {
		t.Errorf("%d items and %d rules are left, want %d and 1; %+v", here.Len(), here.Index.Prefixes(), n/3, s.puller.Stats())
	}
	s.intercept = nil
	s.mustSync()
}

// TestSimPullFails with the reason if the source leaves, is busy, or never responds.
func TestSimPullFails(t *testing.T) {
	try := func(why error, spoil func(s *pair)) {
		t.Helper()
		s := newPair(t, false)
		stock(10_000, s.source)
		var got error
		called := 0
		spoil(s)
		s.sync(func(err error) { got, called = err, called+1 })
		s.run(time.Minute)
		if !errors.Is(got, why) || called != 1 {
			t.Errorf("got %v, %d times, want %v", got, called, why)
		}
	}
	says := func(body func(q *request) []byte) func(s *pair) {
		return func(s *pair) {
			s.intercept = func(kind byte, b []byte) bool {
				if kind != wire.FrameCells && kind != wire.FrameWant {
					return false
				}
				q, _ := parseRequest(kind, b)
				s.puller.Step(sourceID, wire.FrameCellsOf, body(&q))
				return true
			}
		}
	}
	head := func(q *request, flags byte) *answer { // as in the frame
		return &answer{session: q.session, number: q.number, flags: flags}
	}
	try(nil, func(*pair) {})
	try(errPeerGone, func(s *pair) { s.puller.peers.ByID[sourceID].Alive = false })
	try(errPeerSilent, func(s *pair) {
		s.intercept = func(kind byte, _ []byte) bool { return kind == wire.FrameWant }
	})
	try(errPeerBusy, func(s *pair) {
		for i := range uint64(servedAtOnce) {
			s.source.serving[i] = &served{last: time.Hour}
		}
	})
	try(errPeerBusy, says(func(q *request) []byte { return head(q, isBusy).append(nil) }))
	try(errPeerFrame, says(func(q *request) []byte { return head(q, 0).append(nil) }))
	try(errPeerFrame, says(func(q *request) []byte { return head(q, hasVector).append(nil) }))
	try(errPeerFrame, says(func(q *request) []byte { return append(head(q, hasVector).append(nil), 1, 2, 3) }))
	try(errPeerSilent, says(func(q *request) []byte { q.session++; return head(q, hasVector).append(nil) }))
}

// TestSimReconciliationLogsNames: an operator knows peers by their names, not by their ids.
func TestSimReconciliationLogsNames(t *testing.T) {
	s := newPair(t, false)
	stock(100, s.source)
	lines, logs := observer.New(zap.InfoLevel)
	s.puller.state.Log = zap.New(lines)
	s.mustSync()
	s.sync(func(error) {})
	s.puller.fail(errPeerGone, s.now)
	for _, line := range []string{"reconciliation with a peer failed", "reconciled with a peer"} {
		if got := logs.FilterMessage(line).All(); len(got) == 0 || got[0].ContextMap()["peer"] != "n1" {
			t.Errorf("%s: %v, want peer n1", line, got)
		}
	}
}

// TestSimOnePullAtATime: a second sync is refused, and one that is asked for ends what
// the member began for itself.
func TestSimOnePullAtATime(t *testing.T) {
	s := newPair(t, false)
	stock(10_000, s.source)
	var errs []error
	s.puller.begin(s.puller.peers.ByID[sourceID], nil, s.now)
	s.sync(func(err error) { errs = append(errs, err) })
	s.sync(func(err error) { errs = append(errs, err) })
	s.run(10 * time.Second)
	if n := s.puller.state.Replica.Len(); len(errs) != 2 || !errors.Is(errs[0], errPulling) || errs[1] != nil || n != 10_000 {
		t.Errorf("errors %v, %d items", errs, n)
	}
}

// TestSimPullTakesAnotherRound if intermediate updates are lost: for the keys that changed since, not
// for the buffered records.
func TestSimPullTakesAnotherRound(t *testing.T) {
	s := newPair(t, true)
	stock(5000, s.source, s.puller)
	for i := range 20_000 {
		s.source.set(fmt.Sprintf("stock%07d", i), fmt.Append(nil, "new", i))
	}
	rounds, later := 0, 0
	s.intercept = func(kind byte, body []byte) bool {
		p := s.puller.pull
		rounds = max(rounds, p.round)
		if p.round > 1 && kind == wire.FrameRecords {
			later += len(body)
		}
		if kind == wire.FrameWant && p.round == 1 {
			s.source.set(fmt.Sprint("between", p.window.number), []byte("new"))
		}
		return false
	}
	s.mustSync()
	if pulls := s.puller.Stats().Done; rounds != 2 || later == 0 || later > 10_000 || pulls != 1 {
		t.Errorf("%d rounds, %d bytes of records in the second, %d pulls", rounds, later, pulls)
	}
	st := s.puller.state
	cells := slices.Clone(st.Cells())
	st.Rescan()
	if !slices.Equal(cells, st.Cells()) || st.Hash() != s.source.state.Hash() || st.Replica.Index.Digest() != s.source.state.Replica.Index.Digest() {
		t.Error("the sketch is not that of the index, or vector or index are not the source's")
	}
}

// FuzzReconcileFrames: whatever comes, a member neither panics nor does what it was
// not asked.
func FuzzReconcileFrames(f *testing.F) {
	cells := &request{kind: wire.FrameCells, session: 1, number: 1, cells: 32, flags: withVector}
	f.Add(byte(0), cells.append(nil))
	f.Add(byte(0), (&request{kind: wire.FrameCells, session: 1, number: 2, parts: 16, first: 3, count: 9, cells: 5}).append(nil))
	f.Add(byte(2), (&request{kind: wire.FrameWant, session: 1, number: 3, keys: []uint64{1, 2}}).append(nil))
	a := (&answer{session: 7, number: 1, flags: hasVector, floor: 3, horizon: 2, vector: []wire.Dependency{{Origin: 1, Seq: 2}, {Origin: 3, Seq: 4}}}).append(nil)
	a = a[:len(a):len(a)] // each gets memory of its own
	s := newPair(f, false)
	stock(300, s.source)
	f.Add(byte(1), appendCells(a, 300, s.source.state.Cells()[:40]))
	f.Add(byte(1), appendList(a, nil))
	var key uint64
	for i := range index.Segments {
		s.source.state.Replica.Index.Cursor(i, i+1).Marks(1<<30, func(h attune.KeyHash, _ index.Mark) { key = state.SketchKey(h) })
	}
	record := append(a, 1)
	s.source.state.Replica.Fetch(key, nil, func(h replica.Held) { record = wire.AppendEntry(record, &h, false) })
	f.Add(byte(3), record)
	f.Fuzz(func(t *testing.T, kind byte, body []byte) {
		s := newPair(t, false)
		s.sync(func(error) {})
		p := s.puller.pull
		p.session = 7
		asked := &p.window.open[0]
		if kind%4 == 3 {
			asked.kind, asked.keys = wire.FrameWant, []uint64{key}
			p.parts, p.search = 1, search{stage: decodedWhole}
		} else if len(body)%2 == 0 {
			asked.parts, asked.count = 8, 1
			p.parts, p.search = 8, search{stage: comparingParts, parts: 8, next: 1, cells: firstCells}
		}
		s.puller.Step(sourceID, wire.FrameCells+kind%4, body)
		s.run(time.Second)
	})
}

func TestPartWithOverflowingCountIsMalformed(t *testing.T) {
	r := wire.NewReader(append(binary.AppendUvarint(nil, 1<<60), 1))
	if _, ok := readPart(&r); ok {
		t.Error("2^60 items in no bytes were accepted")
	}
}

// BenchmarkReconcile is what it takes to find d differing items among n, in bytes,
// next to a list of all and to a Merkle tree of fanout 16 and 8-byte hashes.
func BenchmarkReconcile(b *testing.B) {
	const n = 1_000_000
	s := newPair(b, false)
	stock(n, s.source, s.puller)
	next := 0
	for _, d := range []int{1, 10, 100, 1000, 10_000, 100_000} {
		b.Run(fmt.Sprintf("d=%d", d), func(b *testing.B) {
			s.compared = 0
			for range b.N {
				b.StopTimer()
				for range d {
					next++
					s.source.set(fmt.Sprint("new", next), []byte("new"))
				}
				s.run(servedFor)
				b.StartTimer()
				s.mustSync()
			}
			bytes := s.compared
			levels := math.Log(float64(n)/float64(d))/math.Log(16) + 1
			b.ReportMetric(float64(bytes)/float64(b.N), "wire-B")
			b.ReportMetric(float64(bytes)/float64(b.N*d), "wire-B/d")
			b.ReportMetric(float64(n*itemBytes), "list-B")
			b.ReportMetric(float64(d)*levels*16*8+float64(d*itemBytes), "merkle-B")
		})
	}
}

// digest gives the puller a digest of the source, and reports whether a pull is planned or has begun since the start.
func (s *pair) digest(d *wire.Digest) (pulls bool) {
	r := s.puller
	p := r.peers.ByID[sourceID]
	p.Update(d, r.state.Clock, s.now)
	r.OnDigest(p, s.now)
	s.run(peers.DigestEvery)
	return r.source != 0 || s.compared > 0
}

// While the source drops tombstones that the puller has dropped already, they differ, but have not diverged.
func TestOnlyALastingDifferenceIsReconciled(t *testing.T) {
	s := newPair(t, false)
	var d wire.Digest
	for d.Cell.Sum = 20; d.Cell.Sum > 1; d.Cell.Sum-- {
		for range 2 {
			if s.digest(&d) {
				t.Fatal("a pull for a difference that changes")
			}
		}
	}
	for began := s.now; !s.digest(&d); {
		if s.now-began > differFor {
			t.Fatal("no pull for a difference that stays")
		}
	}
}

// Tombstones that only one member has are a difference that no pull removes. It must not keep both scanning.
func TestSimScansForADifferenceAreSpacedOut(t *testing.T) {
	const items = 300_000
	s := newPair(t, false)
	stock(items, s.source, s.puller)
	stock(items+2*state.SketchCells, s.puller)
	d := wire.Digest{Cell: s.source.state.Cell()}
	untilNextPull := func() time.Duration {
		began := s.now
		for done := s.puller.Stats().Done; s.puller.Stats().Done == done; s.digest(&d) {
			if s.now-began > time.Minute {
				t.Fatal("no pull for a difference that stays")
			}
		}
		return s.now - began
	}
	if first, second := untilNextPull(), untilNextPull(); first >= items*restPerItem || second < items*restPerItem {
		t.Errorf("the first pull has ended after %v, and the second %v later", first, second)
	}
	s.source.set("missed", []byte("v"))
	d = wire.Digest{Entries: s.source.state.Vector(), Hash: s.source.state.Hash()}
	if took := untilNextPull(); took >= items*restPerItem {
		t.Errorf("the pull for a missing update has ended after %v", took)
	}
}

// At causal, a write reaches a peer only together with its sequence number, or later writes could not name it as their
// cause. That number is not sent before the write is in the journal.
func TestAnUnjournaledWriteIsNotInstalled(t *testing.T) {
	s := newPair(t, true)
	j, err := journal.Open(disk.Options{Dir: t.TempDir(), Sync: disk.OS})
	if err != nil {
		t.Fatal(err)
	}
	defer j.Close()
	err = j.Start(disk.Identity{ID: sourceID, Name: "source", Gen: 1, Seed: 1, Cluster: [16]byte{1}})
	if err := errors.Join(err, s.source.state.Load(t.Context(), j)); err != nil {
		t.Fatal(err)
	}
	s.source.set("k", []byte("v"))
	s.sync(func(result error) { err = result })
	s.run(2 * maxRounds * roundAfter)
	if items := s.puller.state.Replica.Len(); items != 0 || err == nil {
		t.Errorf("the puller has %d items, and the error %v", items, err)
	}
}

// Under load a peer may be ahead by more updates than a ring usually holds. They need no pull while they arrive.
func TestOnlyALagWithoutProgressIsReconciled(t *testing.T) {
	s := newPair(t, false)
	ahead := []wire.Dependency{{Origin: sourceID, Seq: 1 << 30}}
	d := wire.Digest{Entries: ahead, Hash: wire.Mix(sourceID, ahead[0].Seq)}
	for i := range 60 {
		s.source.set(fmt.Sprint(i), []byte("v"))
		s.puller.state.Receive(wire.AppendUpdate([]byte{0}, wire.Update{}, s.source.state.Ring.At(uint64(i))))
		if s.digest(&d) {
			t.Fatal("a pull while updates arrive")
		}
	}
	for began := s.now; !s.digest(&d); {
		if s.now-began > farLagFor {
			t.Fatal("no pull, although no update arrives")
		}
	}
}

// The records of a long causal pull wait in the temporary file, and still take effect together. A pull that fails frees
// them.
func TestSimPullSpillsWhatDoesNotFit(t *testing.T) {
	const n, asideBytes = 40_000, 100 << 10
	s := newPair(t, true)
	stock(n, s.source)
	here := s.puller.state.Replica
	s.puller.state.Aside = asideBytes
	s.intercept = func(byte, []byte) bool { return here.Spill().Used() > 0 }
	var failed error
	s.sync(func(err error) { failed = err })
	s.run(time.Minute)
	if failed != errPeerSilent || here.Spill().Used() != 0 {
		t.Fatalf("the pull has ended with %v, and left %d bytes", failed, here.Spill().Used())
	}
	s.intercept = func(byte, []byte) bool {
		if here.Len() > 0 || s.puller.Bytes() > asideBytes+spillEvery {
			t.Fatalf("%d items have taken effect, and %d bytes wait in memory", here.Len(), s.puller.Bytes())
		}
		return false
	}
	s.mustSync()
	if used := here.Spill().Used(); used != 0 {
		t.Errorf("%d bytes are left", used)
	}
}

// A full cache evicts old items, whose tombstones any pass drops. A member that has missed that must neither list all of
// these items, nor keep tombstones for them.
func TestSimPullDropsObsoleteItemsWithoutTombstones(t *testing.T) {
	const n = 30_000
	for _, causal := range []bool{false, true} {
		s := newPair(t, causal)
		source, here := s.source.state, s.puller.state.Replica
		stock(n, s.puller)
		rule, _ := here.Index.PrefixRule([]byte("stock"))
		rule.Stamp(s.puller.state.Clock.Stamp(s.now, 0))
		s.puller.state.Merge(&rule, s.now)
		s.run(time.Second)
		source.SetHorizon(source.Clock.Stamp(s.now, 0))
		for i := range n {
			s.source.set(fmt.Sprint("new", i), []byte("v"))
		}
		s.intercept = func(byte, []byte) bool {
			tookEffect := here.Index.Prefixes() == 0 || (causal && here.Len() != n)
			if listed := len(s.puller.pull.obsolete); listed > 0 || here.Index.Tombstones() > 1 || tookEffect {
				t.Fatalf("causal %t: %d items are listed, beside %+v", causal, listed, here.Stats())
			}
			return false
		}
		s.mustSync()
		if dropped := s.puller.Stats().Obsolete; here.Len() != n || here.Index.Tombstones() != 0 || dropped != n+1 {
			t.Errorf("causal %t: %d items were dropped, and %+v is left", causal, dropped, here.Stats())
		}
	}
}

// A pull that only drops items has made progress, and the next peer may lack further ones.
func TestPullThatDropsItemsEndsTheBackoff(t *testing.T) {
	s := newPair(t, false)
	stock(1, s.puller)
	s.run(time.Second)
	s.source.state.SetHorizon(s.source.state.Clock.Stamp(s.now, 0))
	s.puller.backoff.period = maxPullBackoff
	s.mustSync()
	if dropped := s.puller.Stats().Obsolete; dropped != 1 || s.puller.backoff.period != 0 {
		t.Errorf("%d items were dropped, and the next pull waits for %v", dropped, s.puller.backoff.period)
	}
}

// The sketch of the source has only a part of its items when the request arrives.
func TestPullRightAfterAFlushGetsAllItems(t *testing.T) {
	s := newPair(t, false)
	for i := range 4 * state.RescanSlice {
		s.source.set(fmt.Sprint("flushed", i), []byte("v"))
	}
	floor := s.source.state.Clock.Stamp(s.now, 0)
	for i := range 20 {
		s.source.set(fmt.Sprint("later", i), []byte("v"))
	}
	s.source.state.RaiseFloor(floor)
	s.mustSync()
	if n := s.puller.state.Replica.Len(); n != 20 {
		t.Errorf("%d items have arrived, want 20", n)
	}
}
