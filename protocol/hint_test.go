package protocol_test

import (
	"testing"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/protocol"
)

func TestOnlyMetaGetHasHintAndExtra(t *testing.T) {
	var p protocol.Parser
	var r protocol.Request
	for _, c := range []struct {
		line, hint string
		status     attune.Status
		want       string
	}{
		{"mg k v Pone f", "one", attune.Hit, "VA 0 f0 Px\r\n"},
		{"mg k", "", attune.Hit, "HD Px\r\n"},
		{"mg k Ptwo O7", "two", attune.Miss, "EN O7 Px\r\n"},
		{"mg k q Ptwo", "two", attune.Miss, ""},
		{"md k Pthree", "", attune.Deleted, "HD\r\n"},
	} {
		if _, err := p.Next([]byte(c.line+"\r\n"), &r); err != nil {
			t.Fatal(err)
		}
		if string(r.Hint) != c.hint || (r.Hint == nil) != (c.hint == "") || r.Extra != nil {
			t.Errorf("%s: hint %q, extra %q; want %q and none", c.line, r.Hint, r.Extra, c.hint)
		}
		r.Extra = []byte(" Px")
		if got, _ := r.AppendHead(nil, &attune.Result{Status: c.status}, textNow); string(got) != c.want {
			t.Errorf("%s: got %q, want %q", c.line, got, c.want)
		}
	}
}
