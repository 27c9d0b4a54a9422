package proxy

import "github.com/attunekv/attune/proxy/upstream"

// stranded has the trunks in which writes of the present round may be held up. The end of a stream does not keep the kernel from
// sending them later, when they could undo newer ones.
type stranded []upstream.Stranded

// note is called before a link is closed whose writes have got no response. Only a receipt makes a late write harmless, and
// only once that write was repeated. So without receipts, the trunk is dealt with at once.
func (all *stranded) note(l *link, a *attempt) {
	writes, mayBeHeldUp := l.conn.Strand(l.sentAt)
	if !mayBeHeldUp {
		return
	}
	*all = append(*all, writes)
	if l.resetsTrunk(a) {
		all.recall()
	}
}

// recall resets the trunks that need it.
func (all stranded) recall() {
	for _, w := range all {
		w.Recall()
	}
}
