package ordered

import (
	"sync/atomic"
	"time"

	"go.uber.org/zap"

	"github.com/attunekv/attune/internal/resource/sleep"
)

const (
	// offsetTolerance is how many milliseconds the stored offset may be wrong before it is written again. After a restart of
	// all members, the ages of values are wrong by that much, and a proxy needs them to remove old values.
	offsetTolerance = 10
	// offsetRetry is the delay after a failed write of the offset.
	offsetRetry = 10 * time.Second
)

// wallOffset is the offset of the wall clock from the log clock, in milliseconds. It is kept in the data directory, so
// that a restarted member can tell how long it was down. It rarely changes: when the wall clock is set, or has drifted.
type wallOffset struct {
	stored  atomic.Pointer[int64] // nil if the directory has none
	changed chan int64            // capacity 1: the next offset to store
}

// differsFrom reports whether offset must be stored.
func (o *wallOffset) differsFrom(offset int64) bool {
	stored := o.stored.Load()
	return stored == nil || max(offset-*stored, *stored-offset) > offsetTolerance
}

// loadOffset reads the offset that the previous run has stored, if there is one.
func (e *Engine) loadOffset() error {
	offset, found, err := e.store.WallOffset()
	if found {
		e.offset.stored.Store(&offset)
	}
	return err
}

// checkOffset passes the offset to keepOffsetSaved if it has changed. It runs on the loop.
func (e *Engine) checkOffset() {
	if e.o.DataDir == "" {
		return
	}
	offset, known := e.core.WallOffset(time.Since(e.start))
	if !known || !e.offset.differsFrom(offset) {
		return
	}
	select {
	case <-e.offset.changed: // it is out of date
	default:
	}
	e.offset.changed <- offset
}

// keepOffsetSaved stores the offsets that checkOffset passes to it, until the engine is closed.
func (e *Engine) keepOffsetSaved() {
	for {
		select {
		case offset := <-e.offset.changed:
			e.saveOffset(offset)
		case <-e.ctx.Done():
			return
		}
	}
}

// saveOffset stores an offset. After a failure it waits for offsetRetry.
func (e *Engine) saveOffset(offset int64) {
	if !e.offset.differsFrom(offset) {
		return
	}
	err := e.store.SaveWallOffset(offset)
	if err == nil {
		e.offset.stored.Store(&offset)
		return
	}
	e.log.Debug("cannot save the offset of the wall clock", zap.Error(err)) // the engine reports a disk that is full or has failed
	sleep.For(e.ctx, offsetRetry)
}
