package gossip

import (
	"bytes"
	"context"
	"encoding/binary"
	"sync/atomic"
	"time"

	"github.com/attunekv/attune/consistency/gossip/wire"
)

const (
	// progressEvery is how often a member that leaves asks its peers for their progress.
	progressEvery = time.Second
	// maxRepeats is how many times over the data may be sent to a peer, or scanned there, before that no longer counts as
	// progress. A handover that fails again and again thus ends, although it has no limit in time.
	maxRepeats = 16
)

// handoverProgress changes for as long as a handover gets on.
type handoverProgress struct {
	acknowledged uint64 // the seq of the newest local write that a peer has
	sent         uint64 // bytes of entries, keys and values
	reports      uint64 // how often a peer has reported further work
}

// watchHandover returns a function that measures the progress of a handover that begins now, until ctx ends.
func (e *Engine) watchHandover(ctx context.Context) func() handoverProgress {
	var reports atomic.Uint64
	others := e.core.Status().Peers
	for _, p := range others {
		e.running.Go(func() { e.countReports(ctx, p.ID, &reports) })
	}
	sent := func() uint64 { return e.core.Status().Reconcile.Sent + e.backfiller.Served() }
	st := e.replica.Stats()
	mostSent := sent() + maxRepeats*uint64(len(others))*uint64(st.Bytes+st.IndexBytes)
	written, acknowledged := e.core.Written(), uint64(0) // later changes are evictions, which may never end
	return func() handoverProgress {
		seq := e.core.Written()
		acknowledged = max(acknowledged, seq-min(e.core.Unreplicated(), seq))
		return handoverProgress{min(acknowledged, written), min(sent(), mostSent), reports.Load()}
	}
}

// countReports counts how often a peer reports further work, until ctx ends.
func (e *Engine) countReports(ctx context.Context, id uint64, reports *atomic.Uint64) {
	var last []byte
	for sleep(ctx, progressEvery) {
		work, err := e.cluster.CallWhileResponding(ctx, id, wire.CallProgress, nil, time.Time{})
		if err == nil && len(work) > 0 && !bytes.Equal(work, last) {
			last = work
			reports.Add(1)
		}
	}
}

// serveProgress answers wire.CallProgress with a counter of work. The response is empty unless this member takes over
// from the sender, or installs a transfer.
func (e *Engine) serveProgress(_ context.Context, from uint64, _ []byte) ([]byte, error) {
	worked := e.replica.Index.Worked()
	if before, takesOver := e.takingOver.Load(from); takesOver {
		entries := int64(e.replica.Len()) + e.replica.Index.Tombstones()
		if worked-before.(int64) > maxRepeats*entries {
			return nil, nil
		}
	} else if e.replica.Index.Installing() == nil {
		return nil, nil
	}
	return binary.AppendVarint(nil, worked), nil
}
