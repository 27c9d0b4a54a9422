package core

import (
	"time"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/consistency/gossip/hlc"
)

// reissuedWithin is how much older than its item a cas unique may be, and still count as the version of a clock. A set
// that is issued again keeps its unique. Other uniques were chosen by a client, and may differ by 1.
const reissuedWithin = 24 * time.Hour

// Unrounded returns op, or a copy with the cas unique of cur if op has that after its way through a float, and no
// version of another live member is rounded to the same number.
func (k *Core) Unrounded(op *attune.Op, cur *attune.Item) *attune.Op {
	isRounded := op.Compare != cur.CAS && op.Compare == hlc.Rounded(cur.CAS)
	if !isRounded || op.Mode.Has(attune.ChooseCAS) {
		return op
	}
	unique := attune.Version(cur.CAS)
	if unique > cur.Stored || hlc.Millis(cur.Stored)-hlc.Millis(unique) > reissuedWithin.Milliseconds() {
		return op
	}
	k.mu.Lock()
	defer k.mu.Unlock()
	rounded := op.Compare % hlc.Nodes
	issuers, unknown := k.peersRoundedTo(unique, rounded)
	if hlc.RoundedNode(unique, k.clock.Node) == rounded {
		issuers++
	}
	if issuers > 1 || unknown {
		return op
	}
	exact := *op
	exact.Compare = cur.CAS
	return &exact
}

// peersRoundedTo counts the live peers whose node bits are rounded to a number. unknown is set if one has announced none.
func (k *Core) peersRoundedTo(near attune.Version, rounded uint64) (n int, unknown bool) {
	for _, p := range k.peers.ByID {
		unknown = unknown || (p.Alive && !p.Reporting())
		if p.Reporting() && hlc.RoundedNode(near, uint64(p.Node)) == rounded {
			n++
		}
	}
	return n, unknown
}

// roundsLike reports whether a float cannot tell the node bits of this member from others. In a large cluster that
// cannot be avoided, so only equal bits count.
func (k *Core) roundsLike(node uint64) bool {
	now := hlc.VersionAt(k.clock.Now())
	if !k.peers.FitsFloats(now) {
		return node == k.clock.Node
	}
	return hlc.RoundedNode(now, node) == hlc.RoundedNode(now, k.clock.Node)
}
