package owner

import (
	"slices"
	"time"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/cluster"
	"github.com/attunekv/attune/consistency/gossip/core"
	"github.com/attunekv/attune/consistency/gossip/peers"
	"github.com/attunekv/attune/consistency/gossip/spread"
	"github.com/attunekv/attune/consistency/gossip/wire"
)

// dispatch groups ops of a Call into hops, and sends each hop to its owner. It skips the owners in tried.
func (r *Router) dispatch(t *routedCall, ops []int, tried []uint64) {
	live := r.Live()
	var hops []*hop
	for _, i := range ops {
		op := &t.call.Ops[i]
		to := r.ownerAmong(live, op.Key.Hash, tried)
		at := slices.IndexFunc(hops, func(p *hop) bool { return p.to == to })
		if at < 0 {
			at = len(hops)
			hops = append(hops, &hop{routed: t, to: to, tried: tried})
		}
		hops[at].ops = append(hops[at].ops, i)
		hops[at].size += weight(op)
	}
	t.open += len(hops)
	for _, p := range hops {
		switch {
		case r.closed:
			r.fail(p, core.ErrClosed)
		case p.to == r.ID:
			r.spawn(func() { r.executeLocal(p) })
		default:
			r.queues[p.to] = append(r.queues[p.to], p)
			r.sendQueued(p.to)
		}
	}
}

// executeLocal executes a hop's ops on this member.
func (r *Router) executeLocal(p *hop) {
	if !r.awaitUnpaused(p.routed.deadline) {
		r.mu.Lock()
		r.fail(p, ErrNotDone)
		r.unlock()
		return
	}
	for i := 0; i < len(p.ops); {
		from := i
		for i++; i < len(p.ops) && p.ops[i] == p.ops[i-1]+1; i++ {
		}
		r.Execute(p.routed.call, p.ops[from], p.ops[i-1]+1)
	}
	r.mu.Lock()
	p.routed.local = true
	r.finish(p)
	r.unlock()
}

// awaitUnpaused waits until ops may be decided here. It reports false if the deadline, unless it is zero, passes
// first, or if r is closed.
func (r *Router) awaitUnpaused(deadline time.Time) bool {
	for r.paused() {
		if r.ctx.Err() != nil || overdue(deadline) {
			return false
		}
		time.Sleep(peers.DigestEvery / 5)
	}
	return true
}

// sendQueued sends the hops that are queued for an owner, until maxFlights frames are in flight.
func (r *Router) sendQueued(to uint64) {
	r.bypassSilent(to)
	for len(r.queues[to]) > 0 && r.sender.Len(to) < maxFlights {
		var hops []*hop
		queue, n, size := r.queues[to], 0, 0
		for ; n < len(queue) && (len(hops) == 0 || size+queue[n].size <= MaxForward); n++ {
			if p := queue[n]; !p.done {
				hops = append(hops, p)
				size += p.size
			}
		}
		r.queues[to] = slices.Delete(queue, 0, n)
		if len(hops) == 0 {
			continue
		}
		number := r.sender.Next()
		r.sendTrace(number, hops, to)
		if !r.Network.Send(to, cluster.Calls, wire.FrameForward, r.encode(number, hops, to, size)) {
			for _, p := range hops {
				r.reroute(p)
			}
			continue
		}
		r.sender.Sent(to, number, 0, hops, 0)
		for _, p := range hops {
			if t := p.routed.call.Trace; t != nil {
				t.Left(p.span, "forward", "sent to the owner of its key, "+r.Core.NameOf(to))
			}
			r.stats.Forwarded += uint64(len(p.ops))
		}
	}
}

// ownerTooSilent reports whether the owner of a hop has been silent for most of the hop's timeout. The hop would fail
// at that owner, as would all others until the failure is detected, which takes seconds.
func (r *Router) ownerTooSilent(p *hop) bool {
	return p.routed.patience > 0 && r.Silence(p.to) >= p.routed.patience
}

// bypassSilent reroutes the queued hops whose owner has been silent for too long to the next owners.
func (r *Router) bypassSilent(owner uint64) {
	if r.Silence(owner) < leastPatience {
		return
	}
	var waiting, outlasted []*hop
	for _, p := range r.queues[owner] {
		if r.ownerTooSilent(p) {
			outlasted = append(outlasted, p)
		} else {
			waiting = append(waiting, p)
		}
	}
	r.queues[owner] = waiting // before rerouting, as another silent owner may pass hops to this queue
	for _, p := range outlasted {
		r.reroute(p)
	}
}

// reroute sends a hop, which certainly was not executed, to the next owners.
func (r *Router) reroute(p *hop) {
	if p.done {
		return
	}
	r.dispatch(p.routed, p.ops, append(slices.Clip(p.tried), p.to))
	r.finish(p) // its ops belong to other hops now
}

// lost fails a hop whose outcome is unknown.
func (r *Router) lost(p *hop) {
	if !p.done {
		r.stats.Unknown += uint64(len(p.ops))
		r.failInDoubt(p, ErrUnknown)
	}
}

// failInDoubt fails a hop that was, or may have been, executed, and records a doubt for each of its keys.
func (r *Router) failInDoubt(p *hop, err error) {
	left := time.Duration(0)
	if err == ErrUnknown && !overdue(p.routed.deadline) {
		// The connection broke. The owner may have received the op, and still be waiting for changes that it needs.
		left = needsTimeout + spread.StuckAfter
		if t := p.routed; !t.deadline.IsZero() {
			left = min(left, time.Until(t.deadline))
		}
	}
	d := doubt{owner: p.to, until: r.Core.TimeAt(p.to) + (left + doubtAhead).Milliseconds(), over: time.Now().Add(left)}
	for _, i := range p.ops {
		r.doubts.add(p.routed.call.Ops[i].Key.Hash, d)
	}
	r.fail(p, err)
}

func (r *Router) fail(p *hop, err error) {
	for _, i := range p.ops {
		p.routed.call.Res[i] = attune.Result{Status: attune.Failed, Err: err}
	}
	r.finish(p)
}

// finish marks a hop as done. When all hops of a Call are done, unlock continues the Call.
func (r *Router) finish(p *hop) {
	t := p.routed
	p.done = true
	t.open--
	if t.open == 0 {
		r.over = append(r.over, t)
	}
}

// failOpenHops fails the hops that are queued or in flight.
func (r *Router) failOpenHops() {
	r.mu.Lock()
	defer r.unlock()
	r.sender.DeleteFunc(func(hops []*hop) bool {
		for _, p := range hops {
			r.lost(p)
		}
		return true
	})
	for _, queue := range r.queues {
		for _, p := range queue {
			if !p.done {
				r.fail(p, core.ErrClosed)
			}
		}
	}
	clear(r.queues)
}
