package ordered

import (
	"cmp"
	"context"
	"encoding/binary"
	"io"
	"math/rand/v2"
	"slices"
	"time"

	"go.etcd.io/raft/v3"
	"go.uber.org/zap"

	"github.com/attunekv/attune/cluster"
)

// A network may fail between two members only, in one direction or in both. A third one
// that reaches both relays their frames then: Raft's messages, requests and answers, so
// that a follower without a connection to its leader goes on serving.
//
// The receiver asks for it. It knows that it should receive something on every tick, and notifies
// the sender through other members. That request has passed both connections that a relay needs,
// and shows that all three controllers know of relays: those of older releases drop frames of a
// kind that they do not know.

const (
	// unheardTicks is how many ticks a member receives nothing from a peer that sends
	// something on each, before it asks for a relay.
	unheardTicks = 3
	// relayFor is how long a relay is used that is not asked for again.
	relayFor = 5 * tickEvery
	// relayHead is the length of the header of a relayed body: sender, receiver, class of
	// connection, kind of frame.
	relayHead = 8 + 8 + 1 + 1
)

// path is what a member knows of the connections to and from a peer.
type path struct {
	id      uint64
	unheard int // ticks without a frame from it, while it should send some
	silent  int // ticks without one, relayed ones included
	// relay is the member that relays frames to the peer, 0 for none; it expires at until unless
	// requested again.
	relay uint64
	until time.Duration
	// At the last tick: the follower's match index, and the leader's last index.
	match, sent uint64
	// stalled counts the ticks for which the follower has acknowledged none of the entries sent.
	stalled int
	// appended is the last append with entries that Raft has sent to it.
	appended sentIndex
}

// path returns a peer's path, creating it if needed.
func (c *core) path(id uint64) *path {
	for i := range c.paths {
		if c.paths[i].id == id {
			return &c.paths[i]
		}
	}
	c.paths = append(c.paths, path{id: id})
	return &c.paths[len(c.paths)-1]
}

// relayTo is the member that relays frames to a peer, 0 for none.
func (c *core) relayTo(id uint64) uint64 {
	for i := range c.paths {
		if c.paths[i].id == id {
			return c.paths[i].relay
		}
	}
	return 0
}

// send queues a frame for a peer; false means certainly not sent. With a relay, control frames are
// also sent directly, so the peer notices when that works again.
func (c *core) send(to uint64, class cluster.Class, kind byte, body []byte) bool {
	relay := c.relayTo(to)
	if relay == 0 {
		return c.env.send(to, class, kind, body)
	}
	if class == cluster.Control {
		c.env.send(to, class, kind, body)
	}
	return c.env.send(relay, class, frameRelay, appendRelay(c.id, to, class, kind, body))
}

func appendRelay(from, to uint64, class cluster.Class, kind byte, body []byte) []byte {
	buf := make([]byte, 0, relayHead+len(body))
	buf = binary.LittleEndian.AppendUint64(buf, from)
	buf = binary.LittleEndian.AppendUint64(buf, to)
	buf = append(buf, byte(class), kind)
	return append(buf, body...)
}

// receiveRelay relays a frame for another member, or handles a relayed one.
func (c *core) receiveRelay(f *inFrame) {
	if len(f.body) < relayHead {
		return
	}
	from, to := binary.LittleEndian.Uint64(f.body), binary.LittleEndian.Uint64(f.body[8:])
	class, kind := cluster.Class(f.body[16]), f.body[17]
	switch {
	case class > cluster.Calls || kind == frameRelay:
	case to != c.id && from == f.from:
		c.env.send(to, class, frameRelay, f.body) // directly, or relays would go round in circles
	case to != c.id:
	case kind == frameUnheard:
		c.relayBy(from, f.from)
	default:
		c.path(from).silent = 0
		c.take(&inFrame{from: from, kind: kind, body: f.body[relayHead:]})
	}
}

// reconnect implements env.
func (e *Engine) reconnect(to uint64) { e.cluster.Reconnect(to) }

// congested implements env.
func (e *Engine) congested(to uint64) bool {
	return e.cluster.Congested(cmp.Or(e.core.relayTo(to), to))
}

// announced implements env.
func (e *Engine) announced(id uint64) string {
	m, _ := e.cluster.Member(id)
	return m.Name
}

// relayBy records that direct frames do not reach a peer, and which member relays. The first relay
// is kept as long as it works.
func (c *core) relayBy(id, relay uint64) {
	p := c.path(id)
	if p.relay == 0 {
		c.log.Warn("the connection to a peer is broken; another controller relays",
			zap.String("peer", c.nameOf(id)), zap.String("relay", c.nameOf(relay)))
		p.relay = relay
		c.env.reconnect(id)
		if id == c.soft.Lead {
			c.retryReads()
			c.askAgain()
		}
	}
	if p.relay == relay {
		p.until = c.now + relayFor
	}
}

// watchPaths checks the connections to peers on every tick.
func (c *core) watchPaths() {
	for _, ids := range [][]uint64{c.conf.GetVoters(), c.conf.GetVotersOutgoing(), c.conf.GetLearners(), c.conf.GetLearnersNext()} {
		for _, id := range ids {
			if id != c.id {
				c.path(id)
			}
		}
	}
	for i := range c.paths {
		p := &c.paths[i]
		if p.relay != 0 && c.now >= p.until {
			c.log.Info("relaying to a peer has ended", zap.String("peer", c.nameOf(p.id)))
			p.relay = 0
		}
		p.silent++
		if !c.expects(p) {
			p.unheard = 0
		} else if p.unheard++; p.unheard > unheardTicks {
			c.askRelays(p)
		}
	}
	c.paths = slices.DeleteFunc(c.paths, func(p path) bool { return p.relay == 0 && !c.member(p.id) })
}

// expects reports whether a peer should send something on every tick: a leader does, and
// is answered; without one, any voter may be about to lead. One that asks for a relay
// may be a leader that this member does not know of yet.
func (c *core) expects(p *path) bool {
	return c.soft.RaftState == raft.StateLeader || p.id == c.soft.Lead || p.relay != 0 ||
		c.soft.Lead == raft.None && c.voter(p.id)
}

// askRelays asks a silent peer, through other members, to use a relay.
func (c *core) askRelays(p *path) {
	for i := range c.paths {
		if by := c.paths[i].id; by != p.id && (by == p.relay || c.voter(by)) {
			c.env.send(by, cluster.Control, frameRelay, appendRelay(c.id, p.id, cluster.Control, frameUnheard, nil))
		}
	}
}

// stream asks a member for a stream, by way of another one if it is out of reach.
func (e *Engine) stream(id uint64, kind byte, request []byte) (io.ReadCloser, error) {
	r, err := e.cluster.Stream(e.ctx, id, kind, request)
	if err == nil {
		return r, nil
	}
	others := slices.DeleteFunc(e.peers(), func(m cluster.Member) bool { return m.ID == id })
	if len(others) == 0 {
		return nil, err
	}
	body := append(binary.LittleEndian.AppendUint64(nil, id), kind)
	return e.cluster.Stream(e.ctx, others[rand.IntN(len(others))].ID, streamRelay, append(body, request...))
}

// relayStream relays a stream between two other members.
func (e *Engine) relayStream(ctx context.Context, _ uint64, request []byte, w io.Writer) error {
	if len(request) < 9 || request[8] == streamRelay {
		return errState
	}
	r, err := e.cluster.Stream(ctx, binary.LittleEndian.Uint64(request), request[8], request[9:])
	if err != nil {
		return err
	}
	defer r.Close()
	_, err = io.Copy(w, r)
	return err
}
