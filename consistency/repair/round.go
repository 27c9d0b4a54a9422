package repair

import (
	"context"
	"slices"
	"time"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/cluster/members"
	"github.com/attunekv/attune/kvadapter"
	"github.com/attunekv/attune/replica/values"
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
	// hasty ends the round when a majority lacks the value, and the other peers are known to be slow.
	hasty bool

	peers   []members.Member // those that were live at the beginning
	value   []byte           // nil until a peer has sent it
	tally   tally            // this member's own vote is unknown
	began   time.Time
	waiting []uint64 // the peers that were asked, and have not responded
	without []uint64 // the peers that have responded without the value
	overdue bool     // the peers in waiting are late
	arrived bool     // a member that lacked the value has it by now
}

// reply is the result of the call to one peer.
type reply struct {
	from uint64
	body []byte
	err  error
}

// run ends with the first value, which it queues for the local backend; when all peers have responded or timed out; or
// as hasty says. Errors: the cause of ctx.
func (r *round) run(ctx context.Context) error {
	r.f.asked.Add(1)
	unasked, absent := r.f.peers()
	preferPeer(unasked, r.f.lastSource.Load())
	r.peers, r.began = unasked, time.Now()
	r.tally.votes[values.VoteUnknown] = len(unasked) + 1
	r.tally.absent = absent

	calls, cancel := context.WithCancel(context.WithoutCancel(ctx)) // each call has a timeout
	replies := make(chan reply, len(unasked))
	r.gather(ctx, unasked, replies, func(id uint64) { replies <- r.ask(calls, id) })
	if r.value == nil && ctx.Err() == nil && len(r.waiting) > 0 {
		rest := *r
		rest.waiting, rest.without = slices.Clone(r.waiting), nil
		go rest.followUp(replies, cancel)
		return nil
	}
	cancel()
	for range r.waiting {
		<-replies
	}
	if r.value != nil {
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
func (r *round) gather(ctx context.Context, unasked []members.Member, replies <-chan reply, ask func(id uint64)) {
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
		if r.value != nil {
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
	case !r.f.replica.Values.Forgets(): // there is no server that could be slow
		return scaled(r.f.timeout, r.item.Size)
	case r.item.Size >= kvadapter.Large:
		return scaled(headStart, r.item.Size)
	}
	return 0
}

func (r *round) ask(ctx context.Context, id uint64) reply {
	body, err := r.f.call(ctx, id, r.item.Stored, r.key.Text, r.item.Size)
	return reply{id, body, err}
}

func (r *round) receive(got reply) {
	r.waiting = slices.DeleteFunc(r.waiting, func(id uint64) bool { return id == got.from })
	switch {
	case got.err != nil:
	case len(got.body) > 0 && got.body[0] == answerOther:
		r.tally.recount(1, values.VoteUnknown, values.VoteSuperseded)
	case len(got.body)-1 != r.item.Size: // also if the item has expired by the peer's clock, which has freed its bytes
		r.tally.recount(1, values.VoteUnknown, values.VoteMissing)
		r.without = append(r.without, got.from)
	default:
		r.value = got.body[1:]
		r.f.unserved.remove(r.key.Hash)
		r.f.found.Add(1)
		r.f.lastSource.Store(got.from)
		found := r.item
		found.Value = r.value
		r.f.replica.Values.RestoreLater(r.key, found) // do not wait: the local backend may be slow
	}
	if r.hasty {
		r.f.slow.note(got.from, r.began, r.overdue && r.value == nil)
	}
}

// outvoted reports whether the round is hasty, and this member and the peers that lack the value are a majority.
func (r *round) outvoted() bool { return r.hasty && r.tally.isMajority(r.tally.lacking()+1) }

// cutShort reports whether the round has ended without waiting for slow peers.
func (r *round) cutShort() bool { return len(r.waiting) > 0 }

// timedOut reports whether a call has used up its time. The peer's own deadline may come a little sooner than ours.
func (r *round) timedOut() bool { return time.Since(r.began) >= r.f.timeout*9/10 }

// repeatsInTime reports whether ctx leaves time for another such round, and to act on its result.
func (r *round) repeatsInTime(ctx context.Context) bool { return hasTime(ctx, 2*time.Since(r.began)) }

// preferPeer moves the peer with an id to the front.
func preferPeer(ms []members.Member, id uint64) {
	if i := slices.IndexFunc(ms, func(m members.Member) bool { return m.ID == id }); i > 0 {
		ms[0], ms[i] = ms[i], ms[0]
	}
}

// scaled returns d, and another d for each fetchStride bytes of size.
func scaled(d time.Duration, size int) time.Duration { return d + d*time.Duration(size)/fetchStride }
