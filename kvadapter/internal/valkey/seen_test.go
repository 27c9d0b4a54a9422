package valkey

import (
	"fmt"
	"testing"

	"github.com/attunekv/attune/internal/resource/spill"
	"github.com/attunekv/attune/kvadapter/internal/fleet"
)

// A Cluster is listed in bounded memory, and each name once: also if servers repeat pages, and a slot moves.
func TestNamesOfAClusterAreListedOnce(t *testing.T) {
	const n = 30 * recentNames
	file := &spill.File{Dir: t.TempDir()}
	file.SetLimit(1 << 30)
	first := firstPass{file: file}
	defer first.hashes.Free()
	add := func(primary, i int) bool { return first.add(primary, uint16(i%clusterSlots), fmt.Sprint(i)) }
	for i := range n {
		if !add(0, i) || add(0, max(i-valkeyPage, 0)) {
			t.Fatalf("name %d counts as seen, or that of a page before does not", i)
		}
	}
	if kept := len(first.recent.newer) + len(first.recent.older); kept > 2*recentNames || len(first.hashes.Tail) > fleet.SpillPiece {
		t.Errorf("%d names and %d bytes of hashes are in memory", kept, len(first.hashes.Tail))
	}
	if first.postponed || add(1, 0) || add(1, n) || !first.postponed {
		t.Error("a second pass must be due once a slot is met on a second primary, and no earlier")
	}
	second, err := first.next()
	if err != nil {
		t.Fatal(err)
	}
	for i := range n + 1 {
		if name := fmt.Sprint(i); second.add(name) != (i == n) || second.add(name) {
			t.Fatalf("name %d is listed twice, or never", i)
		}
	}
}
