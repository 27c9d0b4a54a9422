package core_test

import (
	"context"
	"errors"
	"fmt"
	"os"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/consistency/codec"
	"github.com/attunekv/attune/consistency/disk"
	"github.com/attunekv/attune/consistency/gossip/core"
	"github.com/attunekv/attune/consistency/gossip/hlc"
	"github.com/attunekv/attune/consistency/gossip/journal"
	"github.com/attunekv/attune/consistency/gossip/sim"
	"github.com/attunekv/attune/consistency/gossip/state"
	"github.com/attunekv/attune/consistency/gossip/wire"
)

// life is one life of a member with a data-dir, without its engine: what the engine's
// goroutines do, the test does.
type life struct {
	*lone
	j *journal.Journal
}

// live begins a life in dir, with a clock that shows wall at first. It knows of
// another member, 2.
func live(t testing.TB, dir string, causal bool, wall int64) *life {
	t.Helper()
	r := newReplica(t)
	return liveOver(t, dir, state.Options{Causal: causal, Replica: r}, wall, r.Queue())
}

// liveOver is live with another replica.
func liveOver(t testing.TB, dir string, o state.Options, wall int64, queue core.Queue) *life {
	t.Helper()
	j, err := journal.Open(disk.Options{Dir: dir, Sync: disk.OS})
	if err != nil {
		t.Fatal(err)
	}
	if _, known := j.Identity(); !known {
		if err := j.Start(disk.Identity{ID: 1, Name: "one", Gen: 1, Seed: 1, Cluster: [16]byte{1}}); err != nil {
			t.Fatal(err)
		}
	}
	l := &life{newLone(t, o, wall), j}
	if err := l.Load(t.Context(), j, queue); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(l.end)
	return l
}

func (l *life) end() { l.j.Close() }

// set writes as the engine does, without waiting for the journal.
func (l *lone) set(key, value string) attune.Version {
	c := attune.Change{Key: attune.Key{Text: []byte(key)}, Item: attune.Item{Value: []byte(value), Size: len(value)}, Prior: attune.AnyVersion}
	c.Key.Hash = l.replica.Hash(c.Key.Text)
	if applied, err := l.Commit(nil, &c, state.Blind, 0); !applied || err != nil {
		l.t.Fatal(applied, err)
	}
	return c.Item.Version
}

func (l *life) get(key string) string {
	k := attune.Key{Text: []byte(key), Hash: l.replica.Hash([]byte(key))}
	it, err := l.replica.Get(context.Background(), k, nil, false)
	if err != nil {
		l.t.Error(err)
	}
	return string(it.Value)
}

// acknowledge delivers a digest of the peer, which has the local changes up to seq.
func (l *lone) acknowledge(seq uint64) {
	d := wire.Digest{Flags: wire.DigestFull | wire.DigestReady, Time: l.clock.Now(), Node: 2, Hash: wire.Mix(1, seq), Entries: []wire.Dependency{{Origin: 1, Seq: seq}}}
	l.Step(2, wire.FrameDigest, d.Append(nil))
}

// reported returns how many updates a digest acknowledges: local ones, and those of origin 77.
func (l *lone) reported() (own, theirs uint64) {
	for _, e := range l.digest().Entries {
		if e.Origin == 1 {
			own = e.Seq
		} else if e.Origin == 77 {
			theirs = e.Seq
		}
	}
	return own, theirs
}

func (l *life) persists() {
	l.t.Helper()
	if err := l.Persist(); err != nil {
		l.t.Fatal(err)
	}
}

// crash gives the directory as it would be found if the process died now.
func (l *life) crash(dir string) string {
	l.t.Helper()
	names := func() string {
		list, err := os.ReadDir(dir)
		if err != nil {
			l.t.Fatal(err)
		}
		return fmt.Sprint(list)
	}
	for {
		to, before := l.t.TempDir(), names()
		err := os.CopyFS(to, os.DirFS(dir))
		if names() != before {
			continue // a state was created or removed meanwhile: the copy is inconsistent
		}
		if err != nil {
			l.t.Fatal(err)
		}
		return to
	}
}

// No update and no digest reveals a change before it is in the journal.
func TestOnlyJournaledChangesLeave(t *testing.T) {
	levels(t, func(t *testing.T, causal bool) {
		l := live(t, t.TempDir(), causal, sim.Epoch)
		l.acknowledge(0)
		l.set("k", "v")
		l.Step(2, wire.FrameUpdates, frameOf(madeBy(77, 1, "theirs", "x")))
		l.Flush()
		if own, theirs := l.reported(); own != 0 || theirs != 0 || len(l.sent[wire.FrameUpdates]) != 0 {
			t.Errorf("reported %d and %d, sent %d frames", own, theirs, len(l.sent[wire.FrameUpdates]))
		}
		c := &attune.Call{Res: []attune.Result{{Status: attune.Stored}}}
		answered := false
		c.Done = func() { answered = true }
		if !l.AwaitAcks(c) || answered {
			t.Error("acknowledged")
		}
		l.persists()
		if !answered {
			t.Error("not acknowledged, though written")
		}
		if l.AwaitAcks(c) {
			t.Error("it waits for a journaled change")
		}
		l.Flush()
		if own, theirs := l.reported(); own != 1 || theirs != 1 || len(l.sent[wire.FrameUpdates]) != 1 {
			t.Errorf("reported %d and %d, sent %d frames", own, theirs, len(l.sent[wire.FrameUpdates]))
		}
	})
}

// TestAWaitingPeerGetsADigestAfterTheJournalWrite, not a digest's time later.
func TestAWaitingPeerGetsADigestAfterTheJournalWrite(t *testing.T) {
	l := live(t, t.TempDir(), false, sim.Epoch)
	l.acknowledge(0)
	l.sent = make(map[byte][][]byte)
	frame := frameOf(madeBy(2, 1, "k", "v"))
	frame[0] = wire.WantDigest
	l.Step(2, wire.FrameUpdates, frame)
	if len(l.sent[wire.FrameDigest]) > 0 {
		t.Error("reported before it was journaled")
	}
	l.persists()
	if len(l.sent[wire.FrameDigest]) != 1 {
		t.Error("not reported")
	}
}

// TestNothingAcknowledgedIsMissingAfterACrash: every acknowledged or reported change survives a crash
// at any time, so no sequence number or version is issued twice.
func TestNothingAcknowledgedIsMissingAfterACrash(t *testing.T) {
	levels(t, func(t *testing.T, causal bool) {
		dir := t.TempDir()
		l := live(t, dir, causal, sim.Epoch)
		var acked, theirs atomic.Uint64 // changes that count as reported
		var last atomic.Uint64          // version
		stop := make(chan struct{})
		ctx, cancel := context.WithCancel(t.Context())
		var writing sync.Mutex
		var running sync.WaitGroup
		running.Go(func() { // a client, and a peer
			for i := uint64(1); ; i++ {
				select {
				case <-stop:
					return
				default:
				}
				v := l.set(fmt.Sprint("k", i), fmt.Sprint("v", i))
				l.set("same", fmt.Sprint(i))
				l.Step(2, wire.FrameUpdates, frameOf(madeBy(77, i, fmt.Sprint("t", i), "x", wire.Dependency{Origin: 1, Seq: i})))
				if i%10 == 0 {
					own, other := l.reported()
					acked.Store(own)
					theirs.Store(other)
					last.Store(uint64(v))
				}
			}
		})
		running.Go(func() {
			for {
				select {
				case <-stop:
					return
				default:
					writing.Lock()
					err := l.Persist()
					writing.Unlock()
					if err != nil {
						t.Error(err)
					}
				}
			}
		})
		running.Go(func() { // states, too
			for {
				select {
				case <-stop:
					return
				case <-time.After(5 * time.Millisecond):
					if err := l.Checkpoint(ctx); err != nil && ctx.Err() == nil {
						t.Error(err)
					}
				}
			}
		})
		type found struct {
			dir          string
			acked, their uint64
			version      attune.Version
		}
		var crashes []found
		for range 6 {
			time.Sleep(30 * time.Millisecond)
			f := found{"", acked.Load(), theirs.Load(), attune.Version(last.Load())}
			writing.Lock()
			f.dir = l.crash(dir)
			writing.Unlock()
			crashes = append(crashes, f)
		}
		close(stop)
		cancel()
		running.Wait()
		for _, f := range crashes {
			// Its wall clock is an hour behind, for good measure.
			next := live(t, f.dir, causal, sim.Epoch-3600_000)
			if next.Written() < f.acked || seqOf(next.Core, 77) < f.their {
				t.Errorf("at %d and %d, but %d and %d were reported", next.Written(), seqOf(next.Core, 77), f.acked, f.their)
			}
			for i := uint64(1); i <= f.acked/2; i++ {
				if got := next.get(fmt.Sprint("k", i)); got != fmt.Sprint("v", i) {
					t.Fatalf("k%d is %q after a crash; acknowledged were %d changes", i, got, f.acked)
				}
			}
			for i := uint64(1); i <= f.their; i++ {
				if got := next.get(fmt.Sprint("t", i)); got != "x" {
					t.Fatalf("t%d is %q after a crash; %d changes were reported", i, got, f.their)
				}
			}
			if v := next.set("same", "after"); v <= f.version {
				t.Errorf("version %d after %d", v, f.version)
			}
			if !sketchIsRight(next.Core) {
				t.Error("the sketch is not that of the index")
			}
			next.end()
		}
	})
}

// TestStatesAreWrittenMeanwhile: while changes come a state is written, and with what
// was journaled since it is everything.
func TestStatesAreWrittenMeanwhile(t *testing.T) {
	dir := t.TempDir()
	l := live(t, dir, false, sim.Epoch)
	for i := range 2000 {
		l.set(fmt.Sprint("k", i), "before")
	}
	l.set("dead", "x")
	l.Evict(attune.Key{Hash: l.replica.Hash([]byte("dead"))}, attune.AnyVersion)
	l.State().SetHorizon(hlc.VersionAt(sim.Epoch - 1000))
	l.persists()
	stop := make(chan struct{})
	var running sync.WaitGroup
	running.Go(func() {
		for i := 0; ; i++ {
			select {
			case <-stop:
				return
			default:
				l.set(fmt.Sprint("k", i%2000), fmt.Sprint("meanwhile", i/2000))
				if err := l.Persist(); err != nil {
					t.Error(err)
				}
			}
		}
	})
	for n := range 5 {
		if err := l.Checkpoint(context.Background()); err != nil {
			t.Error(n, err)
		}
	}
	close(stop)
	running.Wait()
	l.persists()
	size := l.j.Mark() - l.j.Saved()
	next := live(t, l.crash(dir), false, sim.Epoch)
	if a, b := l.replica.Index.Digest(), next.replica.Index.Digest(); a != b || l.Hash() != next.Hash() {
		t.Errorf("digest %x, was %x; vector %v, was %v", b, a, next.Vector(), l.Vector())
	}
	if next.replica.Index.Collected() != hlc.VersionAt(sim.Epoch-1000) {
		t.Error("the horizon was forgotten")
	}
	for i := range 2000 {
		if a, b := l.get(fmt.Sprint("k", i)), next.get(fmt.Sprint("k", i)); a != b {
			t.Fatalf("k%d is %q, was %q", i, b, a)
		}
	}
	t.Logf("%d bytes to replay", size)
}

// TestNoVersionIsIssuedTwice: the next life's versions are above all that the last one
// may have issued, whatever its clock shows, and though nothing of them was written.
func TestNoVersionIsIssuedTwice(t *testing.T) {
	dir := t.TempDir()
	l := live(t, dir, false, sim.Epoch)
	left := l.crash(dir)
	v := l.set("k", "lost") // and perhaps seen, by way of a reconciliation
	// A process that was stopped for a while issues none beyond what it noted.
	mono := l.clock.Mono
	l.clock.Mono = func() time.Duration { return mono() + time.Minute }
	c := attune.Change{Key: attune.Key{Text: []byte("k"), Hash: l.replica.Hash([]byte("k"))}, Prior: attune.AnyVersion}
	if applied, err := l.Commit(nil, &c, state.Blind, 0); applied || !errors.Is(err, core.ErrBound) {
		t.Errorf("issued a version beyond the bound: %v %v", applied, err)
	}
	if err := l.FlushAll(); !errors.Is(err, core.ErrBound) || l.replica.Index.Floor() != 0 {
		t.Errorf("flushed beyond the bound: %v", err)
	}
	if err := l.Renew(); err != nil {
		t.Fatal(err)
	}
	later := l.set("k", "lost")
	for _, dir := range []string{left, l.crash(dir)} {
		next := live(t, dir, false, sim.Epoch-60_000)
		was := v
		if dir != left {
			was = later
		}
		if is := next.set("k", "again"); is <= was {
			t.Errorf("version %x after %x", uint64(is), uint64(was))
		}
	}
}

// TestAFlushAfterARestartKillsAll: including items with a version far ahead of this clock.
func TestAFlushAfterARestartKillsAll(t *testing.T) {
	dir := t.TempDir()
	l := live(t, dir, false, sim.Epoch)
	c := attune.Change{Key: attune.Key{Text: []byte("k")}, Item: attune.Item{Value: []byte("v"), Size: 1}, Prior: attune.AnyVersion}
	c.Stamp(hlc.VersionAt(sim.Epoch + 3600_000))
	var b codec.Builder
	b.BeginBare()
	b.Change(&c)
	l.Step(2, wire.FrameUpdates, frameOf(wire.Update{Origin: 77, Seq: 1, Data: wire.AppendData(nil, nil, b.Raw(), 0)}))
	l.persists()
	if err := l.Checkpoint(context.Background()); err != nil {
		t.Fatal(err)
	}
	next := live(t, l.crash(dir), false, sim.Epoch)
	if next.get("k") != "v" {
		t.Fatal("it is not there")
	}
	err := next.FlushAll()
	if errors.Is(err, core.ErrBound) {
		err = next.Renew()
		if err == nil {
			err = next.FlushAll()
		}
	}
	if err != nil || next.get("k") != "" {
		t.Errorf("flushed, and it is %q, %v", next.get("k"), err)
	}
}

// The journal has 20 MB of values, of which few were live at a time. The session is touched before each expiry, but
// these touches arrive 10 s late.
func TestReplayFreesWhatHadExpired(t *testing.T) {
	const began, seconds, limit = 1_800_000_000_000, 200, 4 << 20
	dir := t.TempDir()
	l := live(t, dir, false, began+seconds*1000)
	var seq uint64
	receive := func(second int64, key string, it attune.Item) {
		it.Expires = began + (second+2)*1000
		c := attune.Change{Key: attune.Key{Text: []byte(key)}, Item: it, Prior: attune.AnyVersion}
		c.Stamp(hlc.VersionAt(began + second*1000))
		var b codec.Builder
		b.BeginBare()
		b.Change(&c)
		seq++
		u := wire.Update{Origin: 77, Seq: seq, Data: wire.AppendData(nil, nil, b.Raw(), 0)}
		l.Step(2, wire.FrameUpdates, wire.AppendUpdate([]byte{0}, wire.Update{}, u))
		l.persists()
	}
	receive(0, "session", attune.Item{Value: []byte("v"), Size: 1})
	page := make([]byte, 100_000)
	touch := attune.Item{Size: 1, Stored: hlc.VersionAt(began), CAS: 1}
	for second := int64(1); second <= seconds; second++ {
		receive(second, fmt.Sprint("page", second), attune.Item{Value: page, Size: len(page)})
		if second > 10 {
			receive(second-10, "session", touch)
			l.State().SetHorizon(hlc.VersionAt(began + (second-10)*1000))
		}
	}
	receive(seconds, "session", touch)

	r := newReplica(t)
	r.Resize(limit, 0)
	l = liveOver(t, l.crash(dir), state.Options{Replica: r}, began+seconds*1000, r.Queue())
	if usage := r.Room.Usage(); usage > limit || l.get("session") != "v" {
		t.Errorf("the items take %d bytes, and the session is %q", usage, l.get("session"))
	}
}
