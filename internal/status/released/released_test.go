package released

import (
	"encoding/json"
	"fmt"
	"strings"
	"testing"
	"unicode"

	"github.com/attunekv/attune/internal/health"
	"github.com/attunekv/attune/internal/status"
	"github.com/attunekv/attune/internal/wire"
)

// responses are those of release c80b5aa.
var responses = map[byte]string{
	wire.CallTroubles:  `[{"controller":"n2","kind":"full","detail":"a:"}]`,
	wire.CallRooms:     `[{"controller":"n2","limit":"servers","servers":[{"addr":"a:1","fields":["down","2","30"]}],"shards":[1],"used":4,"size":5}]`,
	wire.CallOffers:    `{"1":100}`,
	wire.CallInventory: `{"memory_limit":1,"capacities":{"":2},"shards":{},"copies":{},"listen":["a:2"]}`,
	wire.CallReport: `{"keeps":true,"directory":{"life":0,"state":1,"items":1,"bytes":2},"holds":{"1":{"life":3,"state":2,"items":4,"bytes":5}},` +
		`"epoch":6,"knows_client_hashing":true,"knows_hash_tag":true}`,
}

func TestCallsKeepTheirForm(t *testing.T) {
	c, err := Ask(status.Request{Sections: ^status.Sections(0)}, func(kind byte, _, response any) error {
		return status.Decode([]byte(responses[kind]), response)
	})
	if err != nil || c.Report.Of(1, 3).State != status.Serving || !c.Rooms[0].Servers[0].Down {
		t.Fatalf("%+v, %v", c, err)
	}
	for kind, want := range responses {
		response, err := Response(&c, kind)
		if got, _ := json.Marshal(response); string(got) != want {
			t.Errorf("%s, %v, want %s", got, err, want)
		}
	}
}

// An empty report would say that its controller has deleted all replicas.
func TestMissingSectionIsNotEmpty(t *testing.T) {
	if response, err := Response(new(status.Controller), wire.CallReport); err == nil {
		t.Errorf("a controller without a report sends %v", response)
	}
	call := func(kind byte, _, response any) error {
		if kind == wire.CallReport {
			return status.Decode([]byte(`{"epoch":7,"holds":"wrong"}`), response)
		}
		return status.Decode([]byte(responses[kind]), response)
	}
	if c, err := Ask(status.Request{Sections: status.WithReport | status.WithOffers}, call); err != nil || c.Report != nil || c.Offers == nil || c.Rooms != nil {
		t.Errorf("%+v, %v", c, err)
	}
	if _, err := Ask(status.Request{Sections: status.WithReport}, call); err == nil {
		t.Error("all calls have failed, and there is no error")
	}
}

func FuzzStatistics(f *testing.F) {
	f.Add("trouble_1 n2 fill_blocked no\r rights\nmember_n\x1b failed\nfleet_a down\nshards_short 1")
	f.Add(`room_1 {"controller":"\u001b","limit":"memory-limit","size":1,"evicts":true,"shards":[1],"servers":[{}]}`)
	f.Fuzz(func(t *testing.T, text string) {
		var stats []status.Line
		for line := range strings.SplitSeq(text, "\n") {
			name, value, _ := strings.Cut(line, " ")
			stats = append(stats, status.Line{Name: name, Value: value})
		}
		if verdict := fmt.Sprint(health.Judge(Cluster(stats))); strings.ContainsFunc(verdict, unicode.IsControl) {
			t.Errorf("%q", verdict)
		}
	})
}
