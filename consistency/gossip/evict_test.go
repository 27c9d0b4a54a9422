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

func TestFirstEvictionsComeGradually(t *testing.T) {
	const pipeline = 500
	n := open(t, embedded(t), 8<<20)
	for key, before := 0, int64(0); before < 30_000; {
		for range pipeline {
			key++
			n.set(fmt.Sprint(key), "v")
		}
		evicted := n.replica.Stats().Evicted
		if evicted-before > 3*pipeline {
			t.Fatalf("%d sets have evicted %d items", pipeline, evicted-before)
		}
		before = evicted
	}
}
