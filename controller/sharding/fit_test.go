package sharding

import (
	"fmt"
	"strings"
	"testing"

	"github.com/attunekv/attune/internal/servers/clienthash"
)

func TestFit(t *testing.T) {
	list := listOf(listeners{"a": {"10.0.0.1:1"}, "b": {"10.0.0.2:1"}, "c": {"10.0.0.3:1"}, "absent": nil})
	fit := func(keys int, arrivesAt func(key []byte) string) (hashing, summary string) {
		f := fitting{keys: make(map[string][][]byte), lists: []serverList{list}}
		for i := range keys {
			key := fmt.Append(nil, "user:", i*7919)
			f.keys[arrivesAt(key)] = append(f.keys[arrivesAt(key)], key)
		}
		result := f.result(func([]byte) bool { return false })
		return result.Hashing, result.Summary
	}
	for _, hash := range []string{"modula", "ketama", "ketama_weighted", "gomemcache", "dalli", "pymemcache", "spymemcached", "twemproxy", "jump"} {
		h, _ := clienthash.New(list.servers, hash, "", "")
		if got, summary := fit(200, func(key []byte) string { return list.controllers[h.Pick(key)] }); got != h.String() {
			t.Errorf("clients have %v: %s", h, summary)
		}
	}
	balanced := func(key []byte) string { return list.controllers[key[len(key)-1]%3] }
	for keys, want := range map[int]string{leastSample - 1: "Too few", leastSample: "No known hashing"} {
		if got, summary := fit(keys, balanced); got != "" || !strings.HasPrefix(summary, want) {
			t.Errorf("%d keys from a load balancer: %s", keys, summary)
		}
	}
}
