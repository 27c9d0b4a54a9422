package env

import (
	"fmt"
	"math/rand/v2"
	"strconv"
	"sync"
	"sync/atomic"

	"go.uber.org/zap"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/controller/config"
	"github.com/attunekv/attune/internal/otlp"
)

// Tracer traces a sample of commands, and the requests of peers that belong to commands traced
// there, and exports the traces to a collector.
type Tracer struct {
	exporter *otlp.Exporter
	endpoint string
	sample   float64 // the fraction of client commands that are traced
}

// Tracing holds the tracer in use.
type Tracing struct {
	cfg *config.Config
	log *zap.Logger

	tracer  atomic.Pointer[Tracer] // nil: nothing is exported
	Counts  otlp.Counts
	closing sync.WaitGroup // exporters that were replaced
}

// configure replaces the tracer by the one that c describes.
func (tr *Tracing) configure(c *config.Config) {
	was := tr.tracer.Load()
	var next *Tracer
	switch {
	case c.TraceEndpoint == "":
	case was != nil && was.endpoint == c.TraceEndpoint:
		next = &Tracer{was.exporter, was.endpoint, c.TraceSample}
	default:
		url, _ := config.TraceURL(c.TraceEndpoint) // it was validated
		next = &Tracer{tr.newExporter(url), c.TraceEndpoint, c.TraceSample}
	}
	tr.tracer.Store(next)
	if was != nil && (next == nil || next.exporter != was.exporter) {
		tr.closing.Go(was.exporter.Close) // a collector that hangs must not block this
	}
}

// close sends the remaining traces.
func (tr *Tracing) close() {
	if t := tr.tracer.Swap(nil); t != nil {
		t.exporter.Close()
	}
	tr.closing.Wait()
}

func (tr *Tracing) newExporter(url string) *otlp.Exporter {
	return otlp.New(otlp.Options{
		Endpoint: url,
		About: []attune.Attr{
			{Key: "service.name", Value: "attune"},
			{Key: "service.instance.id", Value: tr.cfg.Name},
			{Key: "service.version", Value: tr.cfg.Version},
		},
		Counts: &tr.Counts,
		Told: func(err error) {
			if err != nil {
				tr.log.Warn("traces cannot be sent; see trace-endpoint. The oldest are dropped and counted in attune_traces_total",
					zap.String("endpoint", url), zap.Error(err))
			} else {
				tr.log.Info("sending traces again", zap.String("endpoint", url))
			}
		},
	})
}

// Picks reports whether at least one of so many commands is sampled.
func (t *Tracer) Picks(commands int) bool {
	for range commands {
		if rand.Float64() < t.sample {
			return true
		}
	}
	return false
}

// Exporter returns the function that exports an ended trace; nil without a collector.
func (tr *Tracing) Exporter() func(*attune.Trace) {
	if t := tr.tracer.Load(); t != nil {
		return t.exporter.Add
	}
	return nil
}

// NewTrace begins a trace of commands at a level. keep, which may be nil, is called with it when it has ended.
func (tr *Tracing) NewTrace(name, level string, keep func(*attune.Trace)) *attune.Trace {
	t := attune.NewTrace(name, keep)
	t.About = append(t.About, attune.Attr{Key: "attune.level", Value: level})
	return t
}

// Current returns the tracer in use, or nil if nothing is exported.
func (tr *Tracing) Current() *Tracer { return tr.tracer.Load() }

// Begin begins the trace of so many ops for a shard, which t exports. op is the first of them.
func (tr *Tracing) Begin(t *Tracer, shard int, level string, op *attune.Op, ops int) *attune.Trace {
	trace := tr.NewTrace(verbNames[op.Verb], level, t.exporter.Add)
	aboutOps(trace, shard, op, ops)
	return trace
}

// aboutOps adds the attributes of a request with a number of ops to a trace. op is the first. It adds only a keyed hash
// of the key, as keys may contain personal data.
func aboutOps(t *attune.Trace, shard int, op *attune.Op, ops int) {
	t.About = append(t.About,
		attune.Attr{Key: "attune.verb", Value: verbNames[op.Verb]},
		attune.Attr{Key: "attune.ops", Value: strconv.Itoa(ops)},
		attune.Attr{Key: "attune.shard", Value: strconv.Itoa(shard)})
	if op.Verb != attune.Flush {
		t.About = append(t.About, attune.Attr{Key: "attune.key_hash", Value: fmt.Sprintf("%016x", op.Key.Hash[0])})
	}
}

// TraceFor begins a trace of a peer's request to a shard, under its span. It returns nil if nothing is exported.
func (tr *Tracing) TraceFor(shard int, level string, span attune.SpanContext, ops []attune.Op) *attune.Trace {
	keep := tr.Exporter()
	if keep == nil || len(ops) == 0 {
		return nil
	}
	t := tr.NewTrace("forwarded "+verbNames[ops[0].Verb], level, keep)
	t.Under(span)
	aboutOps(t, shard, &ops[0], len(ops))
	return t
}

var verbNames = [...]string{
	attune.Get: "get", attune.Set: "set", attune.Add: "add", attune.Replace: "replace", attune.Append: "append", attune.Prepend: "prepend",
	attune.Delete: "delete", attune.Incr: "incr", attune.Decr: "decr", attune.Touch: "touch", attune.Flush: "flush",
}
