package core

import (
	"slices"
	"time"

	"github.com/attunekv/attune/cluster"
	"github.com/attunekv/attune/consistency/gossip/peers"
	"github.com/attunekv/attune/consistency/gossip/spread"
	"github.com/attunekv/attune/consistency/gossip/wire"
)

// onUpdates receives an UPDATES frame, and acknowledges it at once if the sender asks for that.
func (k *Core) onUpdates(p *peers.Peer, body []byte) {
	wasCorrecting := k.state.Correcting()
	flags, progress := k.state.Receive(body)
	if !wasCorrecting && k.state.Correcting() {
		k.hastenCorrections()
	}
	switch {
	case flags&wire.WantDigest == 0:
	case k.state.Durable() && progress:
		p.DigestDue = true // the digest follows the journal write
	default:
		k.digestTo(p)
	}
}

// onDigest receives a DIGEST frame.
func (k *Core) onDigest(p *peers.Peer, body []byte) {
	d, ok := wire.ParseDigest(body)
	if !ok {
		return
	}
	now, first := k.clock.Mono(), p.LastDigest == 0
	if d.Flags&wire.DigestReady != 0 {
		k.away.onDigest(p, &d, now)
	}
	grown := p.Update(&d, k.clock, now)
	k.reportPressure(now)
	if k.state.Synced && p.ID < k.id && k.roundsLike(uint64(p.Node)) {
		k.pickNode() // both joined at the same time
	}
	if k.state.Durable() && p.Has(k.id) > k.state.Written() {
		k.disk.outdated = true
		k.state.Wake()
	}
	if p.Hash != p.ReportedHash && now-p.Asked > peers.DigestEvery {
		p.Asked = now
		requestDigest(k.net, p)
	}
	if first {
		p.WantsFull = true
		k.state.Wake() // updates are sent to a peer only after its first digest
	}
	k.spread.OnDigest(p, grown)
	k.acks.complete()
	if k.windowRoom() <= 0 {
		k.fitMemory()
	}
	k.covered.update(p)
	k.finishCorrections(now)
	if !k.state.HalfInstalled() {
		k.rec.OnDigest(p, now)
		k.gc.OnDigest(p, now)
	}
}

// requestDigest asks a member for a full digest.
func requestDigest(net wire.Network, p *peers.Peer) {
	net.Send(p.ID, cluster.Control, wire.FrameFull, nil)
}

// digest returns the current digest of this member, with only the vector entries that have changed.
func (k *Core) digest() wire.Digest {
	d := wire.Digest{
		Flags: k.flags(), Time: k.clock.Now(), Steady: k.clock.Steady(), Node: uint16(k.clock.Node),
		Hash: k.state.Hash(), Entries: k.state.Changed(), Saved: k.state.SavedBefore(),
		Cell: k.state.Cell(), Floor: k.replica.Index.Floor(), Horizon: k.replica.Index.Collected(),
		Valueless: k.state.Valueless(),
	}
	if d.Valueless != 0 && d.Saved == 0 {
		d.Saved = d.Time // it means the same, and lets Valueless be encoded
	}
	return d
}

// flags returns the current flags of this member's digest, except wire.DigestFull.
func (k *Core) flags() (f byte) {
	if k.serves() && !k.leaving && !k.installsForLong() {
		f |= wire.DigestReady
	}
	if k.missesPeer() {
		f |= wire.DigestMissesPeer
	}
	if k.replica.Queue().Slow() {
		f |= wire.DigestSlow
	}
	return f
}

// missesPeer reports whether this member receives nothing from a neighbour that is alive as far as
// it knows.
func (k *Core) missesPeer() bool {
	now := k.clock.Mono()
	return slices.ContainsFunc(k.peers.Near, func(p *peers.Peer) bool {
		if now-p.LastDigest < peers.Silence {
			return false
		}
		moved := k.state.Moved(p.ID)
		return p.Alive || (moved != 0 && now-moved < spread.RelayFor)
	})
}

// digestTo sends a digest to one peer: a full digest if the peer needs one, otherwise only the changed entries.
func (k *Core) digestTo(p *peers.Peer) {
	d := k.digest()
	if p.WantsFull {
		d.Flags, d.Entries = d.Flags|wire.DigestFull, k.state.Reported()
	}
	if k.net.Send(p.ID, cluster.Control, wire.FrameDigest, d.Append(nil)) {
		p.WantsFull = false
	}
}

// broadcastDigest sends a digest to all live neighbours.
func (k *Core) broadcastDigest(now time.Duration) {
	d := k.digest()
	k.digested, k.reportedFlags = now, d.Flags
	k.valueless = d.Valueless
	body := d.Append(nil)
	for _, p := range k.peers.Near {
		switch {
		case !p.Alive:
		case p.WantsFull:
			k.digestTo(p)
		default:
			k.net.Send(p.ID, cluster.Control, wire.FrameDigest, body)
		}
	}
	k.state.ResetChanged()
}

// askNonNeighbours requests digests from members that are not neighbours, if a client waits for more acknowledgements
// than the neighbours can give.
func (k *Core) askNonNeighbours() {
	if !k.acks.waiting() || int(k.acks.want.Load()) <= len(k.peers.Near)+1 {
		return
	}
	for _, p := range k.peers.ByID {
		unconfirmed := p.Has(k.id) < k.state.Written() || p.Valueless >= k.acks.queue[0].oldest
		if p.Alive && !p.Neighbour && unconfirmed {
			requestDigest(k.net, p)
		}
	}
}

// hasUnreported reports whether there are changes for a digest.
func (k *Core) hasUnreported() bool {
	return k.flags() != k.reportedFlags || len(k.state.Changed()) > 0 || k.state.Valueless() != k.valueless ||
		slices.ContainsFunc(k.peers.Near, func(p *peers.Peer) bool { return p.WantsFull && p.Alive })
}
