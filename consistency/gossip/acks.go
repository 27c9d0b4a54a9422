package gossip

import (
	"errors"
	"slices"
	"sync/atomic"
	"time"

	"github.com/attunekv/attune"
)

var errAcks = errors.New("the change took effect here, and not enough other controllers confirmed it in time; see write-acks")

var errSlowDisk = errors.New("the change took effect here, and was not written to the data directory in time: the disk is slow; see op-timeout")

// acks are the Calls that wait for write acknowledgements.
type acks struct {
	want  atomic.Int64 // members that must have a change, this one included; 0 and 1 are this one
	queue []ack
	ended bool // by closeAcks: there will be no more acknowledgements
}

// ack waits until all changes of this origin up to seq are acknowledged.
type ack struct {
	seq  uint64
	call *attune.Call
}

// waiting reports whether writes wait for acknowledgements of peers.
func (a *acks) waiting() bool { return len(a.queue) > 0 }

// await completes c once enough members and the journal have all local writes so far. It
// reports false if c need not wait.
func (k *core) await(c *attune.Call) bool {
	if k.acks.want.Load() <= 1 && !k.durable() {
		return false
	}
	k.mu.Lock()
	defer k.mu.Unlock()
	if k.confirmed() >= k.own.seq {
		return false
	}
	if k.acks.ended {
		refuse(c, errClosed)
		return false
	}
	k.acks.queue = append(k.acks.queue, ack{k.own.seq, c})
	k.env.scheduleFlush()
	return true
}

// confirmed is the newest seq of this origin that enough members and the journal have.
func (k *core) confirmed() uint64 {
	want := int(k.acks.want.Load())
	if want <= 1 {
		return k.own.reported
	}
	var seqs []uint64
	for _, p := range k.peers {
		if p.alive {
			seqs = append(seqs, p.vv[k.id].seq)
		}
	}
	n := min(want-1, len(seqs))
	if n < want-1 && want != All {
		return 0 // too few live peers
	}
	if n == 0 {
		return k.own.reported
	}
	slices.Sort(seqs)
	return seqs[len(seqs)-n]
}

// replicated reports whether all members have acknowledged the local updates up to seq. It requests
// a digest from those that have not.
func (k *core) replicated(seq uint64) bool {
	k.mu.Lock()
	defer k.mu.Unlock()
	all := true
	for _, p := range k.peers {
		if p.vv[k.id].seq < seq {
			all = false
			k.requestDigest(p.id)
		}
	}
	return all
}

// onDigest completes the writes that a peer's digest has just acknowledged.
func (a *acks) onDigest(k *core) {
	if len(a.queue) == 0 {
		return
	}
	seq := k.confirmed()
	a.note(k)
	n := 0
	for n < len(a.queue) && a.queue[n].seq <= seq {
		c := a.queue[n].call
		if c.Trace != nil {
			c.Trace.Ended("acks", "acknowledged by enough replicas")
		}
		c.Done()
		n++
	}
	a.queue = slices.Delete(a.queue, 0, n)
}

// note records which peers have the changes of traced Calls.
func (a *acks) note(k *core) {
	for _, w := range a.queue {
		t := w.call.Trace
		if t == nil {
			continue
		}
		if k.durable() && k.own.reported >= w.seq {
			t.Ended("journal", "written to the journal")
		}
		for _, p := range k.near {
			if p.vv[k.id].seq >= w.seq {
				t.Note(p.name + " has it")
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

// closeAcks fails waiting and future Calls.
func (k *core) closeAcks() {
	k.mu.Lock()
	defer k.mu.Unlock()
	for _, w := range k.acks.queue {
		w.fail(errClosed)
	}
	k.acks.queue, k.acks.ended = nil, true
}

func (w *ack) fail(err error) {
	refuse(w.call, err)
	w.call.Done()
}

// refuse fails every result that reports a change.
func refuse(c *attune.Call, err error) {
	for i := range c.Res {
		if res := &c.Res[i]; res.Status.Changed() {
			*res = attune.Result{Status: attune.Failed, Err: err}
		}
	}
}
