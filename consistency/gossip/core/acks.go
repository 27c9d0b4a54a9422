package core

import (
	"math"
	"slices"
	"sync/atomic"
	"time"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/consistency/gossip/peers"
	"github.com/attunekv/attune/consistency/gossip/state"
	"github.com/attunekv/attune/internal/report/failure"
)

// All is the value of WriteAcks that requires every live member.
const All = math.MaxInt

var errAcks = failure.TooFewAcks

var errSlowDisk = failure.SlowDisk

// acks tracks the Calls that wait for write acknowledgements.
type acks struct {
	state *state.State
	peers *peers.Table

	want  atomic.Int64 // members that must have a change, this one included; 0 counts as 1
	queue []ack
	ended bool // set by Close: no more acknowledgements will arrive
}

// ack is a Call that waits until all local updates up to seq are acknowledged.
type ack struct {
	seq    uint64
	oldest attune.Version // see oldestValue
	call   *attune.Call
}

// noValue is newer than all versions.
const noValue = attune.Version(math.MaxUint64)

// oldestValue returns the oldest version of the items that c has written, or noValue. Copies from another system do not
// count: their versions are backdated, and that system has the values.
func oldestValue(c *attune.Call) attune.Version {
	oldest := noValue
	for i := range c.Ops {
		op, res := &c.Ops[i], &c.Res[i]
		hasItem := res.Item.Version != 0 && op.Verb != attune.Delete
		if hasItem && Wrote(op, res) && !op.Fills() {
			oldest = min(oldest, res.Item.Version)
		}
	}
	return oldest
}

// waiting reports whether writes wait for acknowledgements of peers.
func (a *acks) waiting() bool { return len(a.queue) > 0 }

// AwaitAcks completes c once enough members and the journal have all local writes so far. It
// reports false if c need not wait.
func (k *Core) AwaitAcks(c *attune.Call) bool {
	if k.acks.want.Load() <= 1 && !k.state.Durable() {
		return false
	}
	oldest := oldestValue(c)
	k.mu.Lock()
	defer k.mu.Unlock()
	if k.acks.confirmed(oldest) >= k.state.Written() {
		return false
	}
	if k.acks.ended {
		refuse(c, ErrClosed)
		return false
	}
	k.acks.queue = append(k.acks.queue, ack{k.state.Written(), oldest, c})
	k.state.Wake()
	return true
}

// Written returns the sequence number of the newest local update.
func (k *Core) Written() uint64 {
	k.mu.Lock()
	defer k.mu.Unlock()
	return k.state.Written()
}

// Replicated reports whether all members have acknowledged the local updates up to seq. It requests
// a digest from those that have not.
func (k *Core) Replicated(seq uint64) bool {
	k.mu.Lock()
	defer k.mu.Unlock()
	all := true
	for _, p := range k.peers.ByID {
		if p.Has(k.id) < seq {
			all = false
			requestDigest(k.net, p)
		}
	}
	return all
}

// confirmed is the newest seq of this origin that enough members and the journal have. A peer that may lack the value
// of version oldest confirms nothing.
func (a *acks) confirmed(oldest attune.Version) uint64 {
	want := int(a.want.Load())
	if want <= 1 {
		return a.state.Saved()
	}
	var seqs []uint64
	for _, p := range a.peers.ByID {
		switch {
		case !p.Alive:
		case p.Valueless >= oldest:
			seqs = append(seqs, 0)
		default:
			seqs = append(seqs, p.Has(a.state.ID))
		}
	}
	n := min(want-1, len(seqs))
	if n < want-1 && want != All {
		return 0 // too few live peers
	}
	if n == 0 {
		return a.state.Saved()
	}
	slices.Sort(seqs)
	return seqs[len(seqs)-n]
}

// complete ends the Calls that enough members and the journal have acknowledged by now.
func (a *acks) complete() {
	if len(a.queue) == 0 {
		return
	}
	seq := a.confirmed(noValue)
	var valueless attune.Version
	for _, p := range a.peers.ByID {
		valueless = max(valueless, p.Valueless)
	}
	a.traceAcks()
	kept, n := 0, 0
	for ; n < len(a.queue) && a.queue[n].seq <= seq; n++ {
		w := a.queue[n]
		if awaitsValue := w.oldest <= valueless && a.confirmed(w.oldest) < w.seq; awaitsValue {
			a.queue[kept] = w
			kept++
			continue
		}
		c := w.call
		if c.Trace != nil {
			c.Trace.Ended("acks", "acknowledged by enough replicas")
		}
		c.Done()
	}
	a.queue = slices.Delete(a.queue, kept, n)
}

// traceAcks records in each traced Call which peers have its changes, and whether the journal has them.
func (a *acks) traceAcks() {
	for _, w := range a.queue {
		t := w.call.Trace
		if t == nil {
			continue
		}
		if a.state.Durable() && a.state.Saved() >= w.seq {
			t.Ended("journal", "written to the journal")
		}
		for _, p := range a.peers.Near {
			if p.Has(a.state.ID) >= w.seq && p.Valueless < w.oldest {
				t.Note(p.Name + " has it")
			}
		}
	}
}

// expire fails timed-out Calls.
func (a *acks) expire(now time.Time) {
	err := errAcks
	if a.want.Load() <= 1 {
		err = errSlowDisk
	}
	kept := a.queue[:0]
	for _, w := range a.queue {
		if d := w.call.Deadline; !d.IsZero() && !now.Before(d) {
			w.fail(err)
		} else {
			kept = append(kept, w)
		}
	}
	clear(a.queue[len(kept):])
	a.queue = kept
}

// Close fails waiting and future Calls.
func (k *Core) Close() {
	k.mu.Lock()
	defer k.mu.Unlock()
	for _, w := range k.acks.queue {
		w.fail(ErrClosed)
	}
	k.acks.queue, k.acks.ended = nil, true
}

func (w *ack) fail(err error) {
	refuse(w.call, err)
	w.call.Done()
}

// refuse fails every result that reports a change.
func refuse(c *attune.Call, err error) {
	for i := range c.Ops {
		if res := &c.Res[i]; Wrote(&c.Ops[i], res) {
			*res = attune.Result{Status: attune.Failed, Err: err}
		}
	}
}
