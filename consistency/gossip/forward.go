package gossip

import (
	"encoding/binary"
	"slices"
	"time"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/consistency/codec"
)

// A FORWARD frame is
//
//	number u64 | timeout uvarint: milliseconds until the Calls time out,
//	0: never | needs | uvarint count of hops, each: uvarint count of ops |
//	all ops, as of codec
//
// The timeout has no start time, and a frame may be delayed for long: in a queue, in a
// connection while the network is partitioned, in a suspended process. So the first dependency
// of its needs has seq 0, which every member has, and as its origin the deadline by the owner's
// steady clock: see deadlineAt.
//
// An ANSWER, for all of its hops or none, is
//
//	number u64 | needs | uvarint count of hops, each: outcome u8 | the results of
//	the ops that were executed, as of codec
//
// Needs are
//
//	uvarint count, each: origin u64, seq uvarint | floor u64 | uvarint count, each: mark u64
//
// At the eventual level the dependencies of an ANSWER only name the member with the changes,
// in case they must be requested.

// Outcomes of a hop.
const (
	hopDone    byte = iota
	hopRefused      // certainly not executed
)

const (
	// needsTimeout is how long an owner waits for changes that an op needs, but no longer than
	// half of the op's time, so that another member can execute it instead. A change that
	// was lost is sent again within this time.
	needsTimeout = 2 * time.Second
	// maxFrames is how many frames of one member are executed at a time. It has maxFlights
	// in flight, and perhaps some that timed out.
	maxFrames = 16
)

// encode makes a FORWARD frame. Called with h.mu.
func (h *owners) encode(number uint64, hops []*hop, to uint64, size int) []byte {
	h.ops = h.ops[:0]
	timeout := time.Duration(0)
	for _, p := range hops {
		for _, i := range p.ops {
			h.ops = append(h.ops, p.routed.call.Ops[i])
		}
		if d := p.routed.deadline; !d.IsZero() {
			if left := max(time.Until(d), time.Millisecond); timeout == 0 || left < timeout {
				timeout = left
			}
		}
	}
	n := h.needsOf(to, h.ops)
	if !h.k.causal {
		n.deps = h.prefixDeps(to, h.ops)
	}
	if timeout > 0 {
		n.deps = slices.Insert(n.deps, 0, dependency{origin: uint64(h.k.deadlineAt(to, timeout))})
	}
	b := make([]byte, 0, size+10*len(n.deps)+8*len(n.marks)+2*len(hops)+48)
	b = binary.LittleEndian.AppendUint64(b, number)
	b = binary.AppendUvarint(b, uint64(timeout/time.Millisecond))
	b = n.append(b)
	b = binary.AppendUvarint(b, uint64(len(hops)))
	for _, p := range hops {
		b = binary.AppendUvarint(b, uint64(len(p.ops)))
	}
	b = codec.AppendOps(b, h.ops)
	clear(h.ops)
	return b
}

// answered receives an ANSWER frame.
func (h *owners) answered(from uint64, body []byte) {
	r := reader{b: body}
	number := r.u64()
	w := wait{needs: r.needs()}
	var where []dependency // to request
	if !h.k.causal {
		where, w.deps = w.deps, nil
	}
	outcomes := r.take(r.uvarint())
	if r.bad {
		return
	}
	h.mu.Lock()
	hops, ok := h.sender.Take(from, number)
	if !ok {
		h.mu.Unlock()
		return
	}
	var done []*hop
	total := 0
	ok = len(outcomes) == len(hops)
	for i, p := range hops {
		if !ok {
			break
		}
		if !p.done && p.routed.call.Trace != nil {
			p.routed.call.Trace.Back(p.span, "answered by "+h.k.nameOf(from))
		}
		switch outcomes[i] {
		case hopDone:
			done = append(done, p)
			total += len(p.ops)
		case hopRefused:
		default:
			ok = false
		}
	}
	res := make([]attune.Result, total)
	ok = ok && (len(w.marks) == 0 || len(w.marks) == total) && codec.DecodeResults(r.b, res) == nil
	// The ops of a Call that timed out meanwhile belong to its caller again.
	var until time.Time // the latest deadline
	given, forever := 0, false
	for i, p := range hops {
		switch {
		case !ok:
			h.lost(p)
		case outcomes[i] == hopRefused:
			h.reroute(p)
		case p.done:
			given++
		case p.routed.deadline.IsZero():
			forever = true
		case until.Before(p.routed.deadline):
			until = p.routed.deadline
		}
	}
	if forever {
		until = time.Time{}
	}
	if ok && given < len(done) && len(w.marks) > 0 {
		w.ops = make([]attune.Op, 0, total)
		for _, p := range done {
			for _, i := range p.ops {
				op := attune.Op{}
				if !p.done {
					op.Key.Hash = p.routed.call.Ops[i].Key.Hash
				} else {
					w.marks[len(w.ops)] = 0
				}
				w.ops = append(w.ops, op)
			}
		}
	}
	h.launch(from)
	h.unlock()
	switch {
	case !ok || given == len(done):
	case h.covered(&w):
		h.deliver(done, res)
	default:
		h.mu.Lock()
		h.sender.Sent(arriving, number, 0, done, 0)
		h.spawn(func() { h.visible(from, &w, where, until, done, res) })
		h.mu.Unlock()
	}
}

// visible delivers results when the changes that they depend on are applied here, so that a
// read after them sees these. If a change does not arrive in time, its outcome is reported as
// unknown, as the client would not find it here. At the eventual level a failed condition may be
// reported before the change that made it fail arrives.
func (h *owners) visible(from uint64, w *wait, where []dependency, until time.Time, done []*hop, res []attune.Result) {
	if !h.k.causal && !slices.ContainsFunc(res, func(r attune.Result) bool { return r.Status.Changed() }) {
		if soon := time.Now().Add(arrival); until.IsZero() || soon.Before(until) {
			until = soon
		}
	}
	came := false
	for timeout := fetchAfter; !came && h.ctx.Err() == nil; timeout *= 2 {
		if !until.IsZero() {
			if timeout = min(timeout, time.Until(until)); timeout <= 0 {
				break
			}
		}
		if came = h.await(w, timeout); !came {
			if h.k.causal {
				where = w.deps
			}
			h.k.requestUpdates(from, where)
		}
	}
	if came {
		h.deliver(done, res)
		return
	}
	at := 0 // of the hop's first result
	h.mu.Lock()
	for _, p := range done {
		seen := !h.k.causal
		for j := at; seen && j < at+len(p.ops); j++ {
			seen = !res[j].Status.Changed() || passed(h.k.replica, w.ops[j].Key.Hash, w.marks[j])
		}
		if !seen && !p.done {
			h.unsure(p, errUnseen)
		}
		at += len(p.ops)
	}
	h.unlock()
	h.deliver(done, res)
}

// deliver writes results into their Calls.
func (h *owners) deliver(done []*hop, res []attune.Result) {
	h.mu.Lock()
	defer h.unlock()
	for _, p := range done {
		if !p.done {
			for j, i := range p.ops {
				p.routed.call.Res[i] = res[j]
			}
			if t := p.routed.call.Trace; t != nil {
				t.Ended("arrival", "received the changes that the answer depends on")
			}
			h.arrived(p)
		}
		res = res[len(p.ops):]
	}
}
