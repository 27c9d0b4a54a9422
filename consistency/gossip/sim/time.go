package sim

import (
	"time"

	"github.com/attunekv/attune/consistency/gossip/wire"
)

// event is a frame that arrives, or else a call of fn.
type event struct {
	at     time.Duration
	serial uint64
	node   *Node // nil: of no node, and always called
	life   int
	from   uint64
	kind   byte
	body   []byte
	fn     func()
}

// After has fn called d from now, whichever nodes are alive then.
func (s *Net) After(d time.Duration, fn func()) { s.push(event{at: s.Now + d, fn: fn}) }

// Later calls fn after d if the node is still alive; if it is paused, when it resumes.
func (n *Node) Later(d time.Duration, fn func()) {
	n.net.push(event{at: n.net.Now + d, node: n, life: n.life, fn: fn})
}

func (s *Net) push(e event) {
	s.serial++
	e.serial = s.serial
	s.events.push(e)
}

// Run lets time pass.
func (s *Net) Run(d time.Duration) {
	for _, n := range s.Nodes {
		n.poll() // the caller may have given it an input
	}
	end := s.Now + d
	for len(s.events) > 0 && s.events[0].at <= end {
		e := s.events.pop()
		s.Now = e.at
		n := e.node
		switch {
		case n == nil:
			e.fn()
		case n.life != e.life:
		case n.Paused:
			n.backlog = append(n.backlog, e)
		case e.fn != nil:
			e.fn()
		default:
			n.deliver(&e)
		}
		if n != nil {
			n.poll()
		}
	}
	s.Now = max(s.Now, end) // an event may have called Run
}

// Until runs until ok, checking every step; false if that takes longer than d.
func (s *Net) Until(d, step time.Duration, ok func() bool) bool {
	for end := s.Now + d; !ok(); s.Run(step) {
		if s.Now >= end {
			return false
		}
	}
	return true
}

func (n *Node) deliver(e *event) {
	s := n.net
	s.Trace = wire.Mix(s.Trace^uint64(e.at), n.ID^e.from^uint64(e.kind)<<32^uint64(len(e.body)))
	if s.Intercept != nil && s.Intercept(n, e.from, e.kind, e.body) {
		return
	}
	n.Core.Step(e.from, e.kind, e.body)
	n.onChange()
}

// events is a heap with four children per node, ordered by time, then by receiver and sender,
// so that the order in which a core sends frames does not matter.
type events []event

func (h events) less(i, j int) bool {
	a, b := &h[i], &h[j]
	if a.at != b.at {
		return a.at < b.at
	}
	if a.node != b.node && a.node != nil && b.node != nil {
		return a.node.Slot < b.node.Slot
	}
	if a.from != b.from {
		return a.from < b.from
	}
	return a.serial < b.serial
}

func (h *events) push(e event) {
	*h = append(*h, e)
	for i := len(*h) - 1; i > 0; {
		up := (i - 1) / 4
		if !h.less(i, up) {
			break
		}
		(*h)[i], (*h)[up] = (*h)[up], (*h)[i]
		i = up
	}
}

func (h *events) pop() event {
	top, last := (*h)[0], len(*h)-1
	(*h)[0] = (*h)[last]
	(*h)[last] = event{}
	*h = (*h)[:last]
	for i := 0; ; {
		least := i
		for j := 4*i + 1; j <= 4*i+4 && j < last; j++ {
			if h.less(j, least) {
				least = j
			}
		}
		if least == i {
			return top
		}
		(*h)[i], (*h)[least] = (*h)[least], (*h)[i]
		i = least
	}
}
