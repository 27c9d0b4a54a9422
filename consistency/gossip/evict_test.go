package gossip

import (
	"fmt"
	"strings"
	"sync"
	"testing"

	"github.com/attunekv/attune"
)

// A writer finds no victim if another one has just made room, and a third may then use that room.
func TestConcurrentSetsFitIntoAFullCache(t *testing.T) {
	n := open(t, embedded(t), 2<<20)
	value := strings.Repeat("v", 1000)
	var writers sync.WaitGroup
	for writer := range 8 {
		writers.Go(func() {
			for i := range 30_000 {
				if res := n.set(fmt.Sprint(writer, "-", i), value); res.Status != attune.Stored {
					t.Errorf("set %d of writer %d: %v", i, writer, res.Status)
					return
				}
			}
		})
	}
	writers.Wait()
}
