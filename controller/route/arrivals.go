package route

import (
	"bytes"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/attunekv/attune/controller/shard"
)

const (
	// SampleSize is the maximum number of keys in a controller's sample.
	SampleSize = 256
	// sampleEvery is the sampling interval: at most one key is sampled in each.
	sampleEvery = 2 * time.Millisecond
)

// Arrivals counts the commands of clients, and keeps a sample of their keys, which shows how the clients hash keys to
// servers. A get of several keys counts as one command per key. Arrivals is safe for concurrent use.
type Arrivals struct {
	stripes  [stripes]arrivalCounts
	interval atomic.Int64 // the number of the last interval that has a key in the sample

	mu     sync.Mutex // guards the fields below
	sample [SampleSize][]byte
	next   int // index of the oldest key
}

type arrivalCounts struct {
	commands, forwarded atomic.Uint64
	_                   [112]byte // padding, so that cores do not compete for cache lines
}

func (a *Arrivals) stripe(n int) *arrivalCounts { return &a.stripes[n%len(a.stripes)] }

// Counts returns the number of commands since the start, and how many of them were forwarded to a peer.
func (a *Arrivals) Counts() (commands, forwarded uint64) {
	for i := range a.stripes {
		forwarded += a.stripes[i].forwarded.Load() // loaded first, so that it never exceeds commands
		commands += a.stripes[i].commands.Load()
	}
	return commands, forwarded
}

// Note adds a key to the sample, unless a key was already sampled in the same interval.
func (a *Arrivals) Note(key []byte, now time.Time) {
	interval := now.UnixNano() / int64(sampleEvery)
	if a.interval.Load() == interval || a.interval.Swap(interval) == interval {
		return
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	a.sample[a.next] = append(a.sample[a.next][:0], key...)
	a.next = (a.next + 1) % SampleSize
}

// Sample returns the sampled keys, sorted and without duplicates.
func (a *Arrivals) Sample() (keys [][]byte) {
	a.mu.Lock()
	for _, key := range a.sample {
		if len(key) > 0 {
			keys = append(keys, bytes.Clone(key))
		}
	}
	a.mu.Unlock()
	slices.SortFunc(keys, bytes.Compare)
	return slices.CompactFunc(keys, bytes.Equal)
}

// CountWave counts the commands of a wave of a Batch.
func (p *Pass) CountWave(w Wave) {
	p.counts.commands.Add(uint64(w.Commands))
	p.counts.forwarded.Add(uint64(w.Forwarded))
}

// CountLocal counts the commands that the connection has executed without a Batch, from the first command of its last
// call of Enter up to index end.
func (p *Pass) CountLocal(commands shard.Pipeline, end int) {
	n := uint64(0)
	for i := p.from; i < end; i++ {
		if op, _ := commands.OpAt(i); op != nil {
			n++
		}
	}
	p.counts.commands.Add(n)
}
