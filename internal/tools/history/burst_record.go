package history

import (
	"context"
	"fmt"
	"math/rand/v2"
	"sync"
	"time"
)

// Bursts sends a few commands for one key at the same time, to one controller or to several, and then leaves the key
// alone. Its clients act together, so it has no [Gen], and ignores [Recorder.Clients]. See SomeOrder and NotRevived.
var Bursts = Workload{Name: "burst"}

const (
	// burstFirst is the value of a key before its burst. All values are numbers, so that every command applies.
	burstFirst = "100"
	// burstLead is how many bursts earlier a key is set. A partition then finds keys that both sides have.
	burstLead = 16
	// burstSize is the most commands of a burst.
	burstSize = 4
	// burstTTL is the TTL that touches set, in seconds. It outlasts any run.
	burstTTL = 30 * 24 * 3600
)

// bursts executes the workload Bursts until ctx ends.
func (r *Recorder) bursts(ctx context.Context) {
	random := rand.New(rand.NewPCG(r.Seed, 0))
	workers := make([]*worker, max(2*len(r.Targets), burstSize))
	for i := range workers {
		workers[i] = r.newWorker(i)
		defer workers[i].finish()
	}
	for n := 0; ctx.Err() == nil; n++ {
		random.Shuffle(len(workers), func(i, j int) { workers[i], workers[j] = workers[j], workers[i] })
		if random.IntN(5) > 0 { // the others are absent at first
			workers[0].attempt(ctx, Op{Kind: Set, Key: r.Workload.key(0, n+burstLead), Value: burstFirst})
		}
		burst(ctx, workers, burstOps(random, r.Workload.key(0, n)))
		pause(ctx, r.Pause)
	}
}

// burstOps returns a set or a delete, and some other commands.
func burstOps(random *rand.Rand, key string) []Op {
	blind, others := []Kind{Set, Delete}, []Kind{Set, Delete, Add, Add, Replace, CAS, Append, Prepend, Incr, Touch, Gat}
	if random.IntN(3) == 0 { // a logout
		blind, others = []Kind{Delete}, []Kind{Touch, Gat}
	}
	ops := make([]Op, 2+random.IntN(burstSize-1))
	for i := range ops {
		kinds := others
		if i == 0 {
			kinds = blind
		}
		op := Op{Kind: kinds[random.IntN(len(kinds))], Key: key}
		switch op.Kind {
		case Touch, Gat:
			op.TTL = burstTTL
		case Incr:
			op.Delta = 1
		case Set, Add, Replace, CAS, Append, Prepend:
			op.Value = fmt.Sprint(i+2, "00")
		}
		ops[i] = op
	}
	return ops
}

// burst gives each op to a worker. All of them read the key, and then all send their ops.
func burst(ctx context.Context, workers []*worker, ops []Op) {
	var reading, sending sync.WaitGroup
	reading.Add(len(ops))
	for i, op := range ops {
		w := workers[i]
		sending.Go(func() {
			read, answered := w.attempt(ctx, Op{Kind: Get, Key: op.Key})
			reading.Done()
			if op.Kind == CAS {
				op.Compare = read.Version
			}
			lacksVersion := op.Kind == CAS && read.Status != Hit
			if !answered || lacksVersion {
				return
			}
			reading.Wait()
			if w.rand.IntN(2) == 0 {
				pause(ctx, time.Duration(w.rand.Int64N(int64(time.Millisecond))))
			}
			w.attempt(ctx, op)
		})
	}
	sending.Wait()
}
