package upstream

import (
	"context"
	"fmt"
	"strings"
	"sync/atomic"
	"time"

	"github.com/attunekv/attune/internal/resource/sleep"
	"github.com/attunekv/attune/internal/transport/mux"
	"github.com/attunekv/attune/protocol"
	"github.com/attunekv/attune/proxy/retry"
)

// Controller is an address of a controller, with what its announcements and probes have shown. Its methods may be called concurrently.
type Controller struct {
	endpoint
	chooser *Chooser
	dialer  *Dialer // that of chooser

	isLearned    atomic.Bool   // it is not among the addresses of the settings
	identifiedAs atomic.Uint64 // the id that it has last announced to identify

	// refusesLogin is set from its rejection of the proxy's own login until it accepts that, or cannot be reached.
	refusesLogin atomic.Bool

	news atomic.Pointer[news] // nil while the state is unknown
	// connections counts the standing connections. A link that is older than the present one may lead to a former process.
	connections atomic.Uint64
	lastClock   news // the last news with a clock; only follow uses it
	// trunk has the standing connection as its first stream. It is nil without one.
	trunk atomic.Pointer[mux.Trunk]
	// following ends with the newest standing connection. It is nil before the first one.
	following atomic.Pointer[context.Context]
	// lastWriteWithoutReceipt is when such a write was last sent on a trunk.
	lastWriteWithoutReceipt moment

	probed  atomic.Pointer[probed] // nil before the first probe
	recheck chan struct{}          // see ProbeSoon
}

// String returns the address, with the IP address if it has a name.
func (c *Controller) String() string {
	if c.ip == "" || strings.Contains(c.addr, c.ip) {
		return c.addr
	}
	return fmt.Sprintf("%s (%s)", c.addr, c.ip)
}

func (c *Controller) latest() news {
	if n := c.news.Load(); n != nil {
		return *n
	}
	return news{why: "it has not responded yet"}
}

func (c *Controller) state() state { return c.latest().state }
func (c *Controller) why() string  { return c.latest().why }

// AnnouncedLogins returns whether c takes logins. It is empty unless c responds.
func (c *Controller) AnnouncedLogins() protocol.Logins { return c.latest().logins }

// Responds reports whether the announcements of c arrive.
func (c *Controller) Responds() bool { return c.state() >= notReady }

// isLate reports whether c has missed an announcement. That is known only if it takes numbered writes.
func (c *Controller) isLate() bool {
	heard := c.latest().heard
	return !heard.IsZero() && time.Since(heard) > 2*protocol.AnnounceEvery
}

// Status returns what a round must know of c.
func (c *Controller) Status() retry.Status {
	n := c.latest()
	return retry.Status{
		Responds: n.state >= notReady, IsSilent: n.state == silent, IsReady: n.state.isReady(),
		Once: n.once, Mixes: n.mixes, ChecksReads: n.checksReads, Connected: n.connected,
	}
}

// readyFor returns for how long c has been ready, and on its side of a partition.
func (c *Controller) readyFor() time.Duration {
	if n := c.latest(); n.state.isReady() {
		return time.Since(n.since)
	}
	return 0
}

func (c *Controller) lastProbe() probed {
	if p := c.probed.Load(); p != nil {
		return *p
	}
	return probed{}
}

// Admits reports whether c is ready, and a new link to it would work. Before the first probe, the standing connection is new
// enough to tell.
func (c *Controller) Admits() bool { return c.state().isReady() && c.lastProbe().refusal == nil }

// ProbeSoon asks for a probe.
func (c *Controller) ProbeSoon() { sleep.Wake(c.recheck) }

// hasFailed reports whether another member should be followed in place of c. An election is no reason.
func (c *Controller) hasFailed() bool {
	n := c.latest()
	isUnfit := n.state != unknown && (n.state != ready || !c.Admits())
	return n.state == unreachable || (isUnfit && time.Since(n.since) >= reconnectAfter)
}

// RoundTrip returns the shortest round trip of the last probes. measured is false before one has succeeded.
func (c *Controller) RoundTrip() (shortest time.Duration, measured bool) {
	p := c.lastProbe()
	return p.roundTrip, p.measured
}

// Numbering returns what c needs to know of numbered writes that were first sent at some time: a reading that its clock had by then, and
// whether it takes [protocol.Numbering.Defers].
func (c *Controller) Numbering(firstSent time.Time) (clock uint64, defers bool) {
	n := c.latest()
	return n.clockAt(firstSent), n.defers
}

// TakesReportsOf reports whether c has the command report, and admits a stream with a login, which may be empty.
func (c *Controller) TakesReportsOf(as Login) bool {
	n := c.latest()
	isAnonymous := as.User == "" && !c.dialer.hasOwnLogin()
	return n.takesReports && !(isAnonymous && n.logins == protocol.RequiredLogins)
}

// NoteWriteWithoutReceipt is called when such a write is sent on the trunk of c.
func (c *Controller) NoteWriteWithoutReceipt(now time.Time) { c.lastWriteWithoutReceipt.set(now) }

// SinceWriteWithoutReceipt returns the time since the last such write, which a reset of the trunk could fail.
func (c *Controller) SinceWriteWithoutReceipt(now time.Time) time.Duration {
	return c.lastWriteWithoutReceipt.age(now)
}
