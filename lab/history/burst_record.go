package history

import (
	"context"
	"fmt"
	"math/rand/v2"
	"sync"
	"time"

	"github.com/attunekv/attune/internal/resource/sleep"
)

// Bursts sends two or three commands for one key on each of a few connections at the same time, to one controller or to
// several, and then leaves the key alone. Its clients act together, so it has no [Gen], and ignores [Recorder.Clients].
// See SomeOrder and NotRevived.
var Bursts = Workload{Name: "burst"}

const (
	// burstFirst is the value of a key before its burst. All values are numbers, so that every command applies.
	burstFirst = "100"
	// burstLead is how many bursts earlier a key is set. A partition then finds keys that both sides have.
	burstLead = 16
	// burstSize is the most connections of a burst.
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
		if random.IntN(3) > 0 { // the others are absent at first
			workers[0].attempt(ctx, Op{Kind: Set, Key: r.Workload.key(0, n+burstLead), Value: burstFirst})
		}
		burst(ctx, workers, burstOps(random, r.Workload.key(0, n)))
		sleep.For(ctx, r.Pause)
	}
}

// burstKinds are the commands from which a burst chooses.
type burstKinds struct {
	first  []Kind // the first command of the first connection
	then   []Kind // its other commands
	rivals []Kind // those of the other connections
}

var (
	touchKinds       = []Kind{Touch, Gat}
	conditionalKinds = []Kind{Add, Add, Replace, CAS, Append, Prepend, Incr, Touch, Gat}
	writeKinds       = append([]Kind{Set, Delete}, conditionalKinds...)

	// Arbitrary commands have so many orders that these explain most results. So the other mixes are narrow.
	burstMixes = []burstKinds{
		{first: []Kind{Set, Delete}, then: writeKinds, rivals: writeKinds},
		// A logout.
		{first: []Kind{Delete}, then: touchKinds, rivals: touchKinds},
		// The rivals may undo the set or delete.
		{first: []Kind{Set, Delete}, then: touchKinds, rivals: conditionalKinds},
		// The correction of a rival may undo what has followed the set.
		{first: []Kind{Set}, then: []Kind{Incr, Append, Replace}, rivals: []Kind{Add, Add, Touch}},
	}
)

// burstOps returns the commands of each connection.
func burstOps(random *rand.Rand, key string) [][]Op {
	mix := burstMixes[random.IntN(len(burstMixes))]
	connections := make([][]Op, 2+random.IntN(burstSize-1))
	for c := range connections {
		for i := range 2 + random.IntN(2) {
			kinds := mix.first
			if c > 0 {
				kinds = mix.rivals
			} else if i > 0 {
				kinds = mix.then
			}
			op := Op{Kind: kinds[random.IntN(len(kinds))], Key: key}
			switch op.Kind {
			case Touch, Gat:
				op.TTL = burstTTL
			case Incr:
				op.Delta = 1
			case Set, Add, Replace, CAS:
				op.Value = fmt.Sprintf("%d%d00", c+2, i)
			case Append, Prepend:
				op.Value = fmt.Sprint(c + 2) // one digit, so that no number exceeds 64 bits
			}
			connections[c] = append(connections[c], op)
		}
	}
	return connections
}

// burst gives the ops of each connection to a worker. All of them read the key, and then all send their ops.
func burst(ctx context.Context, workers []*worker, connections [][]Op) {
	var reading, sending sync.WaitGroup
	reading.Add(len(connections))
	for i, ops := range connections {
		w := workers[i]
		sending.Go(func() {
			read, answered := w.attempt(ctx, Op{Kind: Get, Key: ops[0].Key})
			reading.Done()
			if !answered {
				return
			}
			reading.Wait()
			if w.rand.IntN(2) == 0 {
				sleep.For(ctx, time.Duration(w.rand.Int64N(int64(time.Millisecond))))
			}
			w.sendInTurn(ctx, ops, read)
		})
	}
	sending.Wait()
}

// sendInTurn sends ops until one fails. A cas compares with the item that was read, and is left out if there was none.
func (w *worker) sendInTurn(ctx context.Context, ops []Op, read Outcome) {
	for _, op := range ops {
		if op.Kind == CAS {
			if read.Status != Hit {
				continue
			}
			op.Compare = read.Version
		}
		if _, answered := w.attempt(ctx, op); !answered {
			return
		}
	}
}
