package env

import (
	"sync/atomic"
	"time"

	"go.uber.org/zap/zapcore"

	"github.com/attunekv/attune/controller/config"
)

// logSample applies the current [config.LogSample] to the log.
type logSample struct {
	sampler atomic.Pointer[zapcore.Core] // only decides which lines pass; nil means that all lines are written
	in      config.LogSample             // the sampler's rule; used only by the goroutine that calls set
	dropped atomic.Uint64                // number of dropped lines
}

// set applies a rule.
func (l *logSample) set(rule config.LogSample) {
	if rule == l.in {
		return // keep the counts of this second
	}
	l.in = rule
	if rule == (config.LogSample{}) {
		l.sampler.Store(nil)
		return
	}
	sampler := zapcore.NewSamplerWithOptions(acceptAll{}, time.Second, rule.First, rule.Every, zapcore.SamplerHook(func(_ zapcore.Entry, d zapcore.SamplingDecision) {
		if d&zapcore.LogDropped != 0 {
			l.dropped.Add(1)
		}
	}))
	l.sampler.Store(&sampler)
}

// wrap returns a core that passes only the sampled lines to core.
func (l *logSample) wrap(core zapcore.Core) zapcore.Core { return sampledCore{core, l} }

// sampledCore is a core that drops the lines that the sampler rejects. Errors are never dropped.
type sampledCore struct {
	zapcore.Core
	rule *logSample
}

func (c sampledCore) With(fields []zapcore.Field) zapcore.Core {
	return sampledCore{c.Core.With(fields), c.rule}
}

func (c sampledCore) Check(line zapcore.Entry, to *zapcore.CheckedEntry) *zapcore.CheckedEntry {
	if sampler := c.rule.sampler.Load(); sampler != nil && line.Level < zapcore.ErrorLevel && c.Enabled(line.Level) && (*sampler).Check(line, nil) == nil {
		return to
	}
	return c.Core.Check(line, to)
}

// acceptAll is a core that accepts every line and writes nothing. A sampler around it shows which lines it passes.
type acceptAll struct{ zapcore.Core }

var letThrough = new(zapcore.CheckedEntry)

func (acceptAll) Enabled(zapcore.Level) bool                                       { return true }
func (acceptAll) Check(zapcore.Entry, *zapcore.CheckedEntry) *zapcore.CheckedEntry { return letThrough }
