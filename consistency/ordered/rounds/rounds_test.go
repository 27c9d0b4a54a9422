package rounds_test

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/cluster"
	"github.com/attunekv/attune/consistency/ordered/rounds"
	"github.com/attunekv/attune/internal/transport/wire"
)

// fake is a member whose peer confirms its term.
type fake struct {
	*rounds.Member
	net          *[]frame
	id, peer     uint64
	term, commit uint64 // commit is 0 unless it leads
	unreachable  bool
	indexes      []uint64 // that its reads were given
}

type frame struct {
	from *fake
	kind byte
	body []byte
}

func (f *fake) Confirmer() (peer, term uint64) { return f.peer, f.term }

func (f *fake) Confirm(peer, term uint64) (uint64, bool) {
	return f.commit, peer == f.peer && term == f.term
}

func (f *fake) Send(_ uint64, kind byte, body []byte) bool {
	if !f.unreachable {
		*f.net = append(*f.net, frame{f, kind, body})
	}
	return !f.unreachable
}

func (f *fake) Continue(calls []*attune.Call, _, index uint64) {
	for range calls {
		f.indexes = append(f.indexes, index)
	}
}

// pair is two controllers. The first leads the even shards; each commit index is 100 + the shard.
type pair struct {
	tables  [2]rounds.Table
	members [2][]*fake
	net     []frame
	now     time.Duration
}

func newPair(shards int) *pair {
	p := new(pair)
	for shard := range shards {
		for i := range 2 {
			life := uint16(shard + 1)
			f := &fake{net: &p.net, id: cluster.ReplicaID(uint64(i+1), life), peer: cluster.ReplicaID(uint64(2-i), life), term: 7}
			if shard%2 == i {
				f.commit = uint64(100 + shard)
			}
			f.Member = p.tables[i].Join(uint16(shard), f.id, f)
			p.members[i] = append(p.members[i], f)
		}
	}
	return p
}

// read begins a read of each shard at the first controller.
func (p *pair) read() {
	for _, f := range p.members[0] {
		f.Add(new(attune.Call))
	}
	p.tables[0].Flush(p.now)
}

// deliver delivers all frames, and returns how many there were.
func (p *pair) deliver() (n int) {
	for ; len(p.net) > 0; n++ {
		f := p.net[0]
		p.net = p.net[1:]
		for _, to := range slices.Concat(p.members[:]...) {
			if to.id == f.from.peer {
				to.Receive(p.now, f.from.id, f.kind, f.body)
			}
		}
	}
	return n
}

// want checks the indexes that reads were given since the last call, by shard.
func (p *pair) want(t *testing.T, want string) {
	t.Helper()
	var got [][]uint64
	for _, f := range p.members[0] {
		got, f.indexes = append(got, f.indexes), nil
	}
	if fmt.Sprint(got) != want {
		t.Errorf("indexes %v, want %s", got, want)
	}
}

func TestAllShardsShareTwoFrames(t *testing.T) {
	p := newPair(4)
	p.read()
	if p.deliver() != 2 {
		t.Error("not two frames")
	}
	p.want(t, "[[100] [101] [102] [103]]")
}

// The index of the round in progress may be older than a read that begins meanwhile.
func TestAReadWaitsForTheNextRound(t *testing.T) {
	p := newPair(2)
	p.read()
	first := p.net[0]
	p.read()
	p.read()
	p.deliver()
	p.want(t, "[[100] [101]]")
	p.tables[0].Flush(p.now)
	second := p.net
	p.net = []frame{first} // a duplicate
	p.deliver()
	p.want(t, "[[] []]")
	p.net = second
	p.deliver()
	p.want(t, "[[100 100] [101 101]]")
}

func TestReadsThatAreNotConfirmedAreHandedBack(t *testing.T) {
	p := newPair(6)
	p.members[1][1].term++
	p.members[1][2].Leave()
	p.members[0][3].peer = 0
	p.members[0][4].peer = cluster.ReplicaID(2, 99) // a former replica of that controller
	p.read()
	p.members[0][0].term++ // it stops leading while the round is in progress
	p.deliver()
	p.want(t, "[[0] [0] [0] [0] [0] [105]]")

	p = newPair(2)
	p.members[0][0].unreachable = true
	p.read()
	p.want(t, "[[0] [0]]")
}

// Only the first reads wait for a peer that does not respond. It is used again once it responds in time.
func TestSilentPeer(t *testing.T) {
	p := newPair(1)
	p.read()
	p.now += rounds.Timeout
	p.read()
	if len(p.net) != 1 || p.tables[0].Flush(p.now) != 0 {
		t.Error("it is asked again at once")
	}
	p.deliver() // late
	p.read()
	p.want(t, "[[0 0 0]]")
	p.now += time.Second
	p.read()
	p.deliver()
	p.read()
	p.deliver()
	p.want(t, "[[0 100]]")
}

// While reads wait long for a peer, a quick response does not begin the next round at once.
func TestRoundsArePacedByTheMeanWait(t *testing.T) {
	for wait, want := range map[time.Duration]time.Duration{900 * time.Microsecond: 0, 4 * time.Millisecond: 2 * time.Millisecond} {
		p := newPair(1)
		for range 5000 {
			p.read()
			p.now += wait
			p.deliver()
		}
		p.read()
		p.deliver()
		began := p.now
		p.read()
		if len(p.net) == 0 {
			p.now = p.tables[0].Flush(p.now)
			p.tables[0].Flush(p.now)
		}
		if got := p.now - began; len(p.net) != 1 || got > want || got < want*9/10 {
			t.Errorf("after waits of %v: %d rounds within %v, want one after %v", wait, len(p.net), got, want)
		}
	}
}

func TestAMemberThatLeavesHasNoReads(t *testing.T) {
	p := newPair(2)
	p.read()
	p.read()
	p.members[0][0].Leave()
	if p.members[0][0].Add(new(attune.Call)) {
		t.Error("it takes a read")
	}
	p.deliver()
	p.tables[0].Flush(p.now)
	p.deliver()
	p.want(t, "[[0 0] [0 101]]")
}

// Whatever a peer sends after the number of a round, each read is handed back once.
func FuzzFrames(f *testing.F) {
	p := newPair(3)
	p.read()
	f.Add(p.net[0].body[8:])
	f.Add([]byte{1, 102, 1})
	f.Fuzz(func(t *testing.T, body []byte) {
		p := newPair(3)
		p.read()
		body = append(p.net[0].body[:8:8], body...)
		first := p.members[0][0]
		first.Receive(0, first.peer, wire.FrameQuestion, body)
		first.Receive(0, first.peer, wire.FrameResponse, body)
		for shard, m := range p.members[0] {
			if len(m.indexes) != 1 {
				t.Errorf("shard %d: %v", shard, m.indexes)
			}
		}
	})
}
