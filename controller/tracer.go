package controller

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"net/url"
	"strconv"
	"sync"
	"sync/atomic"

	"go.uber.org/zap"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/internal/otlp"
)

// tracer traces a sample of commands, and the requests of peers that belong to commands traced
// there, and exports the traces to a collector.
type tracer struct {
	exporter *otlp.Exporter
	endpoint string
	sample   float64 // of the commands of clients
}

// tracing holds the tracer in use.
type tracing struct {
	cfg *Config
	log *zap.Logger

	tracer  atomic.Pointer[tracer] // nil: nothing is exported
	counts  otlp.Counts
	closing sync.WaitGroup // exporters that were replaced
}

// configure replaces the tracer by the one that c describes.
func (tr *tracing) configure(c *Config) {
	was := tr.tracer.Load()
	var next *tracer
	switch {
	case c.TraceEndpoint == "":
	case was != nil && was.endpoint == c.TraceEndpoint:
		next = &tracer{was.exporter, was.endpoint, c.TraceSample}
	default:
		url, _ := traceURL(c.TraceEndpoint) // it was validated
		next = &tracer{tr.newExporter(url), c.TraceEndpoint, c.TraceSample}
	}
	tr.tracer.Store(next)
	if was != nil && (next == nil || next.exporter != was.exporter) {
		tr.closing.Go(was.exporter.Close) // a collector that hangs must not block this
	}
}

// close sends the remaining traces.
func (tr *tracing) close() {
	if t := tr.tracer.Swap(nil); t != nil {
		t.exporter.Close()
	}
	tr.closing.Wait()
}

func (tr *tracing) newExporter(url string) *otlp.Exporter {
	return otlp.New(otlp.Options{
		Endpoint: url,
		About: []attune.Attr{
			{Key: "service.name", Value: "attune"},
			{Key: "service.instance.id", Value: tr.cfg.Name},
			{Key: "service.version", Value: tr.cfg.Version},
		},
		Counts: &tr.counts,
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

var errTraceURL = errors.New("want the URL of a collector, such as http://127.0.0.1:4318")

// traceURL returns the URL to post traces to; empty for none.
func traceURL(endpoint string) (string, error) {
	if endpoint == "" {
		return "", nil
	}
	u, err := url.Parse(endpoint)
	switch {
	case err != nil || u.Scheme != "http" && u.Scheme != "https" || u.Host == "":
		return "", fmt.Errorf("%w, have %q", errTraceURL, endpoint)
	case u.User != nil:
		return "", fmt.Errorf("%w, without a password, which would be readable at /config: use a collector on this machine that forwards traces with one", errTraceURL)
	}
	if u.Path == "" || u.Path == "/" {
		u.Path = "/v1/traces"
	}
	return u.String(), nil
}

// picks reports whether at least one of so many commands is sampled.
func (t *tracer) picks(commands int) bool {
	for range commands {
		if rand.Float64() < t.sample {
			return true
		}
	}
	return false
}

// keep returns the function that exports an ended trace; nil without a collector.
func (tr *tracing) keep() func(*attune.Trace) {
	if t := tr.tracer.Load(); t != nil {
		return t.exporter.Add
	}
	return nil
}

// newTrace begins a trace.
func (tr *tracing) newTrace(name string, keep func(*attune.Trace)) *attune.Trace {
	t := attune.NewTrace(name, keep)
	t.About = append(t.About, attune.Attr{Key: "attune.level", Value: tr.cfg.Level.String()})
	return t
}

// aboutOps adds the attributes of a request with a number of ops to a trace. op is the first. Of
// its key it adds only a keyed hash, as keys may contain personal data.
func aboutOps(t *attune.Trace, shard int, op *attune.Op, ops int) {
	t.About = append(t.About,
		attune.Attr{Key: "attune.verb", Value: verbNames[op.Verb]},
		attune.Attr{Key: "attune.ops", Value: strconv.Itoa(ops)},
		attune.Attr{Key: "attune.shard", Value: strconv.Itoa(shard)})
	if op.Verb != attune.Flush {
		t.About = append(t.About, attune.Attr{Key: "attune.key_hash", Value: fmt.Sprintf("%016x", op.Key.Hash[0])})
	}
}

// traceFor begins a trace of a peer's request to a shard, under its span.
func (tr *tracing) traceFor(shard int, span attune.SpanContext, ops []attune.Op) *attune.Trace {
	keep := tr.keep()
	if keep == nil || len(ops) == 0 {
		return nil
	}
	t := tr.newTrace("forwarded "+verbNames[ops[0].Verb], keep)
	t.Under(span)
	aboutOps(t, shard, &ops[0], len(ops))
	return t
}

var verbNames = [...]string{
	attune.Get: "get", attune.Set: "set", attune.Add: "add", attune.Replace: "replace", attune.Append: "append", attune.Prepend: "prepend",
	attune.Delete: "delete", attune.Incr: "incr", attune.Decr: "decr", attune.Touch: "touch", attune.Flush: "flush",
}

// sample decides whether the next commands of the batch, which go to the engine in one call, are
// traced, in one trace. op is the first of them. Repeated calls for commands that have waited have
// no effect.
func (s *session) sample(op *attune.Op, ops int) {
	if s.sampled > s.next {
		return
	}
	s.sampled = s.next + ops
	if s.call.Trace != nil || !s.tracer.picks(ops) {
		return
	}
	t := s.tracing.newTrace(verbNames[op.Verb], s.tracer.exporter.Add)
	shard := 0
	if s.only != nil {
		shard = s.only.number
	} else if s.split != nil {
		shard = s.split.parts[0].number
	}
	aboutOps(t, shard, op, ops)
	s.call.Trace = t
}

// traced ends the trace of the current commands after the last of them.
func (s *session) traced(res *attune.Result) {
	if s.unanswered > 1 {
		return
	}
	err := ""
	if res.Status == attune.Failed {
		err = res.Err.Error()
	}
	s.call.Trace.Note("answered")
	s.call.Trace.End(err)
	s.call.Trace = nil
}
