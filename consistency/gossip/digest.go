package gossip

import (
	"slices"
	"time"

	"github.com/attunekv/attune/cluster"
)

// digest receives a DIGEST frame.
func (k *core) digest(from uint64, body []byte) {
	d, ok := parseDigest(body)
	p := k.peers[from]
	if !ok || p == nil {
		return
	}
	now := k.clock.mono()
	first, helped := p.lastDigest == 0, false
	p.disconnected = false
	p.lastDigest, p.ready, p.missesPeer = max(now, 1), d.flags&digestReady != 0, d.flags&digestMissesPeer != 0
	p.slow = d.flags&digestSlow != 0
	k.noteBackpressure(now)
	if p.ready {
		k.noticeGap(p, &d, now)
	}
	p.answered = p.answered || d.flags&digestFull != 0
	p.node, p.time = d.node, d.time
	p.offset.see(d.time-k.clock.now(), now)
	if d.steady != 0 {
		p.steady.see(d.steady-k.steady(now), now)
	}
	p.cell, p.floor, p.horizon, p.reportedHash = d.cell, d.floor, d.collected, d.hash
	if k.synced && p.id < k.id && uint64(d.node) == k.clock.node {
		k.pickBits() // both joined at the same time
	}
	if d.flags&digestFull != 0 {
		clear(p.vv)
		p.hash = 0
	}
	for _, e := range d.entries {
		if e.origin == k.id && e.seq > k.own.seq && k.durable() {
			k.disk.outdated = true
			k.env.scheduleFlush()
		}
		was := p.vv[e.origin]
		if e.seq == was.seq {
			continue
		}
		p.hash ^= mix(e.origin, was.seq) ^ mix(e.origin, e.seq)
		p.vv[e.origin] = peerAck{e.seq, now}
		if _, stuck := p.resend[e.origin]; stuck && e.seq > was.seq {
			helped = true
		}
	}
	if helped {
		k.unstick(p)
	}
	if p.hash != p.reportedHash && now-p.asked > digestEvery {
		p.asked = now
		k.requestDigest(p.id)
	}
	if first {
		p.cursor = k.ring.first
		p.full = true
		k.env.scheduleFlush()
	}
	k.acks.onDigest(k)
	k.rec.onDigest(p, now)
	k.gc.onDigest(p, now)
}

// requestDigest asks a member for a full digest.
func (k *core) requestDigest(id uint64) { k.env.send(id, cluster.Control, frameFull, nil) }

// wantsFull receives a FULL frame.
func (k *core) wantsFull(from uint64) {
	if p := k.peers[from]; p != nil {
		p.full = true
		k.digestTo(from, k.clock.mono())
	}
}

func (k *core) ownDigest() digest {
	return digest{
		flags: k.flags(), time: k.clock.now(), steady: k.steady(k.clock.mono()), node: uint16(k.clock.node), hash: k.hash, cell: k.sketch.Total(),
		floor: k.replica.Floor(), collected: k.replica.Collected(),
	}
}

// flags are those of a digest now, but for digestFull.
func (k *core) flags() (f byte) {
	if k.serves() && !k.leaving {
		f |= digestReady
	}
	if k.missesPeer() {
		f |= digestMissesPeer
	}
	if k.replica.Queue().Slow() {
		f |= digestSlow
	}
	return f
}

// noteBackpressure notes whether a live neighbour has an overloaded backend.
func (k *core) noteBackpressure(now time.Duration) {
	k.backpressure.Store(slices.ContainsFunc(k.near, func(p *peer) bool {
		return p.slow && p.alive && now-p.lastDigest < silence
	}))
}

// missesPeer reports whether this member receives nothing from a neighbour that is alive as far as
// it knows.
func (k *core) missesPeer() bool {
	now := k.clock.mono()
	return slices.ContainsFunc(k.near, func(p *peer) bool {
		if now-p.lastDigest < silence {
			return false
		}
		own := k.vv[p.id]
		return p.alive || own != nil && own.moved != 0 && now-own.moved < relayFor
	})
}

// digestTo sends a digest to one peer: a full one if it needs that, or else what has changed.
func (k *core) digestTo(to uint64, now time.Duration) {
	p := k.peers[to]
	if p == nil {
		return
	}
	d := k.ownDigest()
	all := p.full
	if all {
		d.flags |= digestFull
	}
	for _, e := range k.vv {
		if (all || e.dirty) && e.reported != 0 {
			d.entries = append(d.entries, dependency{e.origin, e.reported})
		}
	}
	if k.env.send(to, cluster.Control, frameDigest, d.append(nil)) {
		p.full = false
	}
}

// digests sends one to all neighbours.
func (k *core) digests(now time.Duration) {
	d := k.ownDigest()
	k.digested, k.reportedFlags = now, d.flags
	for _, e := range k.vv {
		if e.dirty {
			d.entries = append(d.entries, dependency{e.origin, e.reported})
		}
	}
	body := d.append(nil)
	for _, p := range k.near {
		switch {
		case !p.alive:
		case p.full:
			k.digestTo(p.id, now)
		default:
			k.env.send(p.id, cluster.Control, frameDigest, body)
		}
	}
	for _, e := range k.vv {
		e.dirty = false
	}
}

// askFar requests digests from members that are no neighbours, if a client waits for more
// acknowledgements than neighbours can give.
func (k *core) askFar() {
	if !k.acks.waiting() || int(k.acks.want.Load()) <= len(k.near)+1 {
		return
	}
	for _, p := range k.peers {
		if p.alive && !p.neighbour && p.vv[k.id].seq < k.own.seq {
			k.requestDigest(p.id)
		}
	}
}

// hasUnreported reports whether there are changes for a digest.
func (k *core) hasUnreported() bool {
	if k.flags() != k.reportedFlags {
		return true
	}
	for _, p := range k.vv {
		if p.dirty {
			return true
		}
	}
	for _, p := range k.near {
		if p.full && p.alive {
			return true
		}
	}
	return false
}
