// Package relay chooses the path of each frame between the members of a Raft group.
//
// A network may fail between two members only, in one direction or in both. A third member that reaches both then
// relays their frames, so that a follower without a connection to its leader continues to serve.
//
// The receiver requests the relay. It expects a frame on every tick, and when none arrives, it notifies the sender
// through other members. A request that arrives has passed both connections that a relay needs.
package relay

import (
	"cmp"
	"encoding/binary"
	"slices"

	"go.uber.org/zap"

	"github.com/attunekv/attune/cluster"
	"github.com/attunekv/attune/internal/transport/wire"
)

const (
	// UnheardTicks is how many ticks a member waits for a peer that should send on every tick, before it requests a
	// relay.
	UnheardTicks = 3
	// relayTicks is how many ticks a relay stays in use after it was last requested.
	relayTicks = 5
	// brokenTicks is how long a relay must last to show a broken connection. A member that has just restarted gets a
	// short one, as its leader has not heard from it.
	brokenTicks = 3 * relayTicks
	// headLen is the length of the header of a relayed body: sender, receiver, class of connection,
	// kind of frame.
	headLen = 8 + 8 + 1 + 1
	// smallBacklog limits the bytes of queued appends that a frame may wait behind on their connection.
	smallBacklog = 32 << 10
)

// Network is the connections to the peers; see [cluster.Bus].
type Network interface {
	// Send queues a frame. False means that it will certainly not be sent.
	Send(to uint64, class cluster.Class, kind byte, body []byte) bool
	// SendJoined is Send of a body in two parts. It does not copy a large second part.
	SendJoined(to uint64, class cluster.Class, kind byte, first, second []byte) bool
	// Backlog returns the bytes that wait for a connection.
	Backlog(to uint64, class cluster.Class) int
	// Congested reports whether appends wait for the connection to a peer.
	Congested(to uint64) bool
	// Reconnect makes the next frames to a peer use new connections.
	Reconnect(to uint64)
}

// Frame is a frame from a peer.
type Frame struct {
	From uint64
	Kind byte
	Body []byte
}

// Peer is another member of the group, at a tick.
type Peer struct {
	ID       uint64
	Voter    bool // it may be asked to relay
	Expected bool // it should send something on every tick
}

// Router sends and receives the frames of one member. One goroutine uses it.
type Router struct {
	// Share makes the Router send direct frames with SendShared.
	Share bool

	id     uint64
	net    Network
	nameOf func(uint64) string
	log    *zap.Logger
	paths  []path
}

// path is what a member knows of the connections to and from a peer.
type path struct {
	id      uint64
	unheard int    // ticks without a direct frame from the peer, while frames are expected
	silent  int    // ticks without any frame from the peer, direct or relayed
	relay   uint64 // the member that relays frames to the peer, 0 for none
	left    int    // ticks until the relay ends, unless it is requested again
	age     int    // ticks since the relay began
	expects bool   // the peer has requested the relay because it expects frames, and not only in return for a request
}

// New returns the Router of a member. nameOf names peers in the log.
func New(id uint64, net Network, nameOf func(uint64) string, log *zap.Logger) *Router {
	return &Router{id: id, net: net, nameOf: nameOf, log: log}
}

// path returns a peer's path, creating it if needed.
func (r *Router) path(id uint64) *path {
	for i := range r.paths {
		if r.paths[i].id == id {
			return &r.paths[i]
		}
	}
	r.paths = append(r.paths, path{id: id})
	return &r.paths[len(r.paths)-1]
}

// Via returns the member that relays frames to a peer, 0 for none.
func (r *Router) Via(id uint64) uint64 { return r.path(id).relay }

// Silent returns for how many ticks nothing has arrived from a peer, on any path.
func (r *Router) Silent(id uint64) int { return r.path(id).silent }

// Congested reports whether appends wait on the path to a peer.
func (r *Router) Congested(to uint64) bool { return r.net.Congested(cmp.Or(r.Via(to), to)) }

// Send queues a frame for a peer; false means certainly not sent. With a relay, control frames are
// also sent directly, so the peer notices when that works again.
func (r *Router) Send(to uint64, class cluster.Class, kind byte, body []byte) bool {
	relay := r.Via(to)
	if relay == 0 {
		return r.direct(to, class, kind, body)
	}
	if class == cluster.Control {
		r.direct(to, class, kind, body)
	}
	return r.direct(relay, class, wire.FrameRelayed, wrap(r.id, to, class, kind, body))
}

// SendJoined is Send of a body in two parts, on the connection of its class.
func (r *Router) SendJoined(to uint64, class cluster.Class, kind byte, first, second []byte) bool {
	if relay := r.Via(to); relay != 0 {
		return r.net.SendJoined(relay, class, wire.FrameRelayed, wrap(r.id, to, class, kind, first), second)
	}
	return r.net.SendJoined(to, class, kind, first, second)
}

func (r *Router) direct(to uint64, class cluster.Class, kind byte, body []byte) bool {
	if r.Share {
		return SendShared(r.net, to, class, kind, body)
	}
	return r.net.Send(to, class, kind, body)
}

// SendShared sends a small frame on the connection of the appends, as long as few appends are queued there. With many
// shards, appends go to each peer all the time, and the frame shares their system call and wakeup.
func SendShared(net Network, to uint64, class cluster.Class, kind byte, body []byte) bool {
	shares := class != cluster.Log && len(body)+net.Backlog(to, cluster.Log) <= smallBacklog
	return (shares && net.Send(to, cluster.Log, kind, body)) || net.Send(to, class, kind, body)
}

func wrap(from, to uint64, class cluster.Class, kind byte, body []byte) []byte {
	buf := make([]byte, 0, headLen+len(body))
	buf = binary.LittleEndian.AppendUint64(buf, from)
	buf = binary.LittleEndian.AppendUint64(buf, to)
	buf = append(buf, byte(class), kind)
	return append(buf, body...)
}

// Receive handles a frame that came directly from a peer. It returns the frame itself or, for a relayed frame
// addressed to this member, the frame inside. The Kind of the result is 0 if there is no frame for this member.
// rerouted means that frames to the result's sender use a relay from now on, so recent frames to it were probably
// lost.
func (r *Router) Receive(f Frame) (_ Frame, rerouted bool) {
	p := r.path(f.From)
	p.unheard, p.silent = 0, 0
	if f.Kind != wire.FrameRelayed {
		return f, false
	}
	if len(f.Body) < headLen {
		return Frame{}, false
	}
	from, to := binary.LittleEndian.Uint64(f.Body), binary.LittleEndian.Uint64(f.Body[8:])
	class, kind := cluster.Class(f.Body[16]), f.Body[17]
	switch {
	case class > cluster.Calls || kind == wire.FrameRelayed:
	case to != r.id && from == f.From:
		r.direct(to, class, wire.FrameRelayed, f.Body) // never through another relay, or frames could loop
	case to != r.id:
	case kind == wire.FrameUnheard:
		r.path(from).expects = len(f.Body) == headLen
		return Frame{From: from}, r.relayBy(from, f.From)
	default:
		r.path(from).silent = 0
		return Frame{From: from, Kind: kind, Body: f.Body[headLen:]}, false
	}
	return Frame{}, false
}

// relayBy records that direct frames do not reach a peer, and which member relays. The first relay
// is kept as long as it works.
func (r *Router) relayBy(id, relay uint64) (begins bool) {
	p := r.path(id)
	begins = p.relay == 0
	if begins {
		r.log.Info("relaying to a peer has begun", zap.String("peer", r.nameOf(id)), zap.String("relay", r.nameOf(relay)))
		p.relay, p.age = relay, 0
		r.net.Reconnect(id)
	}
	if p.relay == relay {
		p.left = relayTicks
	}
	return begins
}

// Disconnected ends the relays through a member whose connection has broken. The direct path may work again, and
// otherwise the receiver repeats its request.
func (r *Router) Disconnected(relay uint64) {
	for i := range r.paths {
		if p := &r.paths[i]; p.relay == relay {
			r.endRelay(p)
		}
	}
}

func (r *Router) endRelay(p *path) {
	r.log.Info("relaying to a peer has ended", zap.String("peer", r.nameOf(p.id)))
	p.relay = 0
}

// Tick ends relays that are not requested any more, and requests one from each silent peer.
func (r *Router) Tick(peers []Peer) {
	for _, peer := range peers {
		r.path(peer.ID)
	}
	kept := r.paths[:0]
	for _, p := range r.paths {
		p.left--
		if p.relay != 0 && p.left < 0 {
			r.endRelay(&p)
		}
		p.age++
		if p.relay != 0 && p.age == brokenTicks {
			r.log.Warn("the connection to a peer is broken; another controller relays",
				zap.String("peer", r.nameOf(p.id)), zap.String("relay", r.nameOf(p.relay)))
		}
		i := slices.IndexFunc(peers, func(peer Peer) bool { return peer.ID == p.id })
		if i < 0 && p.relay == 0 {
			continue
		}
		p.silent++
		expected := i >= 0 && peers[i].Expected
		mayLead := p.relay != 0 && p.expects // it may be a leader that this member does not know of yet
		p.unheard++
		if !expected && !mayLead {
			p.unheard = 0
		}
		if p.unheard > UnheardTicks {
			r.ask(&p, peers, expected)
		}
		kept = append(kept, p)
	}
	r.paths = kept
}

// ask asks a silent peer, through other members, to use a relay. A request for frames that are not expected has one more
// byte, so that the peer does not ask in return: two followers would do so in turns, for ever.
func (r *Router) ask(p *path, peers []Peer, expected bool) {
	request := wrap(r.id, p.id, cluster.Control, wire.FrameUnheard, nil)
	if !expected {
		request = append(request, 0)
	}
	if p.relay != 0 {
		r.direct(p.relay, cluster.Control, wire.FrameRelayed, request)
	}
	for _, by := range peers {
		if by.Voter && by.ID != p.id && by.ID != p.relay {
			r.direct(by.ID, cluster.Control, wire.FrameRelayed, request)
		}
	}
}
