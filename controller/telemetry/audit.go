package telemetry

import (
	"go.uber.org/zap"
	"go.uber.org/zap/zapcore"
)

// Audit returns a logger that writes all lines to log, whatever its level, and without sampling.
func Audit(log *zap.Logger) *zap.Logger {
	return log.WithOptions(zap.WrapCore(func(core zapcore.Core) zapcore.Core { return auditCore{core} }))
}

// auditCore bypasses the level check and the sampling of a core, so that no line is dropped.
type auditCore struct{ zapcore.Core }

func (auditCore) Enabled(zapcore.Level) bool { return true }

func (c auditCore) With(fields []zapcore.Field) zapcore.Core { return auditCore{c.Core.With(fields)} }

func (c auditCore) Check(line zapcore.Entry, to *zapcore.CheckedEntry) *zapcore.CheckedEntry {
	return to.AddCore(line, c)
}
