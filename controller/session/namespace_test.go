package session

import (
	"strings"
	"testing"

	"github.com/attunekv/attune/protocol"
	"github.com/attunekv/attune/test/attunetest"
)

func TestNamespaceDoesNotAllocate(t *testing.T) {
	if attunetest.RaceDetector {
		t.Skip("the race detector makes pools drop things")
	}
	long := strings.Repeat("k", protocol.MaxKey)
	for _, r := range append(requests(),
		hotRequest{"long", "set " + long + " 0 0 1\r\nv\r\n", "get " + long + "\r\n", "VALUE " + long + " 0 1\r\nv\r\nEND\r\n"},
		hotRequest{"base64", "set a 0 0 1\r\nv\r\n", "mg YQ== b k\r\n", "HD kYQ== b\r\n"},
	) {
		t.Run(r.name, func(t *testing.T) {
			b := newBench(t, testConfig())
			b.s.client.port.Namespace = "shop:"
			b.feed(r.before)
			b.feed(r.in)
			if r.reply != "" && string(b.out) != r.reply {
				t.Fatalf("%q, want %q", b.out, r.reply)
			}
			if n := testing.AllocsPerRun(2000, func() { b.feed(r.in) }); n >= 0.5 {
				t.Errorf("%v allocations per request", n)
			}
		})
	}
}
