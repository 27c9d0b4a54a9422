package values_test

import (
	"fmt"
	"path/filepath"
	"strings"
	"testing"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/kvadapter"
	"github.com/attunekv/attune/replica"
	"github.com/attunekv/attune/replica/index"
	"github.com/attunekv/attune/replica/values"
)

// The log is larger than the memory for it, and the servers have executed none of its writes.
func TestReplayLeavesTheNewestRecords(t *testing.T) {
	const items = 10
	value := strings.Repeat("v", 300_000)
	for _, dir := range []string{t.TempDir(), filepath.Join(t.TempDir(), "missing")} {
		r, servers := overServers(t, replica.Options{}, 0)
		r.Spill().Dir = dir
		evicted := keyOf(r, "evicted")
		_ = servers.Put(t.Context(), evicted, kvadapter.Record{Stamp: kvadapter.Stamp{Version: 5}})

		r.Values.BeginReplay()
		_, _ = r.Apply(put(evicted, 5, ""))
		evictAll(r, []attune.Change{index.Removal(evicted.Hash, 5)})
		_, _ = r.Apply(put(keyOf(r, "early"), 7, "value"))
		for i := range 2 * items {
			_, _ = r.Apply(put(keyOf(r, fmt.Sprint("k", i%items)), attune.Version(10+i), value))
		}
		if vote := r.Values.Votes(t.Context(), []values.ID{{Hash: keyOf(r, "early").Hash, Stored: 7}})[0]; vote != values.VoteUnknown {
			t.Errorf("the vote on a value that waits is %d", vote)
		}
		r.Values.EndReplay()

		if err := r.Queue().Drain(t.Context()); err != nil {
			t.Fatal(err)
		}
		mustGet(t, r, keyOf(r, "early"), "value")
		for i := range items {
			mustGet(t, r, keyOf(r, fmt.Sprint("k", i)), value)
		}
		if len(servers.Recs) != items+1 || r.Spill().Used() != 0 {
			t.Errorf("%d records, and %d bytes in the temporary file", len(servers.Recs), r.Spill().Used())
		}
	}
}
