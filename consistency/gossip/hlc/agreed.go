package hlc

import (
	"sync/atomic"
	"time"
)

const (
	// peerWait is how long a new clock waits for the offset of a peer before it trusts itself.
	peerWait = 3 * time.Second
	// absentPeerWait replaces peerWait if [Clock.ExpectsPeers] is set. Machines that boot together may be minutes apart.
	absentPeerWait = 10 * time.Minute
	// jumpWait is how long a forward jump is distrusted: an Offset reflects it only after two OffsetTurn periods.
	jumpWait = 3 * OffsetTurn
)

// agreement is the state behind [Clock.Agreed].
type agreement struct {
	known atomic.Bool
	lead  atomic.Int64 // milliseconds that the agreed time is ahead of the steady clock

	doubted bool          // a new lead is waiting to be adopted
	since   time.Duration // when that wait began
}

// Agreed returns a time, in unix milliseconds, that neither this clock nor a peer's clock contradicts. ok is false
// until the clocks have been compared. Use it for actions that cannot be undone, such as freeing the values of
// expired items: a clock that is ahead would free the values of live items.
func (c *Clock) Agreed() (ms int64, ok bool) {
	if !c.agreed.known.Load() {
		return 0, false
	}
	return min(c.Now(), c.Steady()+c.agreed.lead.Load()), true
}

// agree updates the agreed time. The offsets were measured before this clock was adjusted by moved milliseconds.
func (c *Clock) agree(offsets []int64, moved int64, maxSkew time.Duration) {
	a, most := &c.agreed, maxSkew.Milliseconds()
	behind := int64(0) // the offset of the slowest peer, unless the delay of a digest explains it
	for _, offset := range offsets {
		if offset-moved < -most {
			behind = min(behind, offset-moved)
		}
	}
	lead := c.Now() - c.Steady() + behind

	var wait time.Duration
	switch known := a.known.Load(); {
	case !known && len(offsets) == 0 && c.ExpectsPeers:
		wait = absentPeerWait
	case !known && len(offsets) == 0:
		wait = peerWait
	case known && lead > a.lead.Load()+most:
		wait = jumpWait
	}
	now := c.Mono()
	if !a.doubted {
		a.since = now
	}
	a.doubted = now-a.since < wait
	if !a.doubted {
		a.lead.Store(lead)
		a.known.Store(true)
	}
}
