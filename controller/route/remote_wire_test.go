package route

import (
	"bytes"
	"strings"
	"testing"

	"github.com/attunekv/attune/consistency"
	"github.com/attunekv/attune/controller/readrule"
	"github.com/attunekv/attune/internal/transport/wire"
)

// The bytes of a rule are those of the first release with shards.
func TestRuleOnTheWire(t *testing.T) {
	rule := readrule.Rule{Level: consistency.Causal, HasLevel: true, Meta: true, After: 7, MaxStaleness: 300}
	if got, want := appendRule(nil, &rule), []byte{0b10110, 7, 0xac, 0x02}; !bytes.Equal(got, want) {
		t.Errorf("%x, want %x", got, want)
	}
}

func FuzzReadRule(f *testing.F) {
	f.Add("read=causal,after=7,max-staleness=2s,age,other")
	f.Fuzz(func(t *testing.T, text string) {
		_, _ = readrule.OfPort(":1?" + text)
		rule, err := readrule.Rule{}.WithHint([]byte(text))
		if err != nil && strings.ContainsAny(err.Error(), "\r\n") {
			t.Errorf("%q is more than one line", err)
		}
		if r := (wire.Reader{Rest: appendRule(nil, &rule)}); err == nil && decodeRule(&r) != rule {
			t.Errorf("%+v is another rule at a peer", rule)
		}
	})
}
