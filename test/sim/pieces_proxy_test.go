package sim

import (
	"context"
	"fmt"
	"testing"
	"time"

	"github.com/attunekv/attune/lab/history"
)

// The source serves on after a piece, and so could renew the loans of keys that have left it.
func TestSimCopiesEndWithTheirPiece(t *testing.T) {
	simulate(t, inPieces(lending(t, longestLease, shape{controllers: 3, shards: 2})), func(w *world) {
		time.Sleep(5 * time.Second) // until the preferred replicas lead
		p, l, lent := w.startCachingProxy(nil), &restingLoad{w: w}, keys("k:", 4)
		l.recorder.Begin()
		var reading context.Context
		reading, l.cancel = context.WithCancel(w.t.Context())
		for _, key := range lent {
			l.recorder.Do(w.target(w.n(1)), history.Op{Kind: history.Set, Key: key, Value: "old;"})
			p.warm(p.connect(), "get "+key+"\r\n", hit(key, "old;"))
			l.working.Go(func() { l.read(reading, p.target(), key) })
		}
		w.beginDividing(3)
		for round := 0; !w.keyspaceTable().Last.Ended; round++ {
			for _, key := range lent {
				l.recorder.Do(w.target(w.n(2)), history.Op{Kind: history.Set, Key: key, Value: fmt.Sprint(round, ";")})
			}
			time.Sleep(200 * time.Millisecond)
		}
		w.awaitDivided(3)
		l.finish(nil)
		if w.journal.count(piecesMessage) == 0 {
			w.t.Error("the change was made in one step")
		}
	})
}

// The new shards lack the receipts of the source, so writes may fail. But none is executed twice.
func TestSimProxyCountsExactlyWhilePiecesAreInterrupted(t *testing.T) {
	everyLevel(t, linearizableOnly, inPieces(shape{controllers: 3, shards: 2, durable: true}), func(w *world) {
		w.net.SetQuality(5*time.Millisecond, 0)
		clients := w.startCountingClients(w.startProxies(), "count", 4)
		reached := w.atPiece(smallPieces, migrationHolds)
		w.beginDividing(3)
		for step := migrationHolds; step < migrationSteps; step++ {
			killed := w.awaitStep(reached)
			w.kill(killed)
			time.Sleep(time.Second)
			w.start(killed)
			reached = w.atPiece(2, step+1)
		}
		w.awaitDivided(3)
		w.requireExact(clients, func(string) bool { return true })
	})
}
