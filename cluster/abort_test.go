package cluster

import (
	"sync/atomic"
	"testing"
	"time"

	"github.com/attunekv/attune/test/attunetest"
	"github.com/attunekv/attune/test/simnet"
)

// Frames in an aborted connection are never delivered, and later ones are.
func TestAbort(t *testing.T) {
	simnet.Test(t, func(t *testing.T) {
		a, b := pair(t)
		var old, last atomic.Int64
		began, goOn := make(chan struct{}, 100), make(chan struct{})
		b.Handle(testKind, func(_ uint64, body []byte) {
			if len(body) == 1 {
				last.Add(1)
				return
			}
			old.Add(1)
			began <- struct{}{}
			<-goOn
		})
		for range 8 {
			send(t, a, b.o.ID, Calls, testKind, make([]byte, readSize/2)) // together they fit the window
		}
		receive(t, "the first frame", began)
		l := a.links.to(b.o.ID, Calls)
		attunetest.Eventually(t, "all frames are in the connection", func() bool {
			l.mu.Lock()
			defer l.mu.Unlock()
			return l.bytes == 0
		})
		b.Abort(a.o.ID)
		a.Abort(b.o.ID)
		close(goOn)
		attunetest.Eventually(t, "a frame over a new connection", func() bool {
			a.Send(b.o.ID, Calls, testKind, []byte{1})
			time.Sleep(time.Millisecond)
			return last.Load() > 0
		})
		if n := old.Load(); n > 2 {
			t.Errorf("%d frames of the aborted connection were handled", n)
		}
	})
}
