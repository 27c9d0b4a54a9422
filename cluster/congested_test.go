package cluster

import (
	"sync"
	"testing"

	"github.com/attunekv/attune/test/attunetest"
	"github.com/attunekv/attune/test/simnet"
)

// A connection is congested while its peer does not read, and no longer.
func TestCongested(t *testing.T) {
	simnet.Test(t, func(t *testing.T) {
		a, b := pair(t)
		blocked, resumed := make(chan struct{}, 64), make(chan struct{})
		resume := sync.OnceFunc(func() { close(resumed) })
		defer resume()
		b.Handle(testKind, func(uint64, []byte) {
			blocked <- struct{}{}
			<-resumed
		})
		body := make([]byte, 256<<10)
		for range cap(blocked) {
			send(t, a, b.o.ID, Log, testKind, body)
		}
		receive(t, "the first frame", blocked)
		if !a.Congested(b.o.ID) {
			t.Error("not congested with 16 MiB unread")
		}
		resume()
		attunetest.Eventually(t, "the congestion ends", func() bool { return !a.Congested(b.o.ID) })
	})
}
