// Package loss names the ways in which acknowledged writes can be lost. docs/topics/failures.md has a row for each.
//
// The code that notices one logs a warning or an error with the [Cause.Field]. A [Counter] counts these lines for the
// metrics, so that log and metrics always agree.
package loss

import (
	"slices"
	"sync/atomic"
	"time"

	"go.uber.org/zap"
	"go.uber.org/zap/zapcore"
)

// Cause is a way in which acknowledged writes can be lost.
type Cause string

// The causes.
const (
	Unreplicated Cause = "unreplicated" // a controller went before a peer had its writes
	Expelled     Cause = "expelled"     // tombstones were collected without a controller
	Tombstones   Cause = "tombstones"   // a minority dropped tombstones
	Backend      Cause = "backend"      // the backends lost a value
	Disk         Cause = "disk"         // a data directory was incomplete or damaged
	Replicas     Cause = "replicas"     // all replicas of a shard are gone, or without data directories its quorum
	Recover      Cause = "recover"      // a new cluster was forced
)

var causes = [...]Cause{Unreplicated, Expelled, Tombstones, Backend, Disk, Replicas, Recover}

var effects = map[Cause]string{
	Unreplicated: "the last writes of a controller may have been lost",
	Expelled:     "writes of a controller that was absent for too long may have been dropped",
	Tombstones:   "deletes were forgotten, so that their items may return",
	Backend:      "items were lost, as no backend had their values",
	Disk:         "a data directory was set aside, with any writes that only it had",
	Replicas:     "a shard, or the whole cache, has lost too many of its replicas, and is empty",
	Recover:      "a recovery has dropped any writes that only lost members had",
}

// Effect says what has happened, for operators.
func (c Cause) Effect() string { return effects[c] }

const fieldName = "data_loss"

// Field marks a line of the log as the report of a possible loss.
func (c Cause) Field() zap.Field { return zap.String(fieldName, string(c)) }

// Counter counts the reports of each cause. The zero value is ready for concurrent use.
type Counter struct {
	counts [len(causes)]atomic.Uint64
	last   [len(causes)]atomic.Pointer[time.Time] // of the newest report
}

// Each calls fn for all causes.
func (c *Counter) Each(fn func(cause Cause, reports uint64)) {
	for i, cause := range causes {
		fn(cause, c.counts[i].Load())
	}
}

// EachSince calls fn for the causes that were reported after t.
func (c *Counter) EachSince(t time.Time, fn func(cause Cause)) {
	for i, cause := range causes {
		if last := c.last[i].Load(); last != nil && last.After(t) {
			fn(cause)
		}
	}
}

// Wrap returns a core that passes lines on to core, and counts the reports even if core drops them.
func (c *Counter) Wrap(core zapcore.Core) zapcore.Core {
	return zapcore.NewTee(core, countingCore{zapcore.WarnLevel, c})
}

type countingCore struct {
	zapcore.LevelEnabler
	counter *Counter
}

func (c countingCore) With([]zapcore.Field) zapcore.Core { return c }

func (c countingCore) Sync() error { return nil }

func (c countingCore) Check(line zapcore.Entry, to *zapcore.CheckedEntry) *zapcore.CheckedEntry {
	if !c.Enabled(line.Level) {
		return to
	}
	return to.AddCore(line, c)
}

func (c countingCore) Write(_ zapcore.Entry, fields []zapcore.Field) error {
	for _, f := range fields {
		if i := slices.Index(causes[:], Cause(f.String)); f.Key == fieldName && i >= 0 {
			c.counter.counts[i].Add(1)
			c.counter.last[i].Store(new(time.Now()))
		}
	}
	return nil
}
