package gossip

import (
	"cmp"
	"context"
	"slices"
	"time"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/consistency/repair"
	"github.com/attunekv/attune/replica"
)

// Status is one member's view of its cluster.
type Status struct {
	ID         uint64
	Causal     bool
	Seq        uint64 // changes made here
	Tombstones int    // not collected yet
	RingBytes  int    // of changes kept to be sent again
	Held       int    // changes that wait for dependencies
	HeldBytes  int
	Waiting    int           // requests that wait for acknowledgements
	Collected  time.Time     // the GC horizon; zero: none
	Skew       time.Duration // of the median of all clocks to this one
	Peers      []PeerStatus  // by name

	Sent         uint64 // bytes of changes
	Received     uint64 // changes
	Applied      uint64 // of them, those that were newer
	Duplicates   uint64
	Resent       uint64 // times that a peer was stuck
	HeldBack     uint64
	Overflowed   uint64 // dropped from full buffers, to be retransmitted
	TooFar       uint64 // with a version far ahead of this clock
	Reconciles   uint64
	Differing    uint64 // keys, in the last of them
	Repaired     uint64 // records copied by all of them
	ReconcileIn  uint64 // bytes
	ReconcileOut uint64
	Collections  uint64 // tombstone collections
	Forgotten    uint64 // tombstones collected
	Expelled     uint64 // members expelled
	Waits        string // why tombstone collection is blocked; empty: it is not

	// Ops forwarded to owners, executed for peers, rejected for peers, and of unknown
	// outcome.
	Forwarded, Served, Refused, Unknown uint64
}

// Add adds the figures of another shard of this controller. Of states it keeps the worse.
func (st *Status) Add(o Status) {
	st.Seq += o.Seq
	st.Tombstones += o.Tombstones
	st.RingBytes += o.RingBytes
	st.Held += o.Held
	st.HeldBytes += o.HeldBytes
	st.Waiting += o.Waiting
	st.Sent += o.Sent
	st.Received += o.Received
	st.Applied += o.Applied
	st.Duplicates += o.Duplicates
	st.Resent += o.Resent
	st.HeldBack += o.HeldBack
	st.Overflowed += o.Overflowed
	st.TooFar += o.TooFar
	st.Reconciles += o.Reconciles
	st.Differing += o.Differing
	st.Repaired += o.Repaired
	st.ReconcileIn += o.ReconcileIn
	st.ReconcileOut += o.ReconcileOut
	st.Collections += o.Collections
	st.Forgotten += o.Forgotten
	st.Expelled += o.Expelled
	st.Forwarded += o.Forwarded
	st.Served += o.Served
	st.Refused += o.Refused
	st.Unknown += o.Unknown
	st.Waits = cmp.Or(st.Waits, o.Waits)
	if st.Collected.IsZero() || !o.Collected.IsZero() && o.Collected.Before(st.Collected) {
		st.Collected = o.Collected
	}
	if o.Skew.Abs() > st.Skew.Abs() {
		st.Skew = o.Skew
	}
	for _, p := range o.Peers {
		i := slices.IndexFunc(st.Peers, func(q PeerStatus) bool { return q.Name == p.Name && q.Alive == p.Alive })
		if i < 0 {
			st.Peers = append(st.Peers, p)
			continue
		}
		q := &st.Peers[i]
		q.Lag, q.Behind, q.Equal = q.Lag+p.Lag, q.Behind+p.Behind, q.Equal && p.Equal
	}
}

// PeerStatus is another member as this one sees it.
type PeerStatus struct {
	ID     uint64
	Name   string
	Alive  bool
	Ready  bool
	Heard  time.Duration // since its last digest; negative: never
	Lag    uint64        // changes here that it has not acknowledged
	Behind uint64        // the other way round
	Equal  bool          // it has identical data
	Offset time.Duration // of its clock to this one
}

// Repairs returns the backend's status.
func (e *Engine) Repairs() repair.Status {
	return repair.StatusOf(e.replica.Queue(), e.fetcher, e.backfiller)
}

// FetchMissing fetches the items that save lacks from peers: see [repair.Fetcher.FetchMissing].
func (e *Engine) FetchMissing(ctx context.Context, save *replica.Save, fn func(key []byte, it attune.Item) error) (found int64, err error) {
	return e.fetcher.FetchMissing(ctx, save, fn)
}

// Status describes this member and its peers.
func (e *Engine) Status() Status {
	st, owners := e.core.status(), e.owners.counters()
	st.Forwarded, st.Served, st.Refused, st.Unknown = owners.forwarded, owners.served, owners.refused, owners.unknown
	return st
}

func (k *core) status() Status {
	k.mu.Lock()
	defer k.mu.Unlock()
	now := k.clock.mono()
	st := Status{
		ID: k.id, Causal: k.causal, Seq: k.own.seq, Tombstones: int(k.replica.Stats().Tombstones),
		RingBytes: k.ring.bytes, Held: k.held.count(), HeldBytes: k.held.bytes, Waiting: len(k.acks.queue),
		Skew: k.skew, Sent: k.sent, Received: k.received, Applied: k.applied, Duplicates: k.duplicates,
		Resent: k.resent, HeldBack: k.heldBack, Overflowed: k.overflowed, TooFar: k.tooFar,
		Reconciles: k.reconciles, Differing: k.differing, Repaired: k.repaired,
		ReconcileIn: k.rec.in, ReconcileOut: k.rec.out,
		Collections: k.gc.runs, Forgotten: k.gc.gcCounters.collected, Expelled: k.gc.expulsions, Waits: k.gc.waits,
	}
	if c := k.replica.Collected(); c != 0 {
		st.Collected = time.UnixMilli(millis(c))
	}
	for _, p := range k.peers {
		ps := PeerStatus{ID: p.id, Name: p.name, Alive: p.alive, Ready: p.ready && p.alive, Heard: -1, Offset: time.Duration(p.offset.most) * time.Millisecond}
		if p.lastDigest != 0 {
			ps.Heard = now - p.lastDigest
			for o, h := range p.vv {
				if own := k.seqOf(o); h.seq > own {
					ps.Behind += h.seq - own
				}
			}
			for o, own := range k.vv {
				if h := p.vv[o].seq; h < own.seq {
					ps.Lag += own.seq - h
				}
			}
			ps.Equal = p.reportedHash == k.hash && p.cell == k.sketch.Total()
		}
		st.Peers = append(st.Peers, ps)
	}
	slices.SortFunc(st.Peers, func(a, b PeerStatus) int { return cmp.Compare(a.Name, b.Name) })
	return st
}
