package status

import (
	"encoding/json"
	"fmt"
	"strings"
	"testing"
	"unicode"
)

func FuzzDecode(f *testing.F) {
	f.Add(`{"own":{"health":"a\r\nEND","members":[{"name":"\u001b","lag":"3","offset":"-2ms"}],"gossip":{},"stores":[{"p50":null}]}}`)
	f.Add(`{"troubles":[{"kind":"\u009b"}],"rooms":[{"servers":[{"addr":"\u009b","fields":["down"]}]}],"shards":{"advice":"\n"}}`)
	f.Fuzz(func(t *testing.T, text string) {
		var c Cluster
		if Decode([]byte(text), &c) != nil {
			return
		}
		emit := func(name string, value any) {
			if line := fmt.Sprint(name, value); strings.ContainsFunc(line, unicode.IsControl) {
				t.Errorf("%q", line)
			}
		}
		c.Own.Stats(emit)
		c.ShardStats(emit)
		c.TroubleStats(emit)
	})
}

func TestDecodeHasBounds(t *testing.T) {
	var c Controller
	advice := func(n int) []byte { return []byte(`{"report":{"advice":"` + strings.Repeat("a", n) + `"}}`) }
	if err := Decode(advice(2*maxText), &c); err != nil || len(c.Report.Advice) != maxText {
		t.Errorf("a long text is not shortened: %v", err)
	}
	if Decode(advice(MaxEncoded), &c) == nil {
		t.Error("a status of any size is read")
	}
}

// Offers travel ten times a second. Empty ones must arrive, as missing ones mean silence.
func TestOnlyRequestedSectionsAreSent(t *testing.T) {
	if text, err := json.Marshal(Controller{Offers: Offers{}}); string(text) != `{"offers":{}}` {
		t.Errorf("%s, %v", text, err)
	}
}
