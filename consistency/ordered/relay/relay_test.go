package relay_test

import (
	"slices"
	"testing"

	"go.uber.org/zap"

	"github.com/attunekv/attune/cluster"
	"github.com/attunekv/attune/consistency/ordered/relay"
)

const testKind = cluster.MinKind

// trio is three members, of which 1 cannot send to 2 while cut is set.
type trio struct {
	routers  [4]*relay.Router
	cut      bool
	backlog  int
	classes  []cluster.Class // of all frames sent
	received []string        // by 2, from 1
}

type network struct {
	*trio
	id uint64
}

func newTrio() *trio {
	t := new(trio)
	for id := uint64(1); id <= 3; id++ {
		t.routers[id] = relay.New(id, network{t, id}, func(uint64) string { return "" }, zap.NewNop())
	}
	return t
}

func (n network) Send(to uint64, class cluster.Class, kind byte, body []byte) bool {
	n.classes = append(n.classes, class)
	if n.cut && n.id == 1 && to == 2 {
		return true
	}
	if f, _ := n.routers[to].Receive(relay.Frame{From: n.id, Kind: kind, Body: body}); f.Kind == testKind && f.From == 1 && to == 2 {
		n.received = append(n.received, string(f.Body))
	}
	return true
}

func (n network) SendJoined(to uint64, class cluster.Class, kind byte, first, second []byte) bool {
	return n.Send(to, class, kind, slices.Concat(first, second))
}

func (n network) Backlog(uint64, cluster.Class) int { return n.backlog }
func (network) Congested(uint64) bool               { return false }
func (network) Reconnect(uint64)                    {}

// tick has 1 send a heartbeat to 2, which expects it, and reports whether it has arrived.
func (t *trio) tick() bool {
	t.received = nil
	t.routers[1].Tick([]relay.Peer{{ID: 2, Voter: true}, {ID: 3, Voter: true}})
	t.routers[2].Tick([]relay.Peer{{ID: 1, Voter: true, Expected: true}, {ID: 3, Voter: true}})
	t.routers[1].Send(2, cluster.Control, testKind, []byte("beat"))
	return slices.Contains(t.received, "beat")
}

func TestARelayIsUsedWhileItIsNeeded(t *testing.T) {
	net := newTrio()
	net.cut = true
	for tick := range 20 {
		if got := net.tick(); got != (tick >= relay.UnheardTicks) {
			t.Errorf("tick %d: the frame has arrived: %v", tick, got)
		}
	}
	if via, silent := net.routers[1].Via(2), net.routers[2].Silent(1); via != 3 || silent != 0 {
		t.Errorf("via %d, silent for %d ticks", via, silent)
	}
	net.cut = false
	for tick := range 10 {
		if !net.tick() {
			t.Errorf("tick %d: the frame is lost", tick)
		}
	}
	if via := net.routers[1].Via(2); via != 0 {
		t.Errorf("still via %d", via)
	}
}

func TestSmallFramesShareOnlyAnIdleConnection(t *testing.T) {
	net := newTrio()
	r := net.routers[1]
	r.Send(2, cluster.Calls, testKind, nil)
	r.Share = true
	r.Send(2, cluster.Calls, testKind, nil)
	r.Send(2, cluster.Calls, testKind, make([]byte, 1<<20))
	net.backlog = 1 << 20
	r.Send(2, cluster.Calls, testKind, nil)
	if want := []cluster.Class{cluster.Calls, cluster.Log, cluster.Calls, cluster.Calls}; !slices.Equal(net.classes, want) {
		t.Errorf("classes %v, want %v", net.classes, want)
	}
}

func TestABodyInTwoPartsIsRelayedWhole(t *testing.T) {
	net := newTrio()
	net.cut = true
	for range relay.UnheardTicks + 1 {
		net.tick()
	}
	net.routers[1].SendJoined(2, cluster.Log, testKind, []byte("head, "), []byte("data"))
	if !slices.Contains(net.received, "head, data") {
		t.Errorf("received %q", net.received)
	}
}

// Two followers send nothing to each other. A relay that one has requested must not make them ask in turns for ever.
func TestMembersThatExpectNothingEndTheirRelays(t *testing.T) {
	net := newTrio()
	net.cut = true
	for range relay.UnheardTicks + 1 {
		net.tick()
	}
	net.cut = false
	for tick := range 40 {
		net.routers[1].Tick([]relay.Peer{{ID: 2, Voter: true}, {ID: 3, Voter: true}})
		net.routers[2].Tick([]relay.Peer{{ID: 1, Voter: true}, {ID: 3, Voter: true}})
		if relays := net.routers[1].Via(2)+net.routers[2].Via(1) != 0; relays && tick >= 20 {
			t.Fatalf("a relay is in use after %d ticks", tick)
		}
	}
}
