package proxy

import (
	"slices"
	"strings"
	"testing"

	"github.com/attunekv/attune/internal/report/failure"
	"github.com/attunekv/attune/protocol"
)

func TestCommandHasTheKeysThatTheParserFinds(t *testing.T) {
	for _, request := range []string{
		"get k\r\n", "get  k  \n", "gets a b\n", "get a \r\r\n", "gat -1 k\r\n", "gats 5  a b \r\n", "get a " + strings.Repeat("k", protocol.MaxKey+1) + " b\r\n",
		"md aw== b q\r\n", "delete k noreply\r\n", "flush_all\r\n", "version\r\n",
		"\x80\x04\x00\x01\x00\x00\x00\x00\x00\x00\x00\x01" + strings.Repeat("\x00", 12) + "k",
	} {
		var got, want []string
		for o := range protocol.OpsOf([]byte(request)) {
			if len(o.Key.Text) > 0 {
				want = append(want, string(o.Key.Text))
			}
		}
		var r protocol.Request
		head, err := new(protocol.Parser).Next([]byte(request), &r)
		c := command{request: []byte(request)}
		c.op = parsedOp(&r, c.request, head)
		for key := range c.keys {
			got = append(got, string(key))
		}
		if err != nil || !slices.Equal(got, want) {
			t.Errorf("%q has the keys %q, want %q: %v", request, got, want, err)
		}
	}
}

func TestEachKeyInBase64OfARoundLeavesItsOwnDebt(t *testing.T) {
	play(t, nil, func(s *stage) {
		s.failAll()
		s.connect().ask("md aQ== b\r\nmd ag== b\r\nmd aw== b\r\n", strings.Repeat(removalOwed(failure.NoQuorum), 3))
		s.expectDebts(3, 0, 0, 0)
	})
}
