package upstream

import (
	"net/netip"
	"testing"
	"time"

	"github.com/attunekv/attune/client"
	"github.com/attunekv/attune/protocol"
	"github.com/attunekv/attune/test/simnet"
)

func TestPortChoosesANearController(t *testing.T) {
	for distance, isNear := range map[time.Duration]bool{1400 * time.Microsecond: true, 3 * time.Millisecond: false} {
		simnet.Test(t, func(t *testing.T) {
			a, b := startPeer(t, 1), startPeer(t, 2)
			a.change(func(c *conduct) { c.distance = distance })
			b.change(func(c *conduct) { c.distance = time.Millisecond })
			ch, _ := runChooser(t, client.Access{}, a, b)
			want := map[bool]*peer{true: a, false: b}[isNear] // among equals, the order holds that spreads proxies
			expectChoice(t, ch, want, 0)
			time.Sleep(3 * returnAfter)
			expectChoice(t, ch, want, 0)
		})
	}
}

func TestPortLeavesASlowLinkOnce(t *testing.T) {
	simnet.Test(t, func(t *testing.T) {
		// The usual jitter of the network is as large as a margin, so it would decide on which side of one a distance is.
		simnet.Of(t).SetQuality(time.Nanosecond, 0)
		simnet.Of(t).SetDistance(func(_, _ netip.Addr) time.Duration { return simnet.LocalDelay })
		a, b := startPeer(t, 1), startPeer(t, 2)
		ch, _ := runChooser(t, client.Access{}, a, b)
		slowFor := func(distance, period time.Duration, want *peer, wantMoves uint64) {
			t.Helper()
			a.change(func(c *conduct) { c.distance = distance })
			time.Sleep(period)
			expectChoice(t, ch, want, wantMoves)
		}
		between := ch.Current().lastProbe().roundTrip/2 + 3*sameDistance/2 // more than one margin, less than two
		slowFor(between, 2*returnAfter, a, 0)
		slowFor(0, returnAfter, a, 0)
		slowFor(40*time.Millisecond, probeEvery, a, 0) // a burst of load
		slowFor(0, returnAfter, a, 0)
		slowFor(40*time.Millisecond, 2*returnAfter, b, 1)
		slowFor(between, 2*returnAfter, b, 1)
		slowFor(0, 2*returnAfter, a, 2)
	})
}

func TestFailedCommandsMoveThePortSeldom(t *testing.T) {
	simnet.Test(t, func(t *testing.T) {
		a, b := startPeer(t, 1), startPeer(t, 2)
		ch, _ := runChooser(t, client.Access{}, a, b)
		ch.Current().Leave("a test")
		expectChoice(t, ch, b, 1)
		ch.Current().Leave("a test")
		expectChoice(t, ch, b, 1)
		time.Sleep(calm)
		ch.Current().Leave("a test")
		expectChoice(t, ch, a, 2)
	})
}

func TestControllerThatAnnouncesSeldomIsNotSilent(t *testing.T) {
	simnet.Test(t, func(t *testing.T) {
		a := startPeer(t, 1)
		a.change(func(c *conduct) { c.announces.Once, c.announceEvery = protocol.OnceAll, 250*time.Millisecond })
		_, logs := runChooser(t, client.Access{}, a, startPeer(t, 2))
		time.Sleep(5 * time.Minute)
		a.change(func(c *conduct) { c.announceEvery = 400 * time.Millisecond })
		time.Sleep(time.Second)
		if logs.FilterMessage("a controller is not ready").Len() > 0 {
			t.Error(logs.All())
		}
	})
}
