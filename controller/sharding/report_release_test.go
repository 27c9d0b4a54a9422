package sharding

import (
	"fmt"
	"strings"
	"testing"

	"github.com/attunekv/attune/consistency/keyspace"
	"github.com/attunekv/attune/consistency/placement"
)

func TestHashTagWaitsForAllReleases(t *testing.T) {
	cs := []placement.Controller{{ID: 1, Name: "new"}, {ID: 2, Name: "old"}}
	reports := map[uint64]report{1: {KnowsClientHashing: true, KnowsHashTag: true}, 2: {KnowsClientHashing: true}}
	for option, want := range map[string]string{"": "<nil>", "?hash_tag={}": "old: its release lacks hash_tag"} {
		table, err := keyspace.ParseTable("a: client-hashing=memcached://a:1" + option)
		if err != nil {
			t.Fatal(err)
		}
		if got := fmt.Sprint(lacksClientHashing(table, cs, reports)); !strings.HasPrefix(got, want) {
			t.Errorf("%v: %s, want %s", table, got, want)
		}
	}
}
