package gossip

import (
	"bytes"
	"encoding/binary"
	"slices"
	"time"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/cluster"
	"github.com/attunekv/attune/consistency/codec"
	"github.com/attunekv/attune/kvadapter"
)

// forwarded is a FORWARD frame.
type forwarded struct {
	number   uint64
	timeout  time.Duration // 0: no limit
	until    int64         // the deadline by the steady clock of this member; 0: unknown
	deadline time.Time     // the earlier of both; zero: none
	needs    needs
	hops     []int // ops of each
	ops      []attune.Op
	spans    []byte // of each hop, if any of them is traced: see trace.go
}

// parseForward reads a FORWARD frame, but for the hashes of keys.
func parseForward(body []byte) (f *forwarded, ok bool) {
	r := reader{b: body}
	f = &forwarded{number: r.u64()}
	// At most a day, so that it does not overflow.
	f.timeout = time.Duration(min(r.uvarint(), 24*3600*1000)) * time.Millisecond
	f.needs = r.needs()
	if d := f.needs.deps; len(d) > 0 && d[0].seq == 0 {
		f.until, f.needs.deps = int64(d[0].origin), d[1:]
	}
	left := 0
	for range r.count(1) {
		n := r.uvarint()
		if n == 0 || n > uint64(len(body)) {
			return nil, false
		}
		left += int(n)
		f.hops = append(f.hops, int(n))
	}
	if r.bad {
		return nil, false
	}
	var err error
	if f.ops, err = codec.DecodeOps(r.b, nil); err != nil || len(f.ops) != left || left == 0 {
		return nil, false
	}
	for i := range f.ops {
		op := &f.ops[i]
		if len(op.Key.Text) == 0 || !needsOwner(op) {
			return nil, false
		}
		if n := len(op.Value); n >= kvadapter.Large && n < len(body)/2 {
			op.Value = bytes.Clone(op.Value) // the backend keeps it, and would keep the whole frame
		}
	}
	return f, len(f.needs.marks) == 0 || len(f.needs.marks) == len(f.ops)
}

// forward receives a FORWARD frame. One whose number is not larger than the newest of its
// sender is a duplicate or arrives out of order, and must not be executed. Its sender reports
// an unknown outcome.
func (h *owners) forward(from uint64, body []byte) {
	f, ok := parseForward(body)
	if !ok {
		h.k.log.Warn("a peer sent commands that cannot be decoded: do all controllers run one version?")
		return
	}
	if left := f.timeout; left > 0 {
		if f.until != 0 {
			left = min(left, time.Duration(f.until-h.k.steady(h.k.clock.mono()))*time.Millisecond)
		} else if h.k.isStale(from) {
			return
		}
		f.deadline = time.Now().Add(left)
	}
	for i := range f.ops {
		f.ops[i].Key.Hash = h.k.replica.Hash(f.ops[i].Key.Text)
	}
	h.mu.Lock()
	if fresh, _ := h.receiver.Take(from, f.number); !fresh {
		h.mu.Unlock()
		return
	}
	f.spans = h.spansOf(from, f)
	if h.closed || h.busy[from] >= maxFrames {
		h.counts.refused += uint64(len(f.ops))
		h.mu.Unlock()
		h.answer(from, f, make([]bool, len(f.hops)), nil)
		return
	}
	h.busy[from]++
	h.spawn(func() { h.executeForwarded(from, f) })
	h.mu.Unlock()
}

// executeForwarded executes the ops of a frame as a Call of this controller, and responds. Frames may
// be executed in any order: ops that must keep theirs are in one frame. It does not check that
// this member owns the keys: if members disagree about that, the sender may be right.
func (h *owners) executeForwarded(from uint64, f *forwarded) {
	traces := h.tracesOf(f)
	accepted := h.accept(f)
	traces.accepted(accepted)
	c := &attune.Call{Ctx: h.work, Ops: f.ops, Deadline: f.deadline}
	if slices.Contains(accepted, false) {
		c.Ops = nil
		at := 0
		for i, n := range f.hops {
			if accepted[i] {
				c.Ops = append(c.Ops, f.ops[at:at+n]...)
			}
			at += n
		}
	}
	c.Res = make([]attune.Result, len(c.Ops))
	if len(c.Ops) > 0 && (h.room == nil || h.room(c)) {
		if overdue(f.deadline) {
			clear(accepted) // this process was suspended meanwhile
			c.Ops = nil
		}
		h.execute(c, 0, len(c.Ops))
		traces.ended("decide", "decided and applied here")
		acked := make(chan struct{})
		c.Done = func() { close(acked) }
		if h.k.await(c) {
			select {
			case <-acked:
				traces.ended("acks", "acknowledged by enough replicas")
			case <-h.work.Done():
				return
			}
		}
	}
	h.mu.Lock()
	if h.busy[from]--; h.busy[from] == 0 {
		delete(h.busy, from)
	}
	h.counts.served += uint64(len(c.Ops))
	h.counts.refused += uint64(len(f.ops) - len(c.Ops))
	h.mu.Unlock()
	h.answer(from, f, accepted, c)
	traces.end("")
}

// accept reports for each hop of a frame whether it can be executed here. Mostly all can: the
// changes that they need arrive on another connection at about the same time. Without them an
// op would not see what its client has just written, and is better executed by the client's
// own controller.
func (h *owners) accept(f *forwarded) []bool {
	accepted := make([]bool, len(f.hops))
	if !h.k.servesForwarded() || !h.present(f.deadline) || overdue(f.deadline) || h.ctx.Err() != nil {
		return accepted
	}
	most := needsTimeout
	if !f.deadline.IsZero() {
		most = min(most, max(time.Until(f.deadline)/2, 1))
	}
	w := wait{needs: f.needs, ops: f.ops}
	all := h.covered(&w) || h.await(&w, most)
	if !all && (h.ctx.Err() != nil || len(w.deps) > 0 || h.k.replica.Floor() < w.floor) {
		return accepted
	}
	at := 0
	for i, n := range f.hops {
		accepted[i] = true
		for j := at; j < at+n && !all; j++ {
			accepted[i] = accepted[i] && passed(h.k.replica, f.ops[j].Key.Hash, f.needs.marks[j])
		}
		at += n
	}
	return accepted
}

// answer responds to a frame. c has the ops that were executed, and their results.
func (h *owners) answer(to uint64, f *forwarded, accepted []bool, c *attune.Call) {
	var n needs
	var res []attune.Result
	if c != nil && len(c.Ops) > 0 {
		n, res = h.needsOf(to, c.Ops), c.Res
		if !h.k.causal {
			n.deps = []dependency{{h.k.id, h.k.written()}}
		}
	}
	b := make([]byte, 0, 48+10*len(n.deps)+8*len(n.marks)+len(accepted)+40*len(res))
	b = binary.LittleEndian.AppendUint64(b, f.number)
	b = n.append(b)
	b = binary.AppendUvarint(b, uint64(len(accepted)))
	for _, ok := range accepted {
		if ok {
			b = append(b, hopDone)
		} else {
			b = append(b, hopRefused)
		}
	}
	// If it cannot be sent, the outcome is unknown to the sender, as with a lost response.
	h.k.env.send(to, cluster.Calls, frameAnswer, codec.AppendResults(b, res))
}
