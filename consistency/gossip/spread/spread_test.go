package spread

import (
	"bytes"
	"slices"
	"testing"
	"time"

	"go.uber.org/zap"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/cluster"
	"github.com/attunekv/attune/consistency/codec"
	"github.com/attunekv/attune/consistency/gossip/hlc"
	"github.com/attunekv/attune/consistency/gossip/peers"
	"github.com/attunekv/attune/consistency/gossip/state"
	"github.com/attunekv/attune/consistency/gossip/wire"
	"github.com/attunekv/attune/kvadapter"
	"github.com/attunekv/attune/replica"
)

const wall = 1_800_000_000_000 // unix milliseconds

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

// member is member 1 of three, and the network of its Spreader. Origin 3 is one of its peers.
type member struct {
	*Spreader
	now     time.Duration
	updates map[uint64][]uint64 // the seqs that each peer was sent
	asked   map[uint64][]span
}

func newMember(t testing.TB) *member {
	m := &member{now: time.Second, updates: make(map[uint64][]uint64), asked: make(map[uint64][]span)}
	st := state.New(state.Options{ID: 1, Causal: true, Replica: newReplica(t), Clock: hlc.New(1, wall, func() time.Duration { return m.now }), Log: zap.NewNop()})
	table := &peers.Table{Self: 1}
	table.Set([]peers.Member{{ID: 2, Alive: true}, {ID: 3, Alive: true}}, nil)
	m.Spreader = New(st, table, m)
	return m
}

func (m *member) Congested(uint64) bool { return false }

func (m *member) Send(to uint64, _ cluster.Class, kind byte, body []byte) bool {
	if kind == wire.FrameMissing {
		m.asked[to], _ = parseSpans(body)
		return true
	}
	var u wire.Decoded
	for r, prev := wire.NewReader(body[1:]), u.Update; len(r.Rest) > 0 && r.Update(&prev, &u); prev = u.Update {
		m.updates[to] = append(m.updates[to], u.Seq)
	}
	return true
}

func (m *member) SendJoined(to uint64, class cluster.Class, kind byte, first, second []byte) bool {
	return m.Send(to, class, kind, slices.Concat(first, second))
}

// receive gives m updates of origin 3.
func (m *member) receive(seqs ...uint64) {
	for _, seq := range seqs {
		m.state.Receive(frameOf(madeBy(3, seq, "k", "v")))
	}
}

// run lets time pass, in which both peers acknowledge origin 3 up to acked.
func (m *member) run(d time.Duration, acked uint64) {
	for end := m.now + d; m.now < end; m.now += peers.DigestEvery {
		for _, p := range m.peers.Near {
			m.OnDigest(p, p.Update(&wire.Digest{Entries: []wire.Dependency{{Origin: 3, Seq: acked}}}, m.state.Clock, m.now))
		}
		m.Tick(m.now, false)
		m.Flush(false)
	}
}

// Updates of another origin are relayed only to a peer that does not acknowledge them, and for a while.
func TestRelay(t *testing.T) {
	m := newMember(t)
	m.receive(1, 2)
	m.run(StuckAfter, 0)
	if len(m.updates) != 0 {
		t.Errorf("relayed too early: %v", m.updates)
	}
	m.run(2*peers.DigestEvery, 0)
	if !slices.Equal(m.updates[2], []uint64{1, 2}) || len(m.updates[3]) != 0 {
		t.Errorf("relayed: %v", m.updates)
	}
	m.receive(3)
	m.run(peers.DigestEvery, 2)
	if !slices.Equal(m.updates[2], []uint64{1, 2, 3}) {
		t.Errorf("the next update was not relayed at once: %v", m.updates)
	}
	m.run(RelayFor+StuckAfter, 3)
	if len(m.links[m.peers.ByID[2]].resend) > 0 {
		t.Error("still relayed, though all is acknowledged")
	}
}

func TestRetransmissionSkipsWhatThePeerHas(t *testing.T) {
	const acked = 1000
	m := newMember(t)
	for seq := range uint64(acked + 2) {
		m.receive(seq + 1)
	}
	m.run(StuckAfter+2*peers.DigestEvery, acked)
	l := m.links[m.peers.ByID[2]]
	m.rewind(l)
	if left := m.state.Ring.Next() - l.cursor; left != 2 || !slices.Equal(m.updates[2], []uint64{acked + 1, acked + 2}) {
		t.Errorf("%d updates are visited again, and these were sent: %v", left, m.updates[2])
	}
}

func TestGapsAreRequestedFromTheirOrigin(t *testing.T) {
	m := newMember(t)
	m.receive(1, 4, 6)
	m.run(MissingAfter+3*peers.DigestEvery, 1)
	if want := []span{{3, 2, 3}, {3, 5, 5}}; !slices.Equal(m.asked[3], want) || len(m.asked[2]) != 0 {
		t.Errorf("asked for %v, want %v", m.asked, want)
	}
}

func TestRequestedUpdatesAreSent(t *testing.T) {
	m := newMember(t)
	m.receive(1, 2, 3, 4, 5, 6)
	m.Step(2, appendSpans(nil, []span{{3, 2, 3}, {3, 5, 5}, {9, 1, 1}}))
	if !slices.Equal(m.updates[2], []uint64{2, 3, 5}) {
		t.Errorf("sent %v", m.updates)
	}
}

// joining is a network that records the memory of the frames that it is given.
type joining struct {
	*member
	parts map[uint64][]*byte // for each peer, the first byte of the last part of each frame
}

func (j joining) SendJoined(to uint64, class cluster.Class, kind byte, first, second []byte) bool {
	last := first
	if second != nil {
		last = second
	}
	j.parts[to] = append(j.parts[to], &last[0])
	return j.Send(to, class, kind, slices.Concat(first, second))
}

// publish sets a value of each size at m, and returns the values.
func (m *member) publish(t *testing.T, sizes ...int) (values [][]byte) {
	for i, size := range sizes {
		key, value := []byte{'a' + byte(i)}, bytes.Repeat([]byte{byte(i)}, size)
		c := attune.Change{Key: attune.Key{Text: key, Hash: m.state.Replica.Hash(key)}, Item: attune.Item{Value: value, Size: size}}
		c.Stamp(hlc.VersionAt(wall))
		if applied, err := m.state.Publish(&c, m.now); !applied || err != nil {
			t.Fatal(applied, err)
		}
		values = append(values, value)
	}
	return values
}

// Each frame is encoded once for all peers, and a large update is sent alone, from the memory that the client has filled.
func TestFramesAreNotCopied(t *testing.T) {
	m := newMember(t)
	net := joining{m, make(map[uint64][]*byte)}
	m.net = net
	m.run(peers.DigestEvery, 0)
	values := m.publish(t, 1, kvadapter.Large, 20_000, 20_000, 1)
	m.Flush(false)
	if want := []uint64{1, 2, 3, 4, 5}; !slices.Equal(m.updates[2], want) || !slices.Equal(m.updates[3], want) {
		t.Errorf("sent %v", m.updates)
	}
	if len(net.parts[2]) != 3 || !slices.Equal(net.parts[2], net.parts[3]) {
		t.Fatalf("want the same three frames for both peers: %v", net.parts)
	}
	if net.parts[2][1] != &values[1][0] {
		t.Error("the large value was copied")
	}
}

// A receiver reuses its memory only for frames of up to MaxBorrowed bytes. A longer one is to hold a single value, which it keeps.
func TestOnlyFramesOfOneUpdateExceedMaxBorrowed(t *testing.T) {
	m := newMember(t)
	sizes := append(slices.Repeat([]int{kvadapter.Large - 100, 3000}, 10), wire.MaxBorrowed, 1, kvadapter.Large-1, 1<<20)
	values := m.publish(t, sizes...)
	for from := uint64(0); from < m.state.Ring.Next(); {
		f := m.encode(from, 0, func(_, _, _ uint64) bool { return true })
		if updates := f.next - from; f.size() > wire.MaxBorrowed && updates > 1 {
			t.Errorf("a frame of %d bytes has %d updates", f.size(), updates)
		}
		r := wire.NewReader(slices.Concat(f.body[1:], f.large))
		var prev wire.Update
		for ; from < f.next; from++ {
			var u wire.Decoded
			if !r.Update(&prev, &u) || !bytes.Equal(u.Record.Change.Item.Value, values[from]) {
				t.Fatalf("the value of %d bytes does not arrive", sizes[from])
			}
			prev = u.Update
		}
	}
}

func FuzzMissing(f *testing.F) {
	f.Add(appendSpans(nil, []span{{1, 1, 1}, {1, 3, 1 << 40}, {3, 2, 9}}))
	f.Add(appendSpans(nil, []span{{3, 9, 9}, {3, 1, 2}, {3, 1, 1}}))
	f.Add([]byte{1, 0, 0, 0, 0, 0, 0, 0, 0, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 1, 1})
	f.Fuzz(func(t *testing.T, body []byte) {
		if spans, ok := parseSpans(body); ok {
			if again := appendSpans(nil, spans); !slices.Equal(again, body) {
				t.Errorf("%x was read as %x", body, again)
			}
		}
		m := newMember(t)
		m.receive(1, 2, 4)
		m.Step(2, body)
	})
}
