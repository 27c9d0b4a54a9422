package repair

import (
	"context"
	"encoding/binary"
	"errors"
	"time"

	"github.com/attunekv/attune/cluster"
	"github.com/attunekv/attune/cluster/members"
)

// ErrLeavingToo refuses the values of a peer, because the handover of this member may have ended before they arrived.
var ErrLeavingToo = cluster.CodeLeaving.NewError("it is leaving, too")

// storeTimeout is how long a takeover waits for cache servers to answer the writes that are queued. It is shorter than the
// patience of a controller that stops, which must have the time to ask another peer.
const storeTimeout = 2 * time.Second

var errUnstored = errors.New("the backend has failed to store some values")

// takeOver is the work that this member does for the handover of one peer.
type takeOver struct {
	requests int   // how many are being served; a peer repeats one whose connection has failed
	began    int64 // Index.Worked when the first of them arrived
}

// BeginTakeOver notes that a request of [Backfiller.PassValues] is being served, until end is called. Meanwhile the peer
// is told of all work on the index. repeated reports whether an earlier request of that peer is still being served.
func (f *Backfiller) BeginTakeOver(from uint64) (end func(), repeated bool) {
	f.mu.Lock()
	defer f.mu.Unlock()
	t, repeated := f.takeOvers[from]
	if !repeated {
		t = &takeOver{began: f.replica.Index.Worked()}
		f.takeOvers[from] = t
	}
	t.requests++
	return func() {
		f.mu.Lock()
		defer f.mu.Unlock()
		t.requests--
		if t.requests == 0 {
			delete(f.takeOvers, from)
		}
	}, repeated
}

// serveProgress answers countReports with a counter of work. The response is empty unless this member takes over from
// the sender, or installs a transfer.
func (f *Backfiller) serveProgress(_ context.Context, from uint64, _ []byte) ([]byte, error) {
	f.mu.Lock()
	t := f.takeOvers[from]
	f.mu.Unlock()
	worked := f.replica.Index.Worked()
	counts := f.replica.Index.Installing() != nil
	if t != nil {
		entries := int64(f.replica.Len()) + f.replica.Index.Tombstones()
		counts = worked-t.began <= maxRepeats*entries
	}
	if !counts {
		return nil, nil
	}
	return binary.AppendVarint(nil, worked), nil
}

// TakeOver returns when the backend has all values that the index names and a peer has. It may run beside a backfill.
// final means that the peer will delete its copy. A backend on disk is then checked for all keys, as the index does
// not know what damage has destroyed, or what it lacked under an earlier release. Errors: those of both backends, and of the connection.
func (f *Backfiller) TakeOver(ctx context.Context, from uint64, final bool) error {
	queue := f.replica.Queue()
	abandoned := queue.Abandoned()
	if err := f.fetchFrom(ctx, from, final); err != nil || !f.replica.Values.Forgets() {
		return err
	}
	// A queued value does not count as missing. But if its server fails, the queue may give it up and rely on that peer.
	ctx, cancel := context.WithTimeoutCause(ctx, storeTimeout, errUnstored)
	defer cancel()
	if err := queue.AwaitSent(ctx); err != nil {
		return err
	}
	if queue.Abandoned() != abandoned {
		return errUnstored
	}
	return nil
}

// fetchFrom fetches the missing values for TakeOver.
func (f *Backfiller) fetchFrom(ctx context.Context, from uint64, final bool) error {
	f.replica.Values.Check(ctx, 0)
	if err := f.missing.AwaitAudit(ctx); err != nil {
		return err
	}
	source := members.Member{ID: from, Name: "a departing replica"}
	for _, m := range f.cluster.Members() {
		if m.ID == from {
			source = m
		}
	}
	q := query{scope: recorded, sources: []members.Member{source}, rate: f.rate}
	if final && f.missing.Outlook().Partial {
		q.scope = checked
	}
	o := f.search(ctx, q)
	justCompleted := o.complete && !f.missing.Settled(f.missing.Count()) // by another search, which has still to sync
	if len(o.answered) == 0 && !justCompleted {
		return o.failed
	}
	return f.replica.Values.Persist(ctx) // the queue may hold values of a read repair
}
