package policy

import (
	"bufio"
	"context"
	"errors"
	"io"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/replica/index"
)

// A log has no reads, and its replay makes every item look as if it was just written. So the items that had stayed
// longest, because they were in use, would look the oldest after a restart. The use of the items is therefore saved
// beside the log, in little endian:
//
//	8  the key, as [index.Key64] returns it
//	8  from the highest bit: the time of last use (42 bits), a hash of the version (19 bits), the uses (3 bits)
const (
	savedUseLen      = 16
	savedTimeShift   = 22
	savedVersionMask = (1<<savedTimeShift - 1) &^ index.MaxUses

	// saveRounds is the number of rounds after which the saved use is outdated. That is half of the least age, so an
	// item that was in use when it was saved is still young after a crash.
	saveRounds = roundsPerLimit / 4
)

func savedVersion(v attune.Version) uint64 {
	return uint64(v) * hashSpread >> (64 - savedTimeShift) & savedVersionMask
}

// UseOutdated returns a channel that signals that so much has been written that SaveUse is due.
func (p *Policy) UseOutdated() <-chan struct{} { return p.use.outdated }

// HasUnsavedUse reports whether items were used since SaveUse, and that matters. In a replica that is less than half
// full, they would be past their least age before the first eviction.
func (p *Policy) HasUnsavedUse() bool {
	matters := p.use.underPressure() || p.room.PercentFull() >= 50
	return matters && p.Evicts() && p.use.unsaved.Load()
}

// SaveUse writes the use of all items, for RestoreUse. Errors: w's, ctx's.
func (p *Policy) SaveUse(ctx context.Context, w io.Writer) error {
	p.use.unsaved.Store(false)
	var b []byte
	for pass := new(index.Pass); pass.Continue(); {
		b = b[:0]
		p.index.Walk(pass, index.WalkChunk, func(_ *index.Segment, e *index.Entry, _ uint32) {
			if !e.Bare() {
				b = le.AppendUint64(b, index.Key64(e.Hash()))
				b = le.AppendUint64(b, e.UsedAt()<<savedTimeShift|savedVersion(e.Version())|uint64(e.Uses()))
			}
		})
		if _, err := w.Write(b); err != nil || ctx.Err() != nil {
			p.use.unsaved.Store(true)
			return errors.Join(err, ctx.Err())
		}
	}
	return nil
}

// RestoreUse reads what SaveUse wrote before a restart. Call it after the replay of the log, and before clients are
// served. Damaged data merely misjudges items. Errors: rd's; [io.ErrUnexpectedEOF] if it ends within a record.
func (p *Policy) RestoreUse(rd io.Reader) error {
	src, opened := bufio.NewReader(rd), p.index.After(0)
	var b [savedUseLen]byte
	for {
		_, err := io.ReadFull(src, b[:])
		if errors.Is(err, io.EOF) {
			return nil
		}
		if err != nil {
			return err
		}
		saved := le.Uint64(b[8:])
		used := min(saved>>savedTimeShift, opened)
		p.index.WithItem(le.Uint64(b[:]), func(e *index.Entry) {
			replayed := e.UsedAt() >= opened
			writtenSince := saved&savedVersionMask != savedVersion(e.Version())
			if used > e.UsedAt() || (replayed && !writtenSince) {
				e.Use(used)
			}
			e.SetUses(max(e.Uses(), int(saved&index.MaxUses)))
		})
	}
}
