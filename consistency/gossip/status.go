package gossip

import (
	"cmp"
	"context"
	"slices"
	"time"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/consistency/gossip/core"
	"github.com/attunekv/attune/consistency/gossip/hlc"
	"github.com/attunekv/attune/consistency/repair"
	"github.com/attunekv/attune/replica/transfer"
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
	Collected  time.Time     // the GC horizon; zero if there is none
	Skew       time.Duration // how far the median of all clocks is ahead of this clock
	Peers      []PeerStatus  // sorted by name
	FarBehind  bool          // this member lacks changes that a peer has had for seconds

	Sent         uint64 // bytes of changes
	Received     uint64 // changes
	Applied      uint64 // received changes that were newer than the local entry
	Duplicates   uint64
	Resent       uint64 // how often a retransmission to a peer was started
	HeldBack     uint64
	Overflowed   uint64 // dropped from full buffers, to be retransmitted
	TooFar       uint64 // with a version far ahead of this clock
	Reconciles   uint64
	Differing    uint64 // keys that differed in the last reconciliation
	Repaired     uint64 // records copied by all reconciliations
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

// Add merges the status of another shard of this controller into st. It sums the counters, and keeps the worse value
// of FarBehind, Waits, Collected and Skew.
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
	st.FarBehind = st.FarBehind || o.FarBehind
	st.Waits = cmp.Or(st.Waits, o.Waits)
	if st.Collected.IsZero() || (!o.Collected.IsZero() && o.Collected.Before(st.Collected)) {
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
		if q.Heard < 0 {
			q.Heard, q.Offset = p.Heard, p.Offset
		}
		q.Lag, q.Behind, q.Equal = q.Lag+p.Lag, q.Behind+p.Behind, q.Equal && p.Equal
	}
}

// Counters returns st without the fields that can fall.
func (st Status) Counters() Status {
	st.Tombstones, st.RingBytes, st.Held, st.HeldBytes, st.Waiting, st.Differing = 0, 0, 0, 0, 0, 0
	st.Collected, st.Skew, st.Peers, st.Waits = time.Time{}, 0, nil, ""
	st.FarBehind = false
	return st
}

// PeerStatus is another member as this one sees it.
type PeerStatus = core.PeerStatus

// Repairs returns the backend's status.
func (e *Engine) Repairs() repair.Status {
	return repair.StatusOf(e.replica.Queue(), e.fetcher, e.backfiller)
}

// FetchMissing fetches the items that save lacks from peers: see [repair.Fetcher.FetchMissing].
func (e *Engine) FetchMissing(ctx context.Context, save *transfer.Save, fn func(key []byte, it attune.Item) error) (found int64, err error) {
	return e.fetcher.FetchMissing(ctx, save, fn)
}

// Status describes this member and its peers.
func (e *Engine) Status() Status {
	k, ops := e.core.Status(), e.owners.Stats()
	st := Status{
		ID: e.ident.ID, Causal: e.o.Causal, Seq: k.Written, Tombstones: int(e.replica.Stats().Tombstones),
		RingBytes: k.State.RingBytes, Held: k.State.Held, HeldBytes: k.State.HeldBytes, Waiting: k.Waiting,
		Skew: k.Skew, Peers: k.Peers, FarBehind: k.FarBehind, Sent: k.Spread.Sent, Resent: k.Spread.Resent,
		Received: k.State.Received, Applied: k.State.Applied, Duplicates: k.State.Duplicates,
		HeldBack: k.State.HeldBack, Overflowed: k.State.Overflowed, TooFar: k.State.TooFar,
		Reconciles: k.Reconcile.Done, Differing: k.Reconcile.Differing, Repaired: k.Reconcile.Repaired,
		ReconcileIn: k.Reconcile.In, ReconcileOut: k.Reconcile.Out,
		Collections: k.Collect.Runs, Forgotten: k.Collect.Collected, Expelled: k.Collect.Expulsions, Waits: k.Collect.Waits,
		Forwarded: ops.Forwarded, Served: ops.Served, Refused: ops.Refused, Unknown: ops.Unknown,
	}
	if horizon := e.replica.Index.Collected(); horizon != 0 {
		st.Collected = time.UnixMilli(hlc.Millis(horizon))
	}
	return st
}

// Owner is the name of the member that now executes read-modify-write commands on a key.
func (e *Engine) Owner(key attune.KeyHash) string {
	return e.nameOf(e.owners.Owner(key))
}

// Origin is the name of the member that issued a version; "" if the version's ten node
// bits match no known member, or several.
func (e *Engine) Origin(v attune.Version) string { return e.nameOf(e.core.Origin(v)) }

// nameOf returns the name of a member, or "" if id is no longer a member.
func (e *Engine) nameOf(id uint64) string {
	if id == e.ident.ID {
		return e.o.Node
	}
	return e.core.NameOf(id)
}
