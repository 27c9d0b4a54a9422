package policy

import (
	"math/rand/v2"
	"sync/atomic"
	"time"

	"github.com/attunekv/attune/replica/index"
)

// Victim describes an evicted item.
type Victim struct {
	Key     []byte        // valid during the call; nil if the index lacks it, as over pebble
	Size    int           // of the value, in bytes
	TTL     time.Duration // remaining time to live; 0 if it had no expiry
	Idle    time.Duration // since its last use
	Fetched bool          // a client has read it from this replica
}

// Tap passes a random sample of the evictions of some replicas to a function. The zero value is closed.
type Tap struct {
	receiver atomic.Pointer[receiver] // nil while it is closed
}

type receiver struct {
	oneIn   uint32
	receive func(Victim)
}

// Open passes one in oneIn evictions to receive, in place of any earlier function. receive is called under a lock
// of the replica: it must neither block nor use a replica.
func (t *Tap) Open(oneIn uint32, receive func(Victim)) { t.receiver.Store(&receiver{oneIn, receive}) }

// Close stops the sampling. A call of the function may still be in progress.
func (t *Tap) Close() { t.receiver.Store(nil) }

// tapEviction passes an item that is about to be evicted to the taps.
func (p *Policy) tapEviction(e *index.Entry, now uint64) {
	for _, t := range p.taps {
		to := t.receiver.Load()
		if to == nil || rand.Uint32N(to.oneIn) != 0 {
			continue
		}
		v := Victim{Size: e.Size(), Idle: time.Duration(e.Idle(now)) * time.Millisecond, Fetched: e.Fetched()}
		v.Key = p.key(e)
		if e.Expires() != 0 {
			v.TTL = time.Duration(max(int64(e.Expires()-p.index.ExpiryClock(now)), 1)) * time.Millisecond
		}
		to.receive(v)
	}
}
