package repair

import (
	"context"
	"encoding/binary"
	"errors"
	"slices"
	"sync/atomic"
	"time"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/cluster"
	"github.com/attunekv/attune/cluster/members"
	"github.com/attunekv/attune/internal/report/failure"
	"github.com/attunekv/attune/internal/resource/sleep"
	"github.com/attunekv/attune/internal/transport/wire"
	"github.com/attunekv/attune/kvadapter"
	"github.com/attunekv/attune/replica"
	"github.com/attunekv/attune/replica/values"
)

const (
	// fetchHead is the size of the fixed part of a wire.CallFetch request, in bytes. The request asks for the value
	// of exactly one version. It contains that version, the position that the sender has reached, and the key. With
	// version 0, which no item has, it asks instead whether the backend has certain values: pairs of a version and
	// a key follow, each key as appendText writes it.
	fetchHead = 8 + 8
	// fetchTimeout is how long a peer may take to respond. It gets another fetchTimeout for each fetchStride bytes
	// of the value.
	fetchTimeout = 300 * time.Millisecond
	fetchStride  = 1 << 20
	// fetchPoll is how often a peer that must catch up first checks whether it has.
	fetchPoll = time.Millisecond
)

// ErrSilent means that a value is missing here, and the item can be neither served nor evicted.
var ErrSilent = failure.ValueLost

var errRequest = errors.New("malformed request for values")

// Progress reports the position of a replica, so that a peer does not report a value as absent that it is about to
// receive.
type Progress interface {
	// Begun is a position in the total order of changes; this replica serves none beyond it.
	// It is 0 at a level without such an order.
	Begun() uint64
	// Behind reports whether this replica may have yet to receive a change up to position, or version v of key.
	Behind(position uint64, key attune.Key, v attune.Version) bool
}

// committer is a Progress that may have applied more changes than it would apply by itself after a crash.
type committer interface {
	// SaveCommit returns when the replica would apply all of them again. Errors: the engine is closed, or ctx has ended.
	SaveCommit(ctx context.Context) error
}

// Peers returns the other live members, best first, and the number of absent members that may have values.
type Peers func() (live []members.Member, absent int)

// Fetcher implements read repair: it fetches values from peers, and serves their requests for values.
type Fetcher struct {
	cluster  *cluster.Bus
	replica  *replica.Replica
	peers    Peers
	progress Progress
	ordered  bool          // see rules
	timeout  time.Duration // fetchTimeout
	began    time.Time

	asked, found  atomic.Int64
	evicted       atomic.Int64
	lastResponder atomic.Uint64 // the peer that last responded to held
	lastSource    atomic.Uint64 // the peer that last sent a value
	slow          slowPeers
	unserved      unservedKeys
}

// NewFetcher returns a Fetcher that serves the requests of peers at once. ordered is set at linearizable and sequential.
func NewFetcher(c *cluster.Bus, r *replica.Replica, peers Peers, progress Progress, ordered bool) *Fetcher {
	f := &Fetcher{cluster: c, replica: r, peers: peers, progress: progress, ordered: ordered, timeout: fetchTimeout, began: time.Now()}
	c.HandleCall(wire.CallFetch, f.serve) // only the response may be large
	c.HandleCall(wire.CallVotes, f.serveVotes)
	r.Queue().SetPeerCheck(f.held)
	return f
}

// Repairable reports whether the error of a read means that a peer may be asked for the value. missing reports that
// the backend has answered without it, and is not just unavailable.
func Repairable(err error) (repairable, missing bool) {
	missing = errors.Is(err, replica.ErrMissing)
	return missing || errors.Is(err, kvadapter.ErrUnavailable), missing
}

// call sends a wire.CallFetch request to one controller. The timeout allows for a transfer of size bytes.
func (f *Fetcher) call(ctx context.Context, id uint64, stored attune.Version, what []byte, size int) ([]byte, error) {
	body := binary.LittleEndian.AppendUint64(make([]byte, 0, fetchHead+len(what)), uint64(stored))
	body = binary.LittleEndian.AppendUint64(body, f.progress.Begun())
	ctx, cancel := context.WithTimeout(ctx, scaled(f.timeout, size))
	defer cancel()
	return f.cluster.Call(ctx, id, wire.CallFetch, append(body, what...))
}

// held reports for each keys[i] whether the backend of another controller has version stored[i]. It returns nil if
// no peer gives an answer.
func (f *Fetcher) held(ctx context.Context, keys []attune.Key, stored []attune.Version) (has []bool) {
	ms, _ := f.peers()
	preferPeer(ms, f.lastResponder.Load())
	for _, m := range ms {
		var question []byte
		var of []int
		for i, key := range keys {
			if has == nil || !has[i] {
				question = binary.LittleEndian.AppendUint64(question, uint64(stored[i]))
				question, of = appendText(question, key.Text), append(of, i)
			}
		}
		if len(of) == 0 {
			break
		}
		answer, err := f.call(ctx, m.ID, 0, question, fetchStride)
		if err != nil || len(answer) != 1+len(of) || answer[0] != answerHeld {
			continue
		}
		f.lastResponder.Store(m.ID)
		if has == nil {
			has = make([]bool, len(keys))
		}
		for n, i := range of {
			has[i] = answer[1+n] != 0
		}
	}
	return has
}

// A response to wire.CallFetch is empty if the value is missing, or begins with one of these.
const (
	answerValue = iota // the bytes follow
	answerOther        // the peer has overwritten or removed the item
	answerHeld         // responds to held: a byte follows for each value, 0 if the backend does not have it
)

// serveHeld responds to a peer's query from [Fetcher.held].
func (f *Fetcher) serveHeld(ctx context.Context, position uint64, question []byte) ([]byte, error) {
	var keys []attune.Key
	var stored []attune.Version
	var of []int
	answer := []byte{answerHeld}
	for len(question) > 0 {
		if len(question) < 9 || len(question) < 9+int(question[8]) {
			return nil, errRequest
		}
		v, text := attune.Version(binary.LittleEndian.Uint64(question)), question[9:9+int(question[8])]
		question = question[9+len(text):]
		key := attune.Key{Text: text, Hash: f.replica.Hash(text)}
		answer = append(answer, 0)
		if !f.progress.Behind(position, key, v) {
			keys, stored, of = append(keys, key), append(stored, v), append(of, len(answer)-1)
		}
	}
	in, err := f.replica.Values.InBackend(ctx, keys, stored)
	if err != nil && !slices.Contains(in, true) {
		return nil, err
	}
	// The peer is about to drop its copies, so this replica must know the values even if it crashes and is replaced.
	if c, ok := f.progress.(committer); ok {
		if err := c.SaveCommit(ctx); err != nil {
			return nil, err
		}
	}
	for n, i := range of {
		if in[n] {
			answer[i] = 1
		}
	}
	return answer, nil
}

// serve responds to a round. If the backend fails or times out it may have the value, so the response is an error. A
// replica that is behind the sender may receive the value soon, so it reports the value as absent only once it has
// caught up.
func (f *Fetcher) serve(ctx context.Context, _ uint64, body []byte) ([]byte, error) {
	if len(body) <= fetchHead {
		return nil, errRequest
	}
	stored, position := attune.Version(binary.LittleEndian.Uint64(body)), binary.LittleEndian.Uint64(body[8:])
	if stored == 0 {
		return f.serveHeld(ctx, position, body[fetchHead:])
	}
	key := attune.Key{Text: body[fetchHead:], Hash: f.replica.Hash(body[fetchHead:])}
	f.unserved.add(key.Hash) // in advance, as the peer does not wait for a backend that hangs
	for {
		behind := f.progress.Behind(position, key, stored) // must be read before the index
		it := f.replica.Peek(key, false)
		if it.Stored == stored {
			return f.answer(ctx, key, stored)
		}
		if !behind {
			return []byte{answerOther}, nil
		}
		if !sleep.For(ctx, fetchPoll) {
			return nil, context.Cause(ctx)
		}
	}
}

// answer reads the requested value from the local backend. If that is slow, the peer may evict the item meanwhile. It
// gets the value all the same, and so learns that waiting would have paid.
func (f *Fetcher) answer(ctx context.Context, key attune.Key, stored attune.Version) ([]byte, error) {
	if f.replica.Values.Replaying() {
		return nil, values.ErrReplaying
	}
	answer := append(make([]byte, 0, 4<<10), answerValue)
	it, err := f.replica.GetAsOfNow(ctx, key, answer[1:])
	switch {
	case errors.Is(err, replica.ErrMissing):
		return nil, nil
	case err != nil:
		return nil, err // the backend may still have it
	case it.Stored != stored: // it was written meanwhile
		return []byte{answerOther}, nil
	}
	f.unserved.remove(key.Hash)
	return append(answer, it.Value...), nil
}
