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
	"github.com/attunekv/attune/controller/telemetry"
	"github.com/attunekv/attune/internal/report/otlp"
)

// Tracer traces a sample of commands, and exports the traces to a collector. It also traces the requests that peers
// send for the commands that they trace.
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
	closing sync.WaitGroup // replaced exporters that are still closing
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
		url, _ := config.TraceURL(c.TraceEndpoint) // the endpoint was validated with the settings
		next = &Tracer{tr.newExporter(url), c.TraceEndpoint, c.TraceSample}
	}
	tr.tracer.Store(next)
	if was != nil && (next == nil || next.exporter != was.exporter) {
		tr.closing.Go(was.exporter.Close) // in the background: a collector that hangs must not block a reload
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
		Dial:     tr.cfg.Hooks.Dialer(),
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

// Picks decides at random, for each of the given number of commands, whether to sample it, and reports whether it has
// picked at least one.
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

// NewTrace begins a trace of commands at a consistency level. keep, which may be nil, receives the finished trace.
func (tr *Tracing) NewTrace(name, level string, keep func(*attune.Trace)) *attune.Trace {
	t := attune.NewTrace(name, keep)
	t.About = append(t.About, attune.Attr{Key: telemetry.LevelAttr, Value: level})
	return t
}

// Current returns the tracer in use, or nil if nothing is exported.
func (tr *Tracing) Current() *Tracer { return tr.tracer.Load() }

// Begin begins the trace of a request to a shard, which t exports. ops is the number of ops, and op is the first.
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

// TraceFor begins the trace of a peer's request to a shard, as a child of the peer's span. It returns nil if nothing is
// exported.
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
