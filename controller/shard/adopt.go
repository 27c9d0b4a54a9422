package shard

import (
	"sync/atomic"

	"go.uber.org/zap"
	"go.uber.org/zap/zapcore"
)

// AdoptedNumber is the number that the only shard gets in the first map of its cluster.
const AdoptedNumber = 1

// Adopt makes the engine of the only shard go on as one of several. The result replaces sh, whose number cannot change under its
// readers. The bus of the engine must be adopted first.
func (sh *Shard) Adopt() *Shard {
	sh.adopted.Store(true)
	sh.Leaver.Adopt()
	next := *sh
	next.Number = AdoptedNumber
	return &next
}

// currentNumber returns Number, or that of the result of Adopt.
func (sh *Shard) currentNumber() int {
	if sh.adopted.Load() {
		return AdoptedNumber
	}
	return sh.Number
}

// logOf returns a logger that names a shard, once that is one of several.
func logOf(sh *Shard, log *zap.Logger) *zap.Logger {
	if sh.Number > 0 {
		return log.With(zap.Int("shard", sh.Number))
	}
	return log.WithOptions(zap.WrapCore(func(core zapcore.Core) zapcore.Core {
		return &adoptableCore{core, core.With([]zap.Field{zap.Int("shard", AdoptedNumber)}), sh.adopted}
	}))
}

// adoptableCore writes to its Core until a shard is adopted, and then to numbered.
type adoptableCore struct {
	zapcore.Core
	numbered zapcore.Core
	adopted  *atomic.Bool
}

func (c *adoptableCore) With(fields []zap.Field) zapcore.Core {
	return &adoptableCore{c.Core.With(fields), c.numbered.With(fields), c.adopted}
}

func (c *adoptableCore) Check(entry zapcore.Entry, checked *zapcore.CheckedEntry) *zapcore.CheckedEntry {
	if c.adopted.Load() {
		return c.numbered.Check(entry, checked)
	}
	return c.Core.Check(entry, checked)
}
