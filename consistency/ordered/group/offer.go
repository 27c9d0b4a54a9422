package group

import (
	"encoding/binary"
	"errors"
	"io"
	"maps"
	"math"
	"slices"
	"sync"
	"time"

	pb "go.etcd.io/raft/v3/raftpb"

	"github.com/attunekv/attune/replica/transfer"
)

// snapshotTimeout is how long a snapshot may be announced and not fetched. Once it is fetched, the follower has that
// time again to install it, and as long as the fetch took.
const snapshotTimeout = 5 * time.Second

// offer is the snapshot of the index that followers may fetch. At most one is open at a time. The goroutines of
// streams call writeTo; only the Core's goroutine calls the other methods.
type offer struct {
	announcements map[uint64]announcement // by follower

	mu     sync.Mutex // guards the rest
	number uint64
	index  uint64                  // the log index of the snapshot
	snap   *transfer.IndexSnapshot // nil if no snapshot is offered
	made   time.Duration
	taken  bool // a stream is sending the snapshot, and will close it
}

// announcement is a message that names a snapshot.
type announcement struct {
	m            *pb.Message
	at, deadline time.Duration // when it was sent first, and when it times out
}

// names reports whether a announces the snapshot with the given number.
func (a announcement) names(number uint64) bool {
	data := a.m.GetSnapshot().GetData()
	return len(data) >= 8 && binary.LittleEndian.Uint64(data) == number
}

// open offers a snapshot, and returns its number.
func (o *offer) open(snap *transfer.IndexSnapshot, index uint64, now time.Duration) uint64 {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.number++
	o.index, o.snap, o.made, o.taken = index, snap, now, false
	return o.number
}

func (o *offer) announced(m *pb.Message, now time.Duration) {
	if o.announcements == nil {
		o.announcements = make(map[uint64]announcement)
	}
	o.announcements[m.GetTo()] = announcement{m, now, now + snapshotTimeout}
}

// pinned returns the index after which the log is kept for a follower that is about to install the snapshot, and
// whether a snapshot is offered.
func (o *offer) pinned() (index uint64, open bool) {
	o.mu.Lock()
	defer o.mu.Unlock()
	if o.snap == nil {
		return math.MaxUint64, false
	}
	return o.index, true
}

// writeTo sends the snapshot with the given number, and closes it.
func (o *offer) writeTo(number uint64, w io.Writer) error {
	o.mu.Lock()
	snap, mine := o.snap, o.snap != nil && o.number == number && !o.taken
	o.taken = o.taken || mine
	o.mu.Unlock()
	if !mine {
		return errors.New("that snapshot no longer exists")
	}
	defer o.closeIf(func() bool { return o.number == number })
	_, err := snap.WriteTo(w)
	return err
}

func (o *offer) closeIf(condition func() bool) {
	o.mu.Lock()
	defer o.mu.Unlock()
	if o.snap != nil && condition() {
		o.snap.Close()
		o.snap = nil
	}
}

// withdraw closes the snapshot, also if a follower is fetching it. That fetch then fails.
func (o *offer) withdraw() { o.closeIf(func() bool { return true }) }

// failed closes the snapshot that a follower could not fetch, unless another one is fetching it.
func (o *offer) failed(follower uint64) {
	o.closeIf(func() bool { return !o.taken && o.announcements[follower].names(o.number) })
}

// tick closes a snapshot that no follower fetches, and gives one that is being fetched more time.
func (o *offer) tick(now time.Duration) {
	o.closeIf(func() bool { return !o.taken && now-o.made > snapshotTimeout })
	o.mu.Lock()
	defer o.mu.Unlock()
	for id, a := range o.announcements {
		if o.taken && a.names(o.number) {
			a.deadline = now + snapshotTimeout + (now - a.at)
			o.announcements[id] = a
		}
	}
}

// unanswered drops the announcements that have timed out, and returns their followers.
func (o *offer) unanswered(now time.Duration) (followers []uint64) {
	for _, id := range slices.Sorted(maps.Keys(o.announcements)) {
		if now > o.announcements[id].deadline {
			delete(o.announcements, id)
			followers = append(followers, id)
		}
	}
	return followers
}
