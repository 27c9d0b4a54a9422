package lab

import (
	"strings"
	"testing"

	"github.com/attunekv/attune/lab/verify"
)

func TestVerifyChoosesKeyspaces(t *testing.T) {
	for spec, want := range map[string]string{
		"b: level=causal, c:":   "sequential, b: causal, c: sequential",
		`"" level=eventual, b:`: "eventual, b: eventual",
		"a level=causal":        "causal, a causal", // it has the keys without a prefix, too
		"b:, b:a":               "are in the keyspace [b:a ",
		"b: max-ttl=5s":         "expire after 5s",
		"b: read-only=*":        "read-only",
		"b: fallback=local":     "gives up its level",
		"b: level=strong":       "want one of",
	} {
		o := verifyOptions{Options: verify.Defaults(), keyspaces: []string{spec}, local: verify.LocalOptions{Nodes: 3, Level: "sequential", Faults: []string{"all"}}}
		if err := o.localKeyspaces(); (err == nil && o.Levels() != want) || (err != nil && !strings.Contains(err.Error(), want)) {
			t.Errorf("%s: %q, %v; want %q", spec, o.Levels(), err, want)
		}
	}
}
