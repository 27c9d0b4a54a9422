package readrule

import (
	"testing"
	"time"

	"github.com/attunekv/attune/consistency"
)

func TestOfPort(t *testing.T) {
	for addr, want := range map[string]Rule{
		":1":                                  {},
		"unix:/what?":                         {},
		":1?read=causal":                      {Level: consistency.Causal, HasLevel: true},
		":1?max-staleness=0s":                 {MaxStaleness: time.Nanosecond},
		":1?READ=sequential&max-staleness=2s": {Level: consistency.Sequential, HasLevel: true, MaxStaleness: 2 * time.Second},
	} {
		if got, err := OfPort(addr); err != nil || got != want {
			t.Errorf("%s: %+v, %v; want %+v", addr, got, err, want)
		}
	}
	for _, options := range []string{"read=strong", "max-staleness=-1s", "after=1", "read=causal&age", "colour=red"} {
		if _, err := OfPort(":1?" + options); err == nil {
			t.Errorf("%s is accepted", options)
		}
	}
}

func TestHintAddsToTheRuleOfThePort(t *testing.T) {
	got, err := Rule{MaxStaleness: time.Second}.WithHint([]byte("after=7,for-a-proxy,age"))
	if want := (Rule{MaxStaleness: time.Second, After: 7, WantsAge: true}); err != nil || got != want {
		t.Errorf("%+v, %v; want %+v", got, err, want)
	}
}
