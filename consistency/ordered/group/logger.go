package group

import "go.uber.org/zap"

// raftLogger demotes Raft's Info and Warning to Debug, because the Core logs the relevant events
// itself. Panicf must panic, and does.
type raftLogger struct{ *zap.SugaredLogger }

func (l raftLogger) Info(v ...any)                 { l.SugaredLogger.Debug(v...) }
func (l raftLogger) Infof(format string, v ...any) { l.SugaredLogger.Debugf(format, v...) }
func (l raftLogger) Warning(v ...any)              { l.SugaredLogger.Debug(v...) }
func (l raftLogger) Warningf(format string, v ...any) {
	l.SugaredLogger.Debugf(format, v...)
}
