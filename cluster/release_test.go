package cluster

import (
	"errors"
	"io"
	"os"
	"strings"
	"testing"

	"github.com/attunekv/attune/internal/tests/attunetest"
	"github.com/attunekv/attune/internal/tests/simnet"
)

func TestOnlyTheLastTwoReleasesArePeers(t *testing.T) {
	const later = 0b0111_0000 // the flags since 0.3.0
	for _, c := range []struct {
		flags   byte
		release string
		expired bool
	}{
		{0, "", true},
		{0b0011_0000, "", true},
		{later, "5a419e6", true},
		{later, "5a419e61-dirty", true},
		{later, "v0.0.0-20261201000000-5a419e612345", true},
		{later, "v0.3.0", true},
		{later, "v0.3.0-99-g9097e16", false},
		{later, "9097e16", false},
		{later, "dev", false},
		{later, "v0.5.0+c80b5aa", false},
	} {
		sent := (&meta{id: 1, release: c.release}).append(nil)
		sent[1] = c.flags
		if got, err := parseMeta(sent); err != nil || got.expired() != c.expired {
			t.Errorf("%+v: expired is %t, %v", c, got.expired(), err)
		}
	}
}

func TestExpiredPeerLosesItsConnections(t *testing.T) {
	simnet.Test(t, func(t *testing.T) {
		a := start(t, options("a"))
		old := options("old", a.GossipAddr())
		old.Release = "5a419e6"
		h := hello{class: Calls, from: old.ID, to: a.o.ID, name: old.Name, kind: old.Kind}
		early, kind, _ := say(t, a, h)
		if kind != kindWelcome {
			t.Fatalf("ahead of gossip, the response has kind %d", kind)
		}
		b := start(t, old)
		if _, err := io.ReadAll(early); errors.Is(err, os.ErrDeadlineExceeded) {
			t.Error("the earlier connection stays open")
		}
		want := expiredError(old.Name).Error()
		if _, _, reason := say(t, a, h); string(reason) != want {
			t.Errorf("a new connection from it: %q", reason)
		}
		if _, _, err := a.handshake(within(t), endpoint{addr: b.PeerAddr()}, old.ID, Calls); err == nil || err.Error() != want {
			t.Errorf("a new connection to it: %v", err)
		}
		h.from++
		if _, kind, reason := say(t, a, h); kind != kindWelcome {
			t.Errorf("another controller of its name: %q", reason)
		}
		c := start(t, options("c", b.GossipAddr()))
		attunetest.Eventually(t, "a controller that joins it says why it waits", func() bool { return strings.Contains(c.BootstrapStatus(), want) })
	})
}
