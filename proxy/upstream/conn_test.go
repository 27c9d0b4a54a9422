package upstream

import (
	"errors"
	"net/netip"
	"testing"
	"time"

	"github.com/attunekv/attune/client"
	"github.com/attunekv/attune/protocol"
	"github.com/attunekv/attune/test/simnet"
)

func TestTrunkTakesNoNewLinkWhileProbesFail(t *testing.T) {
	simnet.Test(t, func(t *testing.T) {
		a := startPeer(t, 1)
		ch, _ := runChooser(t, client.Access{}, a)
		conn, err := ch.Current().Open(t.Context(), Login{})
		if err != nil || !conn.IsStream() {
			t.Fatalf("the first link is no stream: %v", err)
		}
		defer conn.Abort()
		a.change(func(c *conduct) { c.refuses = true })
		time.Sleep(probeEvery + time.Second)
		if _, err := ch.Current().OpenStream(); !errors.Is(err, ErrNoTrunk) || ch.Ready() == nil {
			t.Errorf("a new stream gets %v, and the port says %v", err, ch.Ready())
		}
		if !conn.IsFit(time.Time{}) {
			t.Error("the open link is unfit")
		}
	})
}

func TestConnectionFromBeforeTheStandingOneIsUnfit(t *testing.T) {
	simnet.Test(t, func(t *testing.T) {
		a := startPeer(t, 1)
		ch, _ := runChooser(t, client.Access{}, a)
		conn, err := ch.Current().Dial(t.Context(), Login{})
		if err != nil || conn.IsStream() || !conn.IsFit(time.Time{}) {
			t.Fatalf("a new connection is a stream, or unfit: %v", err)
		}
		defer conn.Abort()
		ch.Current().trunk.Load().Abort()
		time.Sleep(time.Second)
		if conn.IsFit(time.Now()) {
			t.Error("the connection is fit, although it may lead to a former process")
		}
	})
}

func TestRejectionOfAClientIsNoRefusalOfTheProxy(t *testing.T) {
	simnet.Test(t, func(t *testing.T) {
		a := startPeer(t, 1)
		ch, _ := runChooser(t, client.Access{User: "proxy", Password: "secret"}, a)
		a.change(func(c *conduct) { c.rejectsLogins = true })
		for _, as := range []Login{{User: "shop", Password: "wrong"}, {}} {
			_, err := ch.Current().Open(t.Context(), as)
			if !IsRejection(err) || ch.IsLoginRefused() != (as.User == "") {
				t.Errorf("after the login of %q has got %v, that of the proxy is refused: %v", as.User, err, ch.IsLoginRefused())
			}
		}
	})
}

func TestTrunkOfTheLastControllerOutlastsAPauseButNoOtherSilence(t *testing.T) {
	cut := func(t *testing.T, p *peer) {
		own := netip.MustParseAddr("127.0.0.1")
		simnet.Of(t).Cut(own, p.ip)
		simnet.Of(t).Cut(p.ip, own)
	}
	for name, c := range map[string]struct {
		silence func(*testing.T, *peer)
		stays   bool
	}{
		"pause":                  {func(_ *testing.T, p *peer) { p.host.Freeze(true) }, true},
		"cut":                    {cut, false},
		"new connections answer": {func(_ *testing.T, p *peer) { p.change(func(c *conduct) { c.announceEvery = 4800 * time.Millisecond }) }, false},
	} {
		simnet.Test(t, func(t *testing.T) {
			a := startPeer(t, 1)
			ch, _ := runChooser(t, client.Access{}, a)
			trunk := ch.Current().trunk.Load()
			c.silence(t, a)
			time.Sleep(4700 * time.Millisecond) // the simulated network breaks a stream after 5 s of a cut
			a.host.Freeze(false)
			if stays := ch.Current().trunk.Load() == trunk; stays != c.stays {
				t.Errorf("%s: the trunk stays: %t", name, stays)
			}
			time.Sleep(time.Minute)
			a.change(func(c *conduct) { c.announceEvery = protocol.AnnounceEvery })
		})
	}
}
