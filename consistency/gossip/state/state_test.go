package state

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"go.uber.org/zap"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/consistency/codec"
	"github.com/attunekv/attune/consistency/disk"
	"github.com/attunekv/attune/consistency/gossip/hlc"
	"github.com/attunekv/attune/consistency/gossip/journal"
	"github.com/attunekv/attune/consistency/gossip/wire"
	"github.com/attunekv/attune/kvadapter"
	"github.com/attunekv/attune/replica"
)

const wall = 1_800_000_000_000 // unix milliseconds

// levels runs a test at both levels.
func levels(t *testing.T, run func(t *testing.T, causal bool)) {
	for _, causal := range []bool{false, true} {
		t.Run(map[bool]string{false: "eventual", true: "causal"}[causal], func(t *testing.T) { run(t, causal) })
	}
}

func newReplica(t testing.TB) *replica.Replica {
	b, err := kvadapter.Open("embedded")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { b.Close() })
	return replica.Open(replica.Options{Backend: b, Seed: 1, Gen: 1, Tombstones: true})
}

// madeBy is a change of an origin that is no member, encoded.
func madeBy(origin, seq uint64, key, value string, deps ...wire.Dependency) wire.Update {
	c := attune.Change{Key: attune.Key{Text: []byte(key)}, Item: attune.Item{Value: []byte(value), Size: len(value)}, Prior: attune.AnyVersion}
	c.Stamp(hlc.VersionAt(wall) + attune.Version(seq))
	var b codec.Builder
	b.BeginBare()
	b.Change(&c)
	return wire.Update{Origin: origin, Seq: seq, Data: wire.AppendData(nil, deps, b.Raw(), 0)}
}

// frameOf is an UPDATES frame.
func frameOf(us ...wire.Update) []byte {
	b := []byte{0}
	for i := range us {
		b = wire.AppendUpdate(b, wire.Update{}, us[i])
	}
	return b
}

func newState(t testing.TB, causal bool) *State {
	s := New(Options{ID: 1, Causal: causal, Replica: newReplica(t), Clock: hlc.New(1, wall, func() time.Duration { return 0 }), Log: zap.NewNop()})
	s.MaxSkew = 5 * time.Second
	return s
}

func (s *State) key(text string) attune.Key {
	return attune.Key{Text: []byte(text), Hash: s.Replica.Hash([]byte(text))}
}

func (s *State) get(key string) string {
	it, _ := s.Replica.Get(context.Background(), s.key(key), nil, false)
	return string(it.Value)
}

// An update that is early is visible at once at the eventual level, and after its causes at the level
// causal. The vector never covers a gap.
func TestDeliveryOrder(t *testing.T) {
	levels(t, func(t *testing.T, causal bool) {
		s := newState(t, causal)
		_, progress := s.Receive(frameOf(madeBy(77, 2, "link", "v", wire.Dependency{Origin: 78, Seq: 1})))
		if progress || s.Seq(77) != 0 || (s.get("link") == "") != causal {
			t.Errorf("after a gap: at %d, link %q", s.Seq(77), s.get("link"))
		}
		s.Receive(frameOf(madeBy(77, 1, "other", "v")))
		if (s.Seq(77) == 1) != causal || (s.get("link") == "") != causal {
			t.Errorf("without its dependency: at %d, link %q", s.Seq(77), s.get("link"))
		}
		s.Receive(frameOf(madeBy(78, 1, "page", "v")))
		if s.Seq(77) != 2 || s.get("link") != "v" || s.Stats().Held != 0 || s.Hash() != wire.Mix(77, 2)^wire.Mix(78, 1) {
			t.Errorf("in the end: %v, link %q, %+v", s.Vector(), s.get("link"), s.Stats())
		}
	})
}

// The backend keeps the memory of a large value, and counts only the value. So that may be the frame only if little
// else is in it.
func TestLargeValueIsCopiedOutOfALargerFrame(t *testing.T) {
	value := strings.Repeat("v", wire.MaxBorrowed)
	for others, wantCopy := range map[int]bool{1: false, len(value) / 16: true} {
		s := newState(t, false)
		frame := frameOf(madeBy(77, 1, "other", value[:others]), madeBy(77, 2, "large", value))
		s.Receive(frame)
		clear(frame)
		if copied := s.get("large") == value; copied != wantCopy {
			t.Errorf("beside %d other bytes, the value is copied: %v", others, copied)
		}
	}
}

// The ring shares the memory of a large local value with the backend. The update must still be complete for all its readers.
func TestLargeLocalValueIsKeptApart(t *testing.T) {
	s := load(t, t.TempDir(), false)
	value := bytes.Repeat([]byte("v"), kvadapter.Large)
	for i, key := range []string{"first", "second"} {
		c := attune.Change{Key: s.key(key), Item: attune.Item{Value: value, Size: len(value)}}
		c.Stamp(hlc.VersionAt(wall) + attune.Version(i))
		if applied, err := s.Publish(&c, 0); !applied || err != nil {
			t.Fatal(applied, err)
		}
	}
	if u := s.Ring.At(0); &u.Value[0] != &value[0] || s.Ring.bytes < 2*len(value) {
		t.Errorf("the value was copied, or is not among the %d bytes of the ring", s.Ring.bytes)
	}
	if !s.MayHaveLateWrites(nil, hlc.VersionAt(wall)) || s.MayHaveLateWrites(nil, hlc.VersionAt(wall)-1) {
		t.Error("the version of the first update is not found")
	}
	s.persist()
	if restarted := s.crashed(); restarted.get("first") != string(value) || restarted.get("second") != string(value) {
		t.Error("the journal lacks a value")
	}
	s.Ring.Drop()
	s.Ring.Drop()
	if s.Ring.bytes != 0 {
		t.Errorf("the empty ring counts %d bytes", s.Ring.bytes)
	}
}

// TestTheRingKeepsNoFrames: a few new changes among many that are known do not keep
// all of them in memory.
func TestTheRingKeepsNoFrames(t *testing.T) {
	levels(t, func(t *testing.T, causal bool) {
		s := newState(t, causal)
		var us []wire.Update
		for seq := range uint64(100) {
			us = append(us, madeBy(77, seq+1, fmt.Sprint("k", seq+1), "v"))
		}
		s.Receive(frameOf(us...))
		frame := frameOf(append(us, madeBy(77, 101, "k101", "v"), madeBy(77, 103, "k103", "v"))...)
		s.Receive(frame)
		clear(frame) // were it kept, it would be destroyed
		if causal {
			var u wire.Decoded
			if !s.held.decode(77, 103, &u) || string(u.Record.Change.Key.Text) != "k103" {
				t.Errorf("held back, and a piece of a frame: %+v", u)
			}
		}
		s.Receive(frameOf(madeBy(77, 102, "k102", "v"), madeBy(77, 103, "k103", "v")))
		if s.Seq(77) != 103 || s.Stats().Held != 0 {
			t.Fatalf("at %d, %d held back", s.Seq(77), s.Stats().Held)
		}
		seq := uint64(0)
		for pos := s.Ring.first; pos < s.Ring.Next(); pos++ {
			u := s.Ring.At(pos)
			seq++
			r, d := wire.NewReader(u.Data), wire.Decoded{}
			if !r.Data(&d) || u.Seq != seq || string(d.Record.Change.Key.Text) != fmt.Sprint("k", seq) {
				t.Errorf("the ring has %+v, want %d", d.Record, seq)
			}
		}
	})
}

// journaled is a State with its journal.
type journaled struct {
	*State
	t   *testing.T
	dir string
	j   *journal.Journal
}

func load(t *testing.T, dir string, causal bool) *journaled {
	t.Helper()
	j, err := journal.Open(disk.Options{Dir: dir, Sync: disk.OS})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { j.Close() })
	if _, known := j.Identity(); !known {
		err = j.Start(disk.Identity{ID: 1, Name: "one", Gen: 1, Seed: 1, Cluster: [16]byte{1}})
	}
	s := newState(t, causal)
	if err := errors.Join(err, s.Load(t.Context(), j)); err != nil {
		t.Fatal(err)
	}
	return &journaled{s, t, dir, j}
}

func (s *journaled) persist() {
	b := s.Unsaved()
	if err := s.j.Append(&b.Records); err != nil {
		s.t.Fatal(err)
	}
	s.MarkSaved(b)
}

// crashed is the State that a restart would find now.
func (s *journaled) crashed() *journaled {
	dir := s.t.TempDir()
	if err := os.CopyFS(dir, os.DirFS(s.dir)); err != nil {
		s.t.Fatal(err)
	}
	return load(s.t, dir, s.Causal)
}

// The records, vector and horizon of a state transfer, and later updates, survive a crash; or else the
// vector covers none of them.
func TestATransferIsOnDisk(t *testing.T) {
	levels(t, func(t *testing.T, causal bool) {
		s := load(t, t.TempDir(), causal)
		s.Receive(frameOf(madeBy(77, 1, "t1", "x")))
		s.persist()
		c := attune.Change{Key: s.key("t90"), Item: attune.Item{Value: []byte("y"), Size: 1}, Prior: attune.AnyVersion}
		c.Stamp(hlc.VersionAt(wall) + 90)
		transfer := &Transfer{Vector: []wire.Dependency{{Origin: 77, Seq: 90}}, Horizon: hlc.VersionAt(wall - 1000)}
		if causal {
			s.Install(transfer, slices.Values([]attune.Change{c}), Between{}, 0)
		} else {
			s.Merge(&c, 0)
			s.Adopt(transfer, 0)
		}
		if next := s.crashed(); next.Seq(77) != 1 || next.Replica.Index.Collected() != 0 {
			t.Errorf("at %d, horizon %d, and nothing was written", next.Seq(77), next.Replica.Index.Collected())
		}
		s.Receive(frameOf(madeBy(77, 91, "t91", "z")))
		s.persist()
		next := s.crashed()
		if next.Seq(77) != 91 || next.get("t90") != "y" || next.get("t91") != "z" || next.Replica.Index.Collected() != transfer.Horizon {
			t.Errorf("at %d, %q %q, horizon %d", next.Seq(77), next.get("t90"), next.get("t91"), next.Replica.Index.Collected())
		}
		if r := &next.Ring; r.Dropped(77) != 90 || r.Next()-r.First() != 2 {
			t.Errorf("the ring: dropped %d, has %d", r.Dropped(77), r.Next()-r.First())
		}
		if next.Cell() != s.Cell() || next.Cell().Count != 3 {
			t.Error("the sketch is not that of the index")
		}
	})
}

// The memory of a frame is reused after Receive. Neither the backend, the ring nor a held update may point into it.
func TestNothingOfABorrowedFrameIsKept(t *testing.T) {
	levels(t, func(t *testing.T, causal bool) {
		for _, size := range []int{1, ringOwn, kvadapter.Large, wire.MaxBorrowed - 100} {
			s, value := newState(t, causal), strings.Repeat("v", size)
			updates := []wire.Update{madeBy(77, 1, "k1", value), madeBy(77, 2, "k2", value)}
			for _, u := range slices.Backward(updates) { // the second is held until the first arrives
				frame := frameOf(u)
				s.Receive(frame)
				clear(frame)
			}
			for i, u := range updates {
				if key := fmt.Sprint("k", u.Seq); s.get(key) != value {
					t.Errorf("%d bytes: the value of %s was in its frame", size, key)
				}
				if !bytes.Equal(s.Ring.At(uint64(i)).Data, u.Data) {
					t.Errorf("%d bytes: update %d of the ring was in its frame", size, u.Seq)
				}
			}
		}
	})
}

// TestWhatWaitsForTheJournalIsBounded: while the journal is blocked, as by a slow disk, updates of
// peers use bounded memory. Dropped ones are accepted when they are sent again.
func TestWhatWaitsForTheJournalIsBounded(t *testing.T) {
	s := load(t, t.TempDir(), false)
	s.Resize(1<<20, 2<<20, 0)
	const n, size = 100, 64 << 10
	value := strings.Repeat("v", size)
	send := func(from uint64) (next uint64) {
		for next = from; next <= n; next++ {
			s.Receive(frameOf(madeBy(77, next, fmt.Sprint("k", next%3), value)))
		}
		return s.Seq(77) + 1
	}
	next := send(1)
	if most := s.Ring.Limit + s.Aside + 2*size; s.Ring.bytes > most || next > n || s.stats.Overflowed == 0 {
		t.Errorf("%d bytes wait for the journal, at most %d should; %d changes of %d were taken, %d not", s.Ring.bytes, most, next-1, n, s.stats.Overflowed)
	}
	for last := uint64(0); next <= n && next > last; {
		last = next
		s.persist()
		next = send(next)
	}
	if next != n+1 {
		t.Errorf("%d changes of %d are here in the end", next-1, n)
	}
	// One that is larger than all that may wait is no reason to take nothing more.
	s.persist()
	s.Ring.Limit = size / 2
	s.Receive(frameOf(madeBy(77, n+1, "k", value)))
	s.persist()
	if s.DiskBehind() {
		t.Error("overloaded by updates that are journaled")
	}
}

// BenchmarkPass measures a tick during a pass of tombstone collection: writes wait.
func BenchmarkPass(b *testing.B) {
	const entries = 4096
	s := newState(b, false)
	for _, deleted := range []bool{false, true} {
		b.Run(fmt.Sprint("deleted=", deleted), func(b *testing.B) {
			b.ReportAllocs()
			for b.Loop() {
				b.StopTimer()
				for i := range entries {
					c := attune.Change{Key: s.key(fmt.Sprint("k", i)), Item: attune.Item{Deleted: deleted}, Prior: attune.AnyVersion}
					c.Stamp(s.Clock.Next(wall, 0))
					_, _ = s.Publish(&c, 0)
				}
				all := s.Clock.Next(wall, 0)
				b.StartTimer()
				for done := false; !done; {
					_, done = s.Collect(all, entries)
				}
			}
		})
	}
}

// The postponed updates of the sketch take a quarter of the share at most, however many keys there are.
func TestSketchFitsItsShare(t *testing.T) {
	const share = 64 << 10
	s := New(Options{ID: 1, Replica: newReplica(t)})
	s.Resize(share, share, 0)
	for key := range uint64(10_000) {
		s.sketch.Replace(key, 0, 1)
	}
	deferred := reflect.ValueOf(s.sketch).Elem().FieldByName("deferred")
	if bytes := deferred.Len() * int(deferred.Type().Elem().Size()); bytes != share/4 {
		t.Errorf("they take %d bytes, want %d", bytes, share/4)
	}
}

func TestALargeTransferReachesTheJournalThroughTheTemporaryFile(t *testing.T) {
	const n = 5000
	s, value := load(t, t.TempDir(), true), make([]byte, 1000)
	var changes []attune.Change
	for i := range n {
		c := attune.Change{Key: s.key(fmt.Sprint(i)), Item: attune.Item{Value: value, Size: len(value)}, Prior: attune.AnyVersion}
		c.Stamp(hlc.VersionAt(wall) + 90)
		changes = append(changes, c)
	}
	s.Receive(frameOf(madeBy(77, 1, "before", "x")))
	s.Install(&Transfer{Vector: []wire.Dependency{{Origin: 77, Seq: 90}}}, slices.Values(changes), Between{}, 0)
	s.Receive(frameOf(madeBy(77, 91, "after", "x")))
	if waiting := len(s.backlog.records.Tail); waiting > spillBacklog {
		t.Errorf("%d bytes wait in memory", waiting)
	}
	s.persist()
	next := s.crashed()
	if next.Seq(77) != 91 || next.Replica.Len() != n+2 || next.j.Mark() != s.j.Mark() || s.Replica.Spill().Used() != 0 {
		t.Errorf("at %d with %d items; %d bytes are left in the file", next.Seq(77), next.Replica.Len(), s.Replica.Spill().Used())
	}
}

// An origin that began after a horizon has no write below it, even if the ring has dropped its updates.
func TestLateWritesBeyondTheRing(t *testing.T) {
	s := newState(t, false)
	s.Receive(frameOf(madeBy(7, 1, "a", "v")))
	s.Receive(frameOf(madeBy(7, 2, "b", "v")))
	s.Ring.Drop()
	for horizon, want := range map[attune.Version]bool{hlc.VersionAt(wall): false, hlc.VersionAt(wall) + 1: true} {
		if s.MayHaveLateWrites(nil, horizon) != want {
			t.Errorf("with the horizon %d, want %v", horizon, want)
		}
	}
}
