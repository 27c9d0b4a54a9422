package cluster

import (
	"context"
	"sync"
	"testing"

	"github.com/attunekv/attune/test/simnet"
)

// Responses that exceed the queue of their link together wait for room.
func TestResponsesAreNotDropped(t *testing.T) {
	simnet.Test(t, func(t *testing.T) {
		const calls = 4
		a, b := pair(t)
		response := make([]byte, a.o.Budget.Peers.Limit()/2+1)
		var received, answered sync.WaitGroup
		received.Add(calls)
		b.HandleCall(testKind, func(context.Context, uint64, []byte) ([]byte, error) {
			received.Done()
			received.Wait()
			return response, nil
		})
		for range calls {
			answered.Go(func() {
				if got, err := a.Call(within(t), b.o.ID, testKind, nil); len(got) != len(response) {
					t.Errorf("%d bytes: %v", len(got), err)
				}
			})
		}
		answered.Wait()
	})
}
