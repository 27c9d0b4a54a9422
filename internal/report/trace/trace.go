// Package trace records what happens to a command, and when. A Call of package attune carries a Trace. The Trace is
// defined here so that package attune stays free of clocks, random ids and locks.
package trace

import (
	"encoding/binary"
	"math/rand/v2"
	"sync"
	"time"
)

// Trace records when a Call reached each step, to show where its time is spent. The work of
// another controller for the Call is a Trace there, whose parent is a span of this one. Its
// methods may be called concurrently. Most Calls have no Trace: callers must check for nil.
type Trace struct {
	// ID identifies this Trace as a span among those that one command has caused on all
	// controllers. Parent is the span of the controller that sent the request, 0 for none.
	ID     SpanContext
	Parent SpanID
	// Name is the measured operation, and About has its attributes. They must not change once
	// the Trace is shared.
	Name  string
	About []Attr
	Began time.Time

	done func(*Trace)

	mu        sync.Mutex // guards the rest
	steps     []Step
	announced time.Duration // time of the last NewSpan: the peer may begin before Left is called
	away      []away
	phase     time.Duration // end of the newest phase
	ended     bool
	took      time.Duration
	err       string
}

// SpanID identifies a span in a trace, as in W3C Trace Context. 0 is none.
type SpanID [8]byte

// SpanContext identifies a span across controllers.
type SpanContext struct {
	Trace [16]byte
	Span  SpanID
}

// Attr is an attribute of a [Trace].
type Attr struct{ Key, Value string }

// Step is an event of a Call, at a time relative to the beginning of its Trace.
type Step struct {
	At   time.Duration
	Text string
	// Phase is the phase that ended with this step, and began at From; empty if none did. Span
	// is the id of that phase.
	Phase string
	From  time.Duration
	Span  SpanID
	Away  bool // the phase took place on another controller
}

// away is a phase in progress on another controller.
type away struct {
	span  SpanID
	phase string
	from  time.Duration
}

// New begins a Trace now. done is called when it has ended, and must not block. If done is
// nil, the Trace is not kept, and other controllers do not trace their part.
func New(name string, done func(*Trace)) *Trace {
	t := &Trace{Name: name, Began: time.Now(), done: done}
	t.ID.Span = newSpanID()
	binary.LittleEndian.PutUint64(t.ID.Trace[:], rand.Uint64())
	binary.LittleEndian.PutUint64(t.ID.Trace[8:], rand.Uint64())
	return t
}

// Under makes the Trace a child of a span on another controller. It must be called before the
// Trace is shared.
func (t *Trace) Under(parent SpanContext) { t.ID.Trace, t.Parent = parent.Trace, parent.Span }

func newSpanID() (id SpanID) {
	binary.LittleEndian.PutUint64(id[:], rand.Uint64())
	return id
}

// Kept reports whether the Trace is kept, so that other controllers should trace their part.
func (t *Trace) Kept() bool { return t.done != nil }

// Note records an event. The same text is recorded once.
func (t *Trace) Note(text string) { t.note(Step{Text: text}) }

// Ended is like Note, and also ends a phase, which began at the end of the previous phase.
func (t *Trace) Ended(phase, text string) { t.note(Step{Text: text, Phase: phase, Span: newSpanID()}) }

func (t *Trace) note(s Step) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for i := range t.steps {
		if t.steps[i].Text == s.Text {
			return
		}
	}
	t.addLocked(s, t.phase)
}

// addLocked adds a step with the current time, and ends a phase that began at from.
func (t *Trace) addLocked(s Step, from time.Duration) {
	if t.ended {
		return
	}
	s.At = time.Since(t.Began)
	if s.Phase != "" {
		s.From, t.phase = from, s.At
	}
	t.steps = append(t.steps, s)
}

// NewSpan returns the id for a new phase on another controller.
func (t *Trace) NewSpan() SpanContext {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.announced = time.Since(t.Began)
	return SpanContext{t.ID.Trace, newSpanID()}
}

// Left records that a phase has begun on another controller. span is from NewSpan. The phase runs concurrently with
// other phases, until Back.
func (t *Trace) Left(span SpanID, phase, text string) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.addLocked(Step{Text: text}, 0)
	t.away = append(t.away, away{span, phase, t.announced})
}

// Back records the end of a phase that Left has begun. Unknown spans are ignored.
func (t *Trace) Back(span SpanID, text string) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for i, a := range t.away {
		if a.span == span {
			t.away = append(t.away[:i], t.away[i+1:]...)
			t.addLocked(Step{Text: text, Phase: a.phase, Span: span, Away: true}, a.from)
			return
		}
	}
}

// End ends the Trace, once, and all its phases on other controllers. err is why the Call
// failed, empty if it did not. Later notes are dropped.
func (t *Trace) End(err string) {
	t.mu.Lock()
	if t.ended {
		t.mu.Unlock()
		return
	}
	for _, a := range t.away {
		t.addLocked(Step{Text: "not answered", Phase: a.phase, Span: a.span, Away: true}, a.from)
	}
	t.ended, t.took, t.err = true, time.Since(t.Began), err
	t.mu.Unlock()
	if t.done != nil {
		t.done(t)
	}
}

// Outcome returns the duration of an ended Trace, and the argument of End.
func (t *Trace) Outcome() (took time.Duration, err string) {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.took, t.err
}

// Steps returns the steps so far, in order.
func (t *Trace) Steps() []Step {
	t.mu.Lock()
	defer t.mu.Unlock()
	return append([]Step(nil), t.steps...)
}
