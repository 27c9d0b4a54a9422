package repair

import (
	"context"
	"errors"
	"slices"
	"strings"
	"time"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/cluster"
	"github.com/attunekv/attune/kvadapter"
)

const (
	// headStart is how long one peer is asked for a large value before the next one is asked, too. It gets another
	// headStart for each fetchStride bytes.
	headStart = 20 * time.Millisecond
	// Once a majority lacks a value, the other peers are late after lateAfter, plus lateFactor times as long as that
	// majority took. The factor allows for busy machines.
	lateAfter  = 25 * time.Millisecond
	lateFactor = 4
)

// round asks each peer for one value, at most once.
type round struct {
	f    *Fetcher
	key  attune.Key
	item attune.Item
	// needed is how many peers must lack the value to make a majority with this member. It is 0 if no majority decides.
	needed int

	Answer
	began   time.Time
	waiting []uint64 // the peers that were asked, and have not responded
	lacking int      // peers that do not have the value
	refused bool     // a call has failed for a reason that is no sign of a dead or slow server
	overdue bool     // the peers in waiting are late
}

// reply is the result of the call to one peer.
type reply struct {
	from uint64
	body []byte
	err  error
	took time.Duration
}

// run ends with the first value, when all peers have responded or timed out, or when a majority lacks the value and
// the rest is known to be slow. Errors: the cause of ctx.
func (r *round) run(ctx context.Context) error {
	r.f.asked.Add(1)
	unasked, all := r.f.peers()
	preferPeer(unasked, r.f.lastSource.Load())
	r.began, r.Sure = time.Now(), all

	calls, cancel := context.WithCancel(context.WithoutCancel(ctx)) // each call has a timeout
	replies := make(chan reply, len(unasked))
	r.gather(ctx, unasked, replies, func(id uint64) { replies <- r.ask(calls, id) })
	if r.Value == nil && ctx.Err() == nil && len(r.waiting) > 0 {
		rest := *r
		go rest.followUp(replies, cancel)
		return nil
	}
	cancel()
	for range r.waiting {
		<-replies
	}
	if r.Value != nil {
		return nil
	}
	return context.Cause(ctx)
}

// followUp receives the responses of the slow peers, for which the client does not wait. They decide whether later
// rounds wait. It ends with the timeout of the calls, or when the cluster closes.
func (r *round) followUp(replies <-chan reply, done func()) {
	defer done()
	for len(r.waiting) > 0 {
		r.receive(<-replies)
	}
}

// gather calls ask for the peers, each on a goroutine, and receives replies until the round or ctx ends.
func (r *round) gather(ctx context.Context, unasked []cluster.Member, replies <-chan reply, ask func(id uint64)) {
	var late <-chan time.Time
	for len(unasked)+len(r.waiting) > 0 {
		var next <-chan time.Time
		if len(unasked) > 0 {
			id := unasked[0].ID
			unasked, r.waiting = unasked[1:], append(r.waiting, id)
			go ask(id)
			if r.stagger() == 0 {
				continue
			}
			next = time.After(r.stagger())
		}
		if late == nil && len(unasked) == 0 && r.outvoted() {
			late = time.After(lateAfter + lateFactor*time.Since(r.began))
		}
		select {
		case <-next:
		case <-late:
			r.overdue = true
		case got := <-replies:
			r.receive(got)
		case <-ctx.Done():
			return
		}
		if r.Value != nil {
			return
		}
		if r.overdue && r.outvoted() && len(replies) == 0 && r.f.slow.hasAll(r.waiting) {
			return
		}
	}
}

// stagger returns how long a peer may take before the next one is asked. Each peer that is asked sends the value, so
// only small values are requested from all at once.
func (r *round) stagger() time.Duration {
	switch {
	case !r.f.replica.Forgets(): // there is no server that could be slow
		return scaled(r.f.timeout, r.item.Size)
	case r.item.Size >= kvadapter.Large:
		return scaled(headStart, r.item.Size)
	}
	return 0
}

func (r *round) ask(ctx context.Context, id uint64) reply {
	began := time.Now()
	body, err := r.f.call(ctx, id, r.item.Stored, r.key.Text, r.item.Size)
	return reply{id, body, err, time.Since(began)}
}

func (r *round) receive(got reply) {
	r.waiting = slices.DeleteFunc(r.waiting, func(id uint64) bool { return id == got.from })
	switch {
	case got.err != nil:
		r.Sure = false
		r.refused = r.refused || (!serverFailed(got.err) && !r.f.timedOut(got.took))
	case len(got.body) > 0 && got.body[0] == answerOther:
		r.Overtaken = true
		r.lacking++
	case len(got.body)-1 != r.item.Size: // also if the item has expired by the peer's clock, which has freed its bytes
		r.lacking++
	default:
		r.Answer = Answer{Value: got.body[1:], Sure: true}
		r.f.found.Add(1)
		r.f.lastSource.Store(got.from)
		found := r.item
		found.Value = r.Value
		r.f.replica.RestoreLater(r.key, found) // do not wait: the local backend may be slow
	}
	if r.needed > 0 {
		r.f.slow.note(got.from, r.began, r.overdue && r.Value == nil)
	}
}

// outvoted reports whether a majority lacks the value, and every failure so far is that of a dead or slow server.
func (r *round) outvoted() bool { return r.needed > 0 && r.lacking >= r.needed && !r.refused }

// serverFailed reports whether a peer has responded that its backend is unavailable. The frame has only the text of
// the error.
func serverFailed(err error) bool {
	var remote *cluster.RemoteError
	return errors.As(err, &remote) && strings.Contains(remote.Text, kvadapter.ErrUnavailable.Error())
}

// preferPeer moves the peer with an id to the front.
func preferPeer(ms []cluster.Member, id uint64) {
	if i := slices.IndexFunc(ms, func(m cluster.Member) bool { return m.ID == id }); i > 0 {
		ms[0], ms[i] = ms[i], ms[0]
	}
}

// scaled returns d, and another d for each fetchStride bytes of size.
func scaled(d time.Duration, size int) time.Duration { return d + d*time.Duration(size)/fetchStride }
