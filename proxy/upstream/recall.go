package upstream

import (
	"net"
	"time"

	"github.com/attunekv/attune/internal/transport/mux"
	"github.com/attunekv/attune/proxy/sockets"
)

// Stranded is the way that some writes have taken which have got no response. The end of their stream does not keep the kernel from
// sending them later.
type Stranded struct {
	to     *Controller
	trunk  *mux.Trunk
	socket net.Conn // of their lane
	sentAt time.Time
}

// firstRetransmission is the time after which TCP has noticed that a packet is lost, on all but long paths.
const firstRetransmission = 300 * time.Millisecond

// needReset reports whether to reset the trunk. That costs the other sessions their links, and takes back only what this machine still has.
func (w Stranded) needReset() bool {
	hasRecovered := w.to.Responds() && w.to.trunk.Load() == w.trunk
	switch {
	case hasRecovered:
		return sockets.Retransmissions(w.socket) > 0
	case w.to.isLastResort():
		return time.Since(w.sentAt) < firstRetransmission || sockets.HoldsOutput(w.socket)
	}
	return true // that costs little, and a relay on the way may have the writes
}

// Strand is called before c is closed with writes that have got no response. mayBeHeldUp is false if they cannot arrive later.
func (c *Conn) Strand(sentAt time.Time) (writes Stranded, mayBeHeldUp bool) {
	// A trunk that works has delivered the writes. To reset it would cost the other sessions their links.
	if c.stream == nil || (c.to.Responds() && !c.IsStuck()) {
		return Stranded{}, false
	}
	if _, ended := c.stream.Peek(); ended { // the controller takes no more of its bytes
		return Stranded{}, false
	}
	return Stranded{c.to, c.stream.Trunk(), c.stream.Socket(), sentAt}, true
}

// Recall resets the trunk of the writes, if that may keep them from arriving.
func (w Stranded) Recall() {
	if w.needReset() {
		w.trunk.Abort()
	}
}
