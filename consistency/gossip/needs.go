package gossip

import (
	"encoding/binary"
	"time"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/replica"
)

// needs are the changes that a member must have applied before it executes an op of another
// member, or delivers the result of one. At the causal level these are all changes that the
// other side has, named by its version vector, as the op may depend on any of them. At the
// eventual level they are the newest changes of the op's keys: vectors do not suffice there, as
// changes that arrive out of order are applied before a vector covers them.
type needs struct {
	deps  []dependency
	floor attune.Version
	marks []replica.Mark // of the keys of the ops, in order
}

func (n *needs) append(b []byte) []byte {
	le := binary.LittleEndian
	b = binary.AppendUvarint(b, uint64(len(n.deps)))
	for _, d := range n.deps {
		b = le.AppendUint64(b, d.origin)
		b = binary.AppendUvarint(b, d.seq)
	}
	b = le.AppendUint64(b, uint64(n.floor))
	b = binary.AppendUvarint(b, uint64(len(n.marks)))
	for _, m := range n.marks {
		b = le.AppendUint64(b, uint64(m))
	}
	return b
}

func (r *reader) needs() (n needs) {
	for range r.count(9) {
		n.deps = append(n.deps, dependency{r.u64(), r.uvarint()})
	}
	n.floor = attune.Version(r.u64())
	for range r.count(8) {
		n.marks = append(n.marks, replica.Mark(r.u64()))
	}
	return n
}

// needsOf is what member to must have applied before it continues with ops that are executed here,
// or sent from here, at this time.
func (h *owners) needsOf(to uint64, ops []attune.Op) (n needs) {
	k := h.k
	if !k.causal {
		n.floor = k.replica.Floor()
		for i := range ops {
			n.marks = append(n.marks, k.replica.MarkOf(ops[i].Key.Hash))
		}
		return n
	}
	return needs{deps: k.unacknowledged(to)}
}

// unacknowledged names the changes here that a member may lack.
func (k *core) unacknowledged(to uint64) (deps []dependency) {
	k.mu.Lock()
	defer k.mu.Unlock()
	p := k.peers[to]
	for o, e := range k.vv {
		if o != to && e.seq != 0 && (p == nil || p.vv[o].seq < e.seq) {
			deps = append(deps, dependency{o, e.seq})
		}
	}
	return deps
}

// skipApplied returns deps from the first one on that is not applied here.
func (k *core) skipApplied(deps []dependency) []dependency {
	k.mu.Lock()
	defer k.mu.Unlock()
	for len(deps) > 0 && k.seqOf(deps[0].origin) >= deps[0].seq {
		deps = deps[1:]
	}
	return deps
}

// wait is a wait for needs. A change that was applied stays applied, so each is checked until
// it is, and never again.
type wait struct {
	needs
	ops   []attune.Op // the marks are those of their keys
	at    int         // marks before it are reached
	ready chan struct{}
}

// covered reports whether all changes of w are applied here.
func (h *owners) covered(w *wait) bool {
	if len(w.deps) > 0 {
		w.deps = h.k.skipApplied(w.deps)
	}
	if len(w.deps) > 0 || h.k.replica.Floor() < w.floor {
		return false
	}
	for w.at < len(w.marks) && passed(h.k.replica, w.ops[w.at].Key.Hash, w.marks[w.at]) {
		w.at++
	}
	return w.at == len(w.marks)
}

// await waits until w is covered. It reports false if that takes longer than d (0: no
// limit), or if h is closed.
func (h *owners) await(w *wait, d time.Duration) bool {
	w.ready = make(chan struct{})
	h.mu.Lock()
	h.waiting.Add(1) // before covered: see progress
	h.waits[w] = struct{}{}
	came := h.covered(w)
	h.mu.Unlock()
	if !came {
		var timeout <-chan time.Time
		if d > 0 {
			t := time.NewTimer(d)
			defer t.Stop()
			timeout = t.C
		}
		select {
		case <-w.ready:
			return true // progress has removed it
		case <-timeout:
		case <-h.ctx.Done():
		}
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	if _, ok := h.waits[w]; !ok {
		return true
	}
	delete(h.waits, w)
	h.waiting.Add(-1)
	return came
}

// progress is called after every frame of another member, and ends the waits that are
// covered now. Mostly there are none.
func (h *owners) progress() {
	if h.waiting.Load() == 0 {
		return
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	for w := range h.waits {
		if h.covered(w) {
			delete(h.waits, w)
			h.waiting.Add(-1)
			close(w.ready)
		}
	}
}
