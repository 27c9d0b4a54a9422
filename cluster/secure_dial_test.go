package cluster

import (
	"fmt"
	"strings"
	"testing"

	"github.com/attunekv/attune/cluster/members"
	"github.com/attunekv/attune/test/simnet"
)

// The side that connects sends the data, so it must check its peer even if that accepts anyone.
func TestDialerChecksItsPeer(t *testing.T) {
	for certified, want := range map[string]string{"b": "<nil>", "c": "must name it", "": "has no TLS"} {
		simnet.Run(t, "certificate="+certified, func(t *testing.T) {
			ca := newCA(t)
			o := options("b")
			if certified != "" {
				o.TLS.Files = member(t, ca, certified)
			}
			a, b := start(t, secured(t, ca, "a", true)), start(t, o)
			conn, _, err := a.handshake(within(t), members.Endpoint{Addr: b.PeerAddr(), TLS: certified != ""}, 0, Calls)
			if err == nil {
				conn.Close()
			}
			if !strings.Contains(fmt.Sprint(err), want) {
				t.Errorf("the error is %v, want %s", err, want)
			}
		})
	}
}
