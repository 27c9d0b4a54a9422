package ordered

import (
	"bytes"
	"context"
	"encoding/binary"
	"sync"
	"sync/atomic"
	"time"

	"github.com/attunekv/attune/internal/wire"
)

const (
	// progressEvery is how often the progress of a handover is measured.
	progressEvery = 500 * time.Millisecond
	// maxRepeats is how many times over the data may be sent to a voter, or scanned there, before that no longer counts as
	// progress. So a handover that fails again and again ends, although it has no limit in time.
	maxRepeats = 16
)

// stalls returns true when a handover to some voters has made no progress for removalPatience, and false when ctx ends. The
// bytes sent are no sufficient measure, as a voter with a low repair-rate may take long to read those in transit.
func (e *Engine) stalls(ctx context.Context, voters []MemberStatus) bool {
	var asking sync.WaitGroup
	defer asking.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	var reports atomic.Uint64
	for _, m := range voters {
		asking.Go(func() { e.countReports(ctx, m.ID, &reports) })
	}
	st := e.replica.Stats()
	last, moved := e.backfiller.Served(), time.Now()
	mostSent := last + maxRepeats*uint64(len(voters))*uint64(st.Bytes+st.IndexBytes)
	for time.Since(moved) < removalPatience {
		if !pause(ctx, progressEvery) {
			return false
		}
		if now := min(e.backfiller.Served(), mostSent) + reports.Load(); now != last {
			last, moved = now, time.Now()
		}
	}
	return true
}

// countReports counts how often a voter reports further work, until ctx ends. Releases up to 0.7.0 report none.
func (e *Engine) countReports(ctx context.Context, id uint64, reports *atomic.Uint64) {
	var last []byte
	for pause(ctx, progressEvery) {
		work, err := e.cluster.CallWhileResponding(ctx, id, wire.CallProgress, nil, time.Time{})
		if err == nil && len(work) > 0 && !bytes.Equal(work, last) {
			last = work
			reports.Add(1)
		}
	}
}

// pause waits for d. It returns false if ctx ends first.
func pause(ctx context.Context, d time.Duration) bool {
	select {
	case <-time.After(d):
		return true
	case <-ctx.Done():
		return false
	}
}

// serveProgress answers wire.CallProgress with a counter of work. The response is empty unless this member takes over
// from the sender.
func (e *Engine) serveProgress(_ context.Context, from uint64, _ []byte) ([]byte, error) {
	worked := e.replica.Index.Worked()
	before, takesOver := e.takingOver.Load(from)
	if !takesOver || worked-before.(int64) > maxRepeats*int64(e.replica.Len()) {
		return nil, nil
	}
	return binary.AppendVarint(nil, worked), nil
}
