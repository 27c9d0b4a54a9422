package attune

import "github.com/attunekv/attune/internal/report/trace"

// Trace records when a [Call] reached each step. The other types are the parts of a Trace.
type (
	Trace       = trace.Trace
	SpanID      = trace.SpanID
	SpanContext = trace.SpanContext
	Attr        = trace.Attr
	Step        = trace.Step
)

// NewTrace begins a Trace now. done is called when the Trace has ended, and must not block. If done is nil, the
// Trace is not kept, and other controllers do not trace their part.
func NewTrace(name string, done func(*Trace)) *Trace { return trace.New(name, done) }
