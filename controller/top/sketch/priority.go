package sketch

import (
	"cmp"
	"slices"
)

// Priority keeps the values with the highest priorities of a stream. It is used by one goroutine at a time.
//
// If a priority is a weight divided by a uniform random number of (0, 1], the result is a priority sample (Duffield,
// Lund and Thorup, 2007): each of its values stands for max(1, threshold / weight) values of the stream.
type Priority[V any] struct {
	size      int
	kept      []ranked[V] // up to twice the size, so that they are sorted rarely
	threshold float64     // the highest priority that was dropped
}

type ranked[V any] struct {
	priority float64
	value    V
}

// NewPriority returns a sketch that keeps the size values with the highest priorities.
func NewPriority[V any](size int) *Priority[V] { return &Priority[V]{size: size} }

// Wants reports whether a value with that priority may be among the highest.
func (p *Priority[V]) Wants(priority float64) bool { return priority > p.threshold }

// Add offers a value with a positive priority.
func (p *Priority[V]) Add(priority float64, value V) {
	if !p.Wants(priority) {
		return
	}
	p.kept = append(p.kept, ranked[V]{priority, value})
	if len(p.kept) > 2*p.size {
		p.trim()
	}
}

func (p *Priority[V]) trim() {
	slices.SortFunc(p.kept, func(a, b ranked[V]) int { return cmp.Compare(b.priority, a.priority) })
	if len(p.kept) > p.size {
		p.threshold = p.kept[p.size].priority
		p.kept = p.kept[:p.size]
	}
}

// Result returns the values by descending priority, and the highest priority of the others; 0 if there are none.
func (p *Priority[V]) Result() (values []V, threshold float64) {
	p.trim()
	values = make([]V, len(p.kept))
	for i := range p.kept {
		values[i] = p.kept[i].value
	}
	return values, p.threshold
}
