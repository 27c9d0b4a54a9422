package memcached

import (
	"strings"
	"testing"
	"time"
)

// If answered gets still counted as pending, an event loop would soon leave all reads to goroutines.
func TestAnsweredGetsFreeTheirSpace(t *testing.T) {
	for _, length := range []int{1, 200} {
		p := pipelinedGets{server: new(memcachedServer)}
		get := pendingGet{name: strings.Repeat("k", length), backend: new(Store), to: new(outcomeList)}
		want := min(maxPendingGets, maxPendingBytes/length)
		for round := range 3 {
			added := 0
			for added <= want && p.add(get) {
				added++
			}
			if added != want {
				t.Fatalf("round %d takes %d names of %d bytes, want %d", round, added, length, want)
			}
			lines := strings.Count(string(p.appendRequest(nil, time.Now())), lineEnd)
			if _, err := p.parse([]byte(strings.Repeat(valuesEnd, lines))); err != nil {
				t.Fatal(err)
			}
		}
	}
}
