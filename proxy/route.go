package proxy

import (
	"time"

	"github.com/attunekv/attune/protocol"
	"github.com/attunekv/attune/proxy/upstream"
)

// settleTime is the least time between a connection's last use of one controller and its first use of another. At causal
// and eventual, what it has written or seen is replicated meanwhile, unless the network or the load delays that.
const settleTime = 50 * time.Millisecond

// route owns the links of a session. A link is never used again after another one has served a command: at sequential, only a
// new connection starts at the newest state.
type route struct {
	link *link // that of the present or the last attempt; nil if there is none
	// home is the link of the last command that was served, while it is open. It is kept during the attempts at other
	// controllers, as the session may return to it if these serve nothing.
	home   *link
	last   *upstream.Controller // that of the last link; nil after a reload
	usedAt time.Time            // when the last link was last used
	served bool                 // some controller has executed a command, so further links continue a session
}

// stayAt reports whether the link leads to c, and can take a round. Otherwise the session leaves it.
func (r *route) stayAt(c *upstream.Controller, writes bool) bool {
	leadsThere := r.link != nil && r.link.to == c
	switch {
	case leadsThere && r.link.isFit(writes):
		return true
	case leadsThere || r.link != r.home:
		r.closeLink()
	}
	r.link = nil
	return false
}

// settling returns how much of settleTime is left before the session may use c.
func (r *route) settling(c *upstream.Controller) time.Duration {
	allKeysOrdered := c.Status().Once == protocol.OnceAll
	if r.last == c || allKeysOrdered {
		return 0
	}
	return time.Until(r.usedAt.Add(settleTime))
}

// returnHome reports whether the home link leads to c, and can take a round. It is then the link.
func (r *route) returnHome(c *upstream.Controller, writes bool) bool {
	if r.home == nil || r.home.to != c {
		return false
	}
	r.home.usedAt = time.Time{} // it is tested, as the session has left it for a reason
	r.use(r.home)
	return r.stayAt(c, writes)
}

func (r *route) use(l *link) { r.link, r.last = l, l.to }

// endUse is called after an attempt with its link, which may be closed. It returns when l no longer refers to the requests.
func (r *route) endUse(l *link) {
	l.usedAt = time.Now()
	r.usedAt = l.usedAt
	l.awaitSent(r.closeLink)
}

// noteServed is called when the link has served a command.
func (r *route) noteServed() {
	if r.home != nil && r.home != r.link {
		r.home.close()
	}
	r.home, r.served = r.link, true
}

// closeLink closes the link, if there is one.
func (r *route) closeLink() {
	if r.link == nil {
		return
	}
	if r.home == r.link {
		r.home = nil
	}
	r.link.close()
	r.link = nil
}

// closeAll closes all links.
func (r *route) closeAll() {
	r.closeLink()
	r.link = r.home
	r.closeLink()
}
