package ordered

import (
	"encoding/binary"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"go.etcd.io/raft/v3"
	pb "go.etcd.io/raft/v3/raftpb"
	"go.uber.org/zap"
	"google.golang.org/protobuf/proto"

	"github.com/attunekv/attune/consistency/codec"
	"github.com/attunekv/attune/consistency/disk"
	"github.com/attunekv/attune/replica"
)

const (
	// snapshotTimeout is how long a snapshot may be announced and not fetched.
	snapshotTimeout = 5 * time.Second
	// saveRetry is the delay after a failed state write.
	saveRetry = 10 * time.Second
)

// snapshots tracks state transfers to or from this member, for entries that were compacted. Raft's
// snapshot is only a few bytes, with the number of an IndexSnapshot; the index is fetched
// separately, then the values.
type snapshots struct {
	rec codec.Record // scratch of apply

	// Of a follower.
	fetching  uint64         // index of the snapshot whose index is being fetched; 0 is none
	prepared  *preparedIndex // fetched, on its way through Raft
	installed uint64         // index of the newest that was installed
	hydrated  bool           // it has all values that its peers have

	// Of a leader, or of one that writes its state to disk.
	number        uint64
	open          openSnapshot
	announcements map[uint64]announcement // of a snapshot, by follower

	saving   bool // a state is being written to disk
	saveWhen time.Duration
	wanted   bool // one is due though the log is short
}

type preparedIndex struct {
	index     uint64
	header    []byte
	indexSnap *replica.Prepared
}

// openSnapshot is an index snapshot that followers may fetch.
type openSnapshot struct {
	sync.Mutex // guards the rest: streams acquire the snapshot
	number     uint64
	index      uint64
	indexSnap  *replica.IndexSnapshot
	made       time.Duration
	taken      bool
}

// announcement is a message that names a snapshot, and when it was sent first.
type announcement struct {
	m  *pb.Message
	at time.Duration
}

func (s *snapshots) announced(m *pb.Message, now time.Duration) {
	if s.announcements == nil {
		s.announcements = make(map[uint64]announcement)
	}
	s.announcements[m.GetTo()] = announcement{m, now}
}

// snapshot is what Raft sends to a follower whose next entries are gone from the
// log here. One index snapshot is open at a time; a second follower waits.
func (c *core) snapshot() (*pb.Snapshot, error) {
	o := &c.snaps.open
	o.Lock()
	defer o.Unlock()
	if o.indexSnap != nil || c.snaps.saving {
		return nil, raft.ErrSnapshotTemporarilyUnavailable
	}
	indexSnap, err := c.replica.IndexSnapshot()
	if err != nil {
		return nil, raft.ErrSnapshotTemporarilyUnavailable
	}
	c.snaps.number++
	o.number, o.index, o.indexSnap, o.made, o.taken = c.snaps.number, c.st.applied, indexSnap, c.now, false
	return c.snapshotOf(c.snaps.number), nil
}

func (c *core) snapshotOf(number uint64) *pb.Snapshot {
	data := binary.LittleEndian.AppendUint64(nil, number)
	return &pb.Snapshot{
		Data: c.st.encode(data),
		Metadata: &pb.SnapshotMetadata{
			ConfState: proto.Clone(c.conf).(*pb.ConfState),
			Index:     new(c.st.applied),
			Term:      new(c.st.term),
		},
	}
}

// acquireSnapshot gives an announced snapshot to the stream that sends it. Any goroutine.
func (c *core) acquireSnapshot(number uint64) (*replica.IndexSnapshot, error) {
	o := &c.snaps.open
	o.Lock()
	defer o.Unlock()
	if o.indexSnap == nil || o.number != number || o.taken {
		return nil, errors.New("that snapshot no longer exists")
	}
	o.taken = true
	return o.indexSnap, nil
}

// closeSnapshot closes a snapshot after its stream has ended.
func (c *core) closeSnapshot(number uint64) { c.endSnapshot(number, true) }

// dropSnapshot ends a snapshot, unless a stream has taken it.
func (c *core) dropSnapshot(number uint64) { c.endSnapshot(number, false) }

func (c *core) endSnapshot(number uint64, taken bool) {
	o := &c.snaps.open
	o.Lock()
	defer o.Unlock()
	if o.indexSnap != nil && o.number == number && o.taken == taken {
		o.indexSnap.Close()
		o.indexSnap = nil
	}
}

// snapshotFailed has Raft try again with a follower that could not fetch its snapshot, and closes
// the snapshot if no other follower is fetching it.
func (c *core) snapshotFailed(id uint64) {
	if data := c.snaps.announcements[id].m.GetSnapshot().GetData(); len(data) >= 8 {
		c.dropSnapshot(binary.LittleEndian.Uint64(data))
	}
	c.raft.ReportSnapshot(id, raft.SnapshotFailure)
}

// pinned is the index after which the log is kept for a follower that is about to install a snapshot.
func (c *core) pinned() uint64 {
	o := &c.snaps.open
	o.Lock()
	defer o.Unlock()
	if o.indexSnap != nil {
		return o.index
	}
	return ^uint64(0)
}

// snapshotAnnounced fetches a snapshot's index before passing the message to Raft, which assumes
// that the data is here.
func (c *core) snapshotAnnounced(m *pb.Message) {
	snap := m.GetSnapshot()
	if index := snap.GetMetadata().GetIndex(); c.snaps.fetching == 0 && index > c.st.applied && len(snap.GetData()) >= 8 {
		c.snaps.fetching = index
		c.log.Info("fetching a snapshot", zap.String("from", c.nameOf(m.GetFrom())), zap.Uint64("index", index), zap.Uint64("applied", c.st.applied))
		c.env.fetchIndex(m)
		return
	} else if c.snaps.fetching != 0 {
		return // it will be asked for again
	}
	_ = c.raft.Step(m) // stale: Raft responds with our index
}

// indexFetched handles the result of fetching a snapshot's index.
func (c *core) indexFetched(m *pb.Message, indexSnap *replica.Prepared, err error) {
	c.snaps.fetching = 0
	if err != nil {
		c.log.Warn("a snapshot could not be fetched; it will be tried again", zap.String("from", c.nameOf(m.GetFrom())), zap.Error(err))
		c.send(m.GetFrom(), controlClass, frameSnapFailed, nil)
		return
	}
	c.snaps.prepared = &preparedIndex{index: m.GetSnapshot().GetMetadata().GetIndex(), header: m.GetSnapshot().GetData()[8:], indexSnap: indexSnap}
	_ = c.raft.Step(m)
}

// install replaces all state by that of a snapshot. The values follow: until they are here, this
// member may vote, but does not serve.
func (c *core) install(snap *pb.Snapshot) {
	meta := snap.GetMetadata()
	p := c.snaps.prepared
	if p == nil || p.index != meta.GetIndex() {
		panic("ordered: a snapshot that was not fetched")
	}
	c.snaps.prepared = nil
	st := state{}
	if _, err := st.decode(p.header); err != nil {
		panic(fmt.Sprintf("snapshot at %d: %v", meta.GetIndex(), err))
	}
	st.applied, st.term = meta.GetIndex(), meta.GetTerm()
	if err := c.store.Install(st.applied, st.term, meta.GetConfState()); err != nil {
		panic(fmt.Sprintf("the Raft log cannot be written; this controller must not go on: %v", err))
	}
	c.begun.Store(st.applied)
	c.replica.Swap(p.indexSnap)
	c.st = st
	c.conf = meta.GetConfState()
	c.pace = logClock{}
	c.pace.observe(st.time, c.mono())
	// The snapshot may include earlier local proposals.
	for _, p := range c.lead.inflight {
		for _, r := range p.waiters {
			c.fail(r, errUnknown)
		}
	}
	c.lead.inflight = nil
	// Written at once, though the values are not here yet: until a state follows the
	// snapshot on disk, a restart would make this a new member. It is written again
	// when they are.
	c.snaps.installed, c.snaps.hydrated, c.snaps.wanted = st.applied, false, true
	c.log.Info("installed a snapshot", zap.Uint64("index", st.applied), zap.Int("items", c.replica.Len()))
	c.env.hydrate(st.applied)
	c.publish()
}

// valuesReceived is called when the values of the snapshot with that index have arrived. Those of a
// superseded snapshot do not complete the replica.
func (c *core) valuesReceived(index uint64) {
	if index != c.snaps.installed {
		return
	}
	c.snaps.hydrated, c.snaps.wanted = true, true
	c.isServing.Store(c.serving())
	c.log.Info("all values received", zap.Uint64("applied", c.st.applied), zap.Int("items", c.replica.Len()))
}

// compact trims the log, writes the state to disk when the log there is long, and times out
// announced snapshots.
func (c *core) compact() {
	budget := c.store.IndexFor(c.logBudget)
	c.store.Compact(min(budget, c.st.applied, c.pinned()))
	o := &c.snaps.open
	o.Lock()
	stale := o.indexSnap != nil && !o.taken && c.now-o.made > snapshotTimeout
	number := o.number
	busy := o.indexSnap != nil
	o.Unlock()
	if stale {
		c.dropSnapshot(number)
	}
	if !busy && c.soft.RaftState == raft.StateLeader {
		for _, id := range slices.Sorted(maps.Keys(c.snaps.announcements)) {
			if c.now-c.snaps.announcements[id].at > snapshotTimeout {
				// The message or its response was lost: Raft would wait for ever.
				delete(c.snaps.announcements, id)
				c.raft.ReportSnapshot(id, raft.SnapshotFailure)
			}
		}
	}
	// A state counts as complete after a restart. A newcomer to one of several shards must not have one
	// without its values, as their source leaves when it serves.
	filling := c.memb.holders != nil && !c.snaps.hydrated && !c.voter(c.id)
	due := (c.snaps.wanted || c.store.Outgrown()) && !filling
	if c.durable && due && !busy && !c.snaps.saving && c.now >= c.snaps.saveWhen {
		c.saveState()
	}
}

// saveState begins to write the state to disk.
func (c *core) saveState() {
	indexSnap, err := c.replica.IndexSnapshot()
	if err != nil {
		return // another one is open
	}
	c.snaps.saving, c.snaps.wanted = true, false
	snap := c.snapshotOf(0)
	c.env.saveState(snap, indexSnap)
}

// stateSaved completes saveState.
func (c *core) stateSaved(err error) {
	c.snaps.saving = false
	if errors.Is(err, disk.ErrUnknown) {
		panic(fmt.Sprintf("the state cannot be synced to disk; this controller must not go on: %v", err))
	}
	if err != nil {
		c.snaps.wanted, c.snaps.saveWhen = true, c.now+saveRetry
		c.log.Error("state could not be written to disk; the log grows until it can", zap.Error(err))
	}
}
