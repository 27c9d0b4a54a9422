package group

import (
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"time"

	"go.etcd.io/raft/v3"
	pb "go.etcd.io/raft/v3/raftpb"
	"go.uber.org/zap"
	"google.golang.org/protobuf/proto"

	"github.com/attunekv/attune/cluster"
	"github.com/attunekv/attune/consistency/disk"
	"github.com/attunekv/attune/internal/transport/wire"
	"github.com/attunekv/attune/replica/transfer"
)

// A member whose next entries were compacted gets a state transfer. Raft's snapshot is only a few bytes:
// the number of an IndexSnapshot, and the machine.State. The index is fetched separately, then the values.

// saveRetry is the delay after a failed state write.
const saveRetry = 10 * time.Second

// snapshots tracks the states that this member receives, and those that it writes to disk.
type snapshots struct {
	fetching  bool               // the index of a snapshot is being fetched
	prepared  *transfer.Prepared // the fetched index, while its snapshot passes through Raft
	announced uint64             // the log index of the snapshot that is being fetched or is prepared
	installed uint64             // the log index of the newest installed snapshot
	complete  bool               // this member has all values that its peers have

	swapping chan struct{} // nil unless an index is being installed; closed when the replica has it
	// acks wait for the end of that. Until the leader has them, it keeps the log after the snapshot.
	acks []*pb.Message

	saving   bool // a state is being written to disk
	saveWhen time.Duration
	wanted   bool // a state must be written even though the log is short
}

// IndexFetch names the index of a snapshot to fetch. Member From sends the index when its WriteIndex is called with
// Request.
type IndexFetch struct {
	From    uint64
	Request []byte
	m       *pb.Message
}

// Save is a state to write to disk, with the values. The Core's owner must close Index.
type Save struct {
	Meta  *pb.SnapshotMetadata
	State []byte // for [machine.Machine.Restore]
	Index *transfer.IndexSnapshot
}

// snapshot returns the snapshot that Raft sends to a follower. While one snapshot is offered, a second follower must
// wait.
func (c *Core) snapshot() (*pb.Snapshot, error) {
	if _, open := c.offer.pinned(); open || c.snaps.saving {
		return nil, raft.ErrSnapshotTemporarilyUnavailable
	}
	index, err := c.cfg.Machine.Replica.Transfer.IndexSnapshot()
	if err != nil {
		return nil, raft.ErrSnapshotTemporarilyUnavailable
	}
	number := c.offer.open(index, c.st.Applied, c.now)
	return &pb.Snapshot{Data: c.st.Encode(binary.LittleEndian.AppendUint64(nil, number)), Metadata: c.position()}, nil
}

func (c *Core) position() *pb.SnapshotMetadata {
	return &pb.SnapshotMetadata{ConfState: proto.Clone(c.conf.ConfState).(*pb.ConfState), Index: new(c.st.Applied), Term: new(c.st.Term)}
}

// WriteIndex responds to a peer's [IndexFetch].
func (c *Core) WriteIndex(request []byte, w io.Writer) error {
	if len(request) != 8 {
		return errors.New("malformed request for a snapshot")
	}
	return c.offer.writeTo(binary.LittleEndian.Uint64(request), w)
}

// snapshotAnnounced fetches a snapshot's index before passing the message to Raft, which assumes
// that the data is here.
func (c *Core) snapshotAnnounced(m *pb.Message) {
	switch index, data := m.GetSnapshot().GetMetadata().GetIndex(), m.GetSnapshot().GetData(); {
	case c.snaps.fetching: // the leader will announce the snapshot again
	case index > c.st.Applied && len(data) >= 8:
		c.cfg.Log.Info("fetching a snapshot", zap.String("from", c.nameOf(m.GetFrom())), zap.Uint64("index", index), zap.Uint64("applied", c.st.Applied))
		c.snaps.fetching, c.snaps.announced = true, index
		c.work.Index = &IndexFetch{m.GetFrom(), data[:8], m}
	default:
		_ = c.raft.Step(m) // stale: Raft responds with our index
	}
}

// IndexFetched passes the result of f to the Core.
func (c *Core) IndexFetched(f *IndexFetch, index *transfer.Prepared, err error) {
	c.snaps.fetching = false
	if err != nil {
		c.cfg.Log.Warn("a snapshot could not be fetched; it will be tried again", zap.String("from", c.nameOf(f.From)), zap.Error(err))
		c.router.Send(f.From, cluster.Control, wire.FrameSnapFailed, nil)
		return
	}
	c.snaps.prepared = index
	_ = c.raft.Step(f.m)
}

// dropPrepared discards a fetched index that Raft has not accepted in this turn, because the log has caught up first.
func (c *Core) dropPrepared() {
	if c.snaps.prepared != nil {
		c.snaps.prepared.Close()
		c.snaps.prepared = nil
	}
}

// install replaces all state with a snapshot. The values follow later: until they have arrived, this member may vote,
// but does not serve.
func (c *Core) install(snap *pb.Snapshot) {
	meta := snap.GetMetadata()
	if c.snaps.prepared == nil || c.snaps.announced != meta.GetIndex() {
		panic("group: a snapshot that was not fetched")
	}
	c.cfg.Machine.Replica.Index.AnnounceInstall() // early, so that the reads in progress end before the swap
	c.writeLog(func() error { return c.cfg.Store.Install(meta.GetIndex(), meta.GetTerm(), meta.GetConfState()) })
	if err := c.cfg.Machine.Restore(meta.GetIndex(), meta.GetTerm(), snap.GetData()[8:]); err != nil {
		panic(fmt.Sprintf("snapshot at %d: %v", meta.GetIndex(), err))
	}
	c.serves.Store(false)
	c.beginSwap()
	c.conf = config{meta.GetConfState()}
	c.self.removed = c.self.removed && !c.conf.member(c.cfg.ID) // it may have been admitted again
	if c.clock.heardIn != c.term {                              // after an idle time, the snapshot may be much older than a heartbeat
		c.clock.set(c.st.Time, c.mono())
	}
	c.clock.term, c.downtime.uncounted = 0, false
	c.failProposals(ErrUnknown) // the snapshot may include the proposals
	// The state is written to disk at once, although the values have not arrived: until a state follows the snapshot
	// on disk, a restart would make this a new member. The state is written again when the values have arrived.
	c.snaps.prepared, c.snaps.installed, c.snaps.complete, c.snaps.wanted = nil, c.st.Applied, false, true
	c.publish()
}

// installing reports whether a fetched index is on its way into the replica.
func (t *snapshots) installing() bool { return t.prepared != nil || t.swapping != nil }

// beginSwap has the prepared index installed outside the turns, which go on answering heartbeats and votes.
func (c *Core) beginSwap() {
	rep, ended := c.cfg.Machine.Replica, make(chan struct{})
	finish := rep.Transfer.BeginSwap(c.snaps.prepared)
	c.snaps.swapping = ended
	c.cfg.Swap(func() {
		finish()
		rep.Index.EndInstall()
		close(ended)
	})
}

// Swapped completes the install for which [Config.Swap] was called, and waits for it if necessary. Without such an
// install it does nothing.
func (c *Core) Swapped() {
	if c.snaps.swapping == nil {
		return
	}
	<-c.snaps.swapping
	acks := c.snaps.acks
	c.snaps.swapping, c.snaps.acks = nil, nil
	for _, m := range acks {
		c.sendRaft(m)
	}
	c.cfg.Log.Info("installed a snapshot", zap.Uint64("index", c.snaps.installed), zap.Int("items", c.cfg.Machine.Replica.Len()))
	c.work.Values = c.snaps.installed
}

// ValuesReceived reports that the values of the snapshot with that index have arrived. The values of a superseded
// snapshot do not complete the replica.
func (c *Core) ValuesReceived(index uint64) {
	if index != c.snaps.installed {
		return
	}
	c.snaps.complete, c.snaps.wanted = true, true
	c.serves.Store(c.serving())
	c.cfg.Log.Info("all values received", zap.Uint64("applied", c.st.Applied), zap.Int("items", c.cfg.Machine.Replica.Len()))
}

// tendSnapshots writes the state to disk when the log there is long, and times out announced snapshots.
func (c *Core) tendSnapshots() {
	if _, offered := c.offer.pinned(); offered {
		c.offer.tick(c.now)
		return
	}
	if c.isLeader() {
		for _, id := range c.offer.unanswered(c.now) {
			c.raft.ReportSnapshot(id, raft.SnapshotFailure) // else Raft would wait for ever
		}
	}
	// A state on disk counts as complete after a restart. So a new member of one of several shards must not write a
	// state without its values: their source leaves as soon as the new member serves.
	due := (c.snaps.wanted || c.cfg.Store.Outgrown()) && !c.filling()
	if !c.cfg.Durable || !due || c.snaps.saving || c.snaps.installing() || c.now < c.snaps.saveWhen {
		return
	}
	if index, err := c.cfg.Machine.Replica.Transfer.IndexSnapshot(); err == nil { // an error means that another snapshot is open
		c.snaps.saving, c.snaps.wanted = true, false
		c.work.Save = &Save{c.position(), c.st.Encode(nil), index}
	}
}

// filling reports whether this is a learner of one of several shards that does not have all values yet.
func (c *Core) filling() bool {
	return c.members.holders != nil && !c.snaps.complete && !c.conf.voter(c.cfg.ID)
}

// Copying reports whether this is a learner of one of several shards that has installed a snapshot, and still waits for
// its values. No quorum depends on its log.
func (c *Core) Copying() bool { return c.snaps.installed != 0 && c.filling() }

// savingInstall reports whether the state that follows an installed snapshot is due on disk, and not there yet. Without that
// state, the files of this member are of no use after a restart.
func (c *Core) savingInstall() bool {
	return c.cfg.Durable && !c.filling() && c.cfg.Store.Saved() < c.snaps.installed
}

// Saved passes the result of a [Save] to the Core.
func (c *Core) Saved(err error) {
	c.snaps.saving = false
	if errors.Is(err, disk.ErrUnknown) {
		panic(fmt.Sprintf("the state cannot be synced to disk; this controller must not go on: %v", err))
	}
	if err != nil {
		c.snaps.wanted, c.snaps.saveWhen = true, c.now+saveRetry
		c.cfg.Log.Error("state could not be written to disk; the log grows until it can", zap.Error(err))
	}
}
