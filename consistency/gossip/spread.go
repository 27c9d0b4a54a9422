package gossip

import (
	"time"

	"github.com/attunekv/attune/cluster"
)

const (
	// frameBytes is how much of updates goes into a frame, unless one is larger.
	frameBytes = 64 << 10
	// digestEvery is the time between digests while there is something new, and
	// idleEvery while there is not.
	digestEvery = 50 * time.Millisecond
	idleEvery   = time.Second
	// stuckAfter is how long a peer may lack an update before it is sent again, and
	// relayFor how long it is then sent all updates of that origin; longer while the peer
	// reports that it receives nothing from some live members.
	stuckAfter = 500 * time.Millisecond
	relayFor   = 5 * time.Second
	// offsetTurn: a clock offset is the maximum over one to two such periods.
	offsetTurn = 5 * time.Second
	// slewStep is how many milliseconds a clock is set each stuckAfter: a twentieth.
	slewStep = 25
	// fullMesh is the largest cluster in which all members are neighbours. In a larger one
	// each has about twice the logarithm of the size.
	fullMesh = 16
)

// flush sends new updates to the neighbours, and returns how many there were.
func (k *core) flush() int {
	k.mu.Lock()
	defer k.mu.Unlock()
	now := k.sendable()
	fresh := int(now - k.flushed)
	k.flushed = now
	var last sentFrame
	for _, p := range k.near {
		if p.alive && p.lastDigest != 0 {
			k.stream(p, &last)
		}
	}
	return fresh
}

// sentFrame is the frame that one peer was sent. Where all members are neighbours, the next
// one mostly gets the same.
type sentFrame struct {
	from, to uint64 // positions
	body     []byte
	after    uint64 // it has local changes after this seq
	valid    bool
}

// stream sends p the updates in the ring that it needs.
func (k *core) stream(p *peer, last *sentFrame) {
	p.cursor = max(p.cursor, k.ring.first)
	for p.cursor < k.sendable() {
		var body []byte
		var to uint64
		plain := len(k.order) <= fullMesh && len(p.resend) == 0 && p.resendTo <= p.cursor
		if plain && last.valid && last.from == p.cursor && p.vv[k.id].seq >= last.after {
			body, to = last.body, last.to
		} else {
			body, to = k.gather(p, p.cursor)
			*last = sentFrame{p.cursor, to, body, p.vv[k.id].seq, plain}
		}
		if body != nil {
			if !k.env.send(p.id, cluster.Log, frameUpdates, body) {
				return // the connection is busy: the next flush continues
			}
			k.sent += uint64(len(body))
		}
		p.cursor = to
	}
}

// gather encodes a frame of the updates that p needs from a position on, and returns the
// position behind them.
func (k *core) gather(p *peer, from uint64) (body []byte, to uint64) {
	var prev update
	flags := byte(0)
	if k.acks.waiting() {
		flags = wantDigest
	}
	for to = from; to < k.sendable() && len(body) < frameBytes; to++ {
		u := k.ring.at(to)
		if !k.needs(p, &u, to) {
			continue
		}
		if body == nil {
			body = append(make([]byte, 0, k.ring.room(to)), flags)
		}
		body = appendUpdate(body, prev, u)
		prev = u
	}
	return body, to
}

// needs reports whether p is to be sent u, which is at pos: updates of this member, updates
// that their origin does not send it directly, and those that did not reach it.
func (k *core) needs(p *peer, u *update, pos uint64) bool {
	if u.origin == p.id || u.seq <= p.vv[u.origin].seq {
		return false
	}
	if _, stuck := p.resend[u.origin]; stuck {
		return true
	}
	return pos >= p.resendTo && (u.origin == k.id || !k.adjacent(u.origin, p.id))
}

// stuck finds peers that did not acknowledge updates which this member had a while ago, and
// sends these again.
func (k *core) stuck(now time.Duration) {
	for _, p := range k.near {
		if !p.alive || p.lastDigest == 0 || now-p.lastDigest > 2*idleEvery {
			continue
		}
		for o, until := range p.resend {
			if now > until && !p.missesPeer {
				delete(p.resend, o)
			}
		}
		if k.env.congested(p.id) {
			continue // they may only be late, and copies would be later still
		}
		again := false
		for o, seq := range k.past {
			h := p.vv[o]
			if o == p.id || h.seq >= seq || now-h.moved < stuckAfter || h.seq < k.ring.dropped[o] {
				continue
			}
			p.resend[o] = now + relayFor
			again = true
		}
		switch {
		case !again:
			p.tries = 0
		case p.tries == 0:
			k.rewind(p)
		default:
			// That did not help. The peer may be overloaded, or the network lose many
			// packets: only the first frame is sent until that has arrived. An exponential
			// backoff would still wait when the network works again.
			if body, _ := k.gather(p, k.ring.first); body != nil && k.env.send(p.id, cluster.Log, frameUpdates, body) {
				k.sent += uint64(len(body))
				p.tries++
			}
		}
	}
}

// rewind sends p again all updates that did not reach it.
func (k *core) rewind(p *peer) {
	p.tries = 1
	p.resendTo = max(p.resendTo, p.cursor)
	p.cursor = k.ring.first
	k.resent++
	k.env.scheduleFlush()
}

// unstick is called when p acknowledged updates that were sent again. If these were only the
// first ones, the rest follows.
func (k *core) unstick(p *peer) {
	if p.tries > 1 {
		k.rewind(p)
	} else {
		p.tries = 0
	}
}
