package ordered

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"go.etcd.io/raft/v3"
	pb "go.etcd.io/raft/v3/raftpb"
	"go.uber.org/zap"
	"google.golang.org/protobuf/proto"

	"github.com/attunekv/attune/cluster"
)

const (
	// maxVoters is how many members vote; more than that are replicas that do not.
	maxVoters = 7
	// confChangeTimeout is the timeout of a proposed membership change.
	confChangeTimeout = 2 * time.Second
	// fullValidFor is how long a learner's frameFull is valid.
	fullValidFor = 2 * time.Second
	// idleTicks is after how many ticks without a response a member counts as down.
	idleTicks = 30
	// maxPromotionLag is how many entries a learner may be behind when it becomes a voter.
	maxPromotionLag = 1000
)

// membership tracks membership changes. The leader makes one at a time.
type membership struct {
	removed bool // this member no longer serves
	// removedAt is when removed was set.
	removedAt time.Duration
	joins     map[uint64]string        // controllers that request to become learners, and their names
	full      map[uint64]time.Duration // learners with all data, and when they reported it
	leaves    map[uint64]bool          // members that request to be removed
	until     time.Duration            // deadline of the change in progress
	elected   time.Duration            // when this member last became the leader while it was leaving; 0: never
	leaving   bool                     // this member wants to be removed, or to step down
	forget    bool                     // and never comes back under this id
	// holders are the members that the group should have, of a shard of several; else nil.
	holders map[uint64]bool
}

func (m *membership) init() {
	m.joins = make(map[uint64]string)
	m.full = make(map[uint64]time.Duration)
	m.leaves = make(map[uint64]bool)
}

// lost drops the requests to this leader. They are sent to the next one, too, and must be gone if
// this member leads again.
func (m *membership) lost() {
	clear(m.joins)
	clear(m.leaves)
}

func (c *core) voter(id uint64) bool { return slices.Contains(c.conf.GetVoters(), id) }

func (c *core) member(id uint64) bool {
	return c.voter(id) || slices.Contains(c.conf.GetLearners(), id) ||
		slices.Contains(c.conf.GetVotersOutgoing(), id) || slices.Contains(c.conf.GetLearnersNext(), id)
}

// formable reports whether the leader should now log that bootstrap is complete.
func (c *core) formable() bool {
	voters := len(c.conf.GetVoters())
	return !c.st.formed && !c.lead.formed && voters >= min(c.expect, maxVoters) && voters+len(c.conf.GetLearners()) >= c.expect
}

// manage makes the leader's membership changes, ten times a second.
func (c *core) manage() {
	if len(c.conf.GetVotersOutgoing()) > 0 || c.now < c.memb.until {
		return // one change at a time
	}
	for _, id := range slices.Sorted(maps.Keys(c.memb.leaves)) {
		if !c.member(id) {
			delete(c.memb.leaves, id)
			c.send(id, cluster.Control, frameLeft, nil)
			continue
		}
		if id != c.id && (!c.voter(id) || len(c.conf.GetVoters()) > 1) {
			c.change(nil, &pb.ConfChangeSingle{Type: pb.ConfChangeRemoveNode.Enum(), NodeId: new(id)})
			return
		}
	}
	for _, id := range slices.Sorted(maps.Keys(c.memb.joins)) {
		name := c.memb.joins[id]
		if c.member(id) || !c.wanted(id) {
			delete(c.memb.joins, id)
			continue
		}
		c.change(appendMember(nil, id, name), &pb.ConfChangeSingle{Type: pb.ConfChangeAddLearnerNode.Enum(), NodeId: new(id)})
		return
	}
	c.promote()
	c.removeIdle()
}

// wanted reports whether the group should have a member.
func (c *core) wanted(id uint64) bool { return c.memb.holders == nil || c.memb.holders[id] }

// removeIdle removes a member that gave up the shard, but is down and cannot request removal, once
// the group is complete without it.
func (c *core) removeIdle() {
	if c.now < c.memb.until {
		return
	}
	for id := range c.memb.holders {
		if !c.voter(id) && len(c.conf.GetVoters()) < maxVoters {
			return
		}
	}
	for _, id := range c.idle() {
		c.change(nil, &pb.ConfChangeSingle{Type: pb.ConfChangeRemoveNode.Enum(), NodeId: new(id)})
		return
	}
}

// idle are the members that the group should not have, and that do not answer.
func (c *core) idle() (ids []uint64) {
	for i := range c.paths {
		if p := &c.paths[i]; !c.wanted(p.id) && p.silent > idleTicks {
			ids = append(ids, p.id)
		}
	}
	slices.Sort(ids)
	return ids
}

// SetHolders sets the replicas that the shard should have, by id. No other replica is admitted;
// other members must leave, and are removed if they are down. With nil any replica is admitted, and
// none is removed.
func (e *Engine) SetHolders(ids []uint64) {
	var holders map[uint64]bool
	if ids != nil {
		holders = make(map[uint64]bool, len(ids))
	}
	for _, id := range ids {
		holders[id] = true
	}
	e.post(func() { e.core.memb.holders = holders })
}

// promote makes a voter of a learner that has all data. A previous member of that name, which lost
// its state, is removed in the same joint change: the new one never votes while the old one counts.
// So is an unresponsive member that the group should not have.
func (c *core) promote() {
	idle := c.idle()
	last, _ := c.store.LastIndex() // of a log in memory: no error
	c.raft.WithProgress(func(id uint64, typ raft.ProgressType, pr trackerProgress) {
		at, full := c.memb.full[id]
		if typ != raft.ProgressTypeLearner || !full || c.now-at > fullValidFor || pr.Match+maxPromotionLag < last || c.now < c.memb.until {
			return
		}
		changes := []*pb.ConfChangeSingle{{Type: pb.ConfChangeAddNode.Enum(), NodeId: new(id)}}
		voters := len(c.conf.GetVoters())
		for _, old := range slices.Sorted(maps.Keys(c.st.members)) {
			if old != id && (c.st.members[old] == c.st.members[id] || len(idle) > 0 && old == idle[0]) {
				changes = append(changes, &pb.ConfChangeSingle{Type: pb.ConfChangeRemoveNode.Enum(), NodeId: new(old)})
				if c.voter(old) {
					voters--
				}
			}
		}
		if voters < maxVoters {
			c.change(nil, changes...)
		}
	})
}

// change proposes a change of members. names are of those it adds.
func (c *core) change(names []byte, changes ...*pb.ConfChangeSingle) {
	c.memb.until = c.now + confChangeTimeout
	err := c.raft.ProposeConfChange(&pb.ConfChangeV2{Changes: changes, Context: names})
	if errors.Is(err, raft.ErrProposalDropped) {
		c.memb.until = c.now + 1 // during a leader transfer: retry on the next tick, as a member that stops waits briefly
	} else if err != nil {
		c.log.Warn("membership change rejected", zap.Error(err))
	}
}

// applyConfChange makes a committed change of members take effect.
func (c *core) applyConfChange(e *pb.Entry) {
	cc := new(pb.ConfChangeV2)
	if err := proto.Unmarshal(e.GetData(), cc); err != nil {
		panic(err) // only this software proposes them
	}
	for rest := cc.GetContext(); len(rest) > 0; {
		id, name, more, err := cutMember(rest)
		if err != nil {
			panic(err)
		}
		c.st.members[id] = name
		rest = more
	}
	for _, ch := range cc.GetChanges() {
		id := ch.GetNodeId()
		name := c.nameOf(id)
		if ch.GetType() == pb.ConfChangeRemoveNode {
			delete(c.st.members, id)
			delete(c.memb.full, id)
		}
		if id == c.id {
			// A member that was down may apply its removal, and then its readmission.
			c.memb.removed, c.memb.removedAt = ch.GetType() == pb.ConfChangeRemoveNode, c.now
		}
		c.log.Info("members changed", zap.Stringer("change", ch.GetType()), zap.String("member", name),
			zap.Uint64("id", id), zap.Uint64("index", e.GetIndex()))
	}
	c.conf = c.raft.ApplyConfChange(cc)
	c.store.SetConfState(c.conf)
	c.memb.until = 0
}

// retryMembership repeats this member's own requests, ten times a second.
func (c *core) retryMembership() {
	leader := c.soft.Lead
	switch {
	case c.memb.leaving && c.soft.RaftState == raft.StateLeader:
		c.handOver()
	case leader == raft.None || leader == c.id:
	case c.memb.leaving && c.memb.forget && !c.memb.removed:
		c.send(leader, cluster.Control, frameLeave, nil)
	case slices.Contains(c.conf.GetLearners(), c.id) && c.snaps.hydrated:
		c.send(leader, cluster.Control, frameFull, nil)
	}
}

// handOver transfers leadership to the voter with the longest log. If all stop together they would
// pass it in a circle. So one elected while leaving first waits for leave requests, and removes
// their senders.
func (c *core) handOver() {
	if best := c.best(); best != 0 && (c.memb.elected == 0 || c.now-c.memb.elected > 2*tickEvery) {
		c.raft.TransferLeader(best)
	}
}

// left reports whether a member that is leaving has nothing more to wait for.
func (c *core) left() bool {
	// A learner beside one voter waits: it may be about to become the second, without which there is no quorum.
	if c.voter(c.id) && len(c.conf.GetVoters()) == 1 || !c.member(c.id) {
		return true
	}
	return c.soft.RaftState != raft.StateLeader && (!c.memb.forget || c.memb.removed)
}

// mayForce returns why force is not allowed, or nil.
func (c *core) mayForce() error {
	if c.soft.Lead != raft.None {
		return fmt.Errorf("%s leads a quorum of this cluster, so nothing is lost: no new one is needed", c.nameOf(c.soft.Lead))
	}
	if !c.serving() {
		return errors.New("this controller does not have all of the data: force another one, or restart all without their data")
	}
	return nil
}

// force makes this member the only one, after an operator declared the quorum lost for good. Writes
// that are not in the log here are lost, even if peers acknowledged them. The removals are appended
// as committed entries, in one record: so after a crash the process has its data, with either all
// former members or only itself.
func (c *core) force() error {
	c.failAll(errUnknown)
	c.writes, c.lead.inflight = nil, nil
	c.lead.lost()
	c.reads = reads{counter: c.reads.counter}
	if err := c.applyUncommitted(); err != nil {
		return err
	}
	term := c.raft.BasicStatus().GetTerm() + 1
	alone := c.alone(term)
	hard := &pb.HardState{Term: new(term), Vote: new(uint64), Commit: new(c.st.applied + uint64(len(alone)))}
	if err := c.store.Save(hard, alone); err != nil {
		return err
	}
	c.memb = membership{leaving: c.memb.leaving, holders: c.memb.holders}
	c.memb.init()
	c.soft = raft.SoftState{}
	var err error
	if c.raft, err = c.newRaft(); err != nil {
		return err
	}
	c.drive() // applies the removals
	return c.raft.Campaign()
}

// alone returns entries, following the last applied, that remove all other members.
func (c *core) alone(term uint64) (entries []*pb.Entry) {
	add := func(names []byte, changes ...*pb.ConfChangeSingle) {
		data, err := proto.Marshal(&pb.ConfChangeV2{Changes: changes, Context: names})
		if err != nil {
			panic(err) // this process created it
		}
		entries = append(entries, &pb.Entry{
			Type: pb.EntryConfChangeV2.Enum(), Term: new(term), Index: new(c.st.applied + 1 + uint64(len(entries))), Data: data,
		})
	}
	if len(c.conf.GetVotersOutgoing()) > 0 {
		add(nil) // first complete the joint change
	}
	if !c.voter(c.id) {
		add(appendMember(nil, c.id, c.name), &pb.ConfChangeSingle{Type: pb.ConfChangeAddNode.Enum(), NodeId: new(c.id)})
	}
	others := maps.Clone(c.st.members)
	for _, ids := range [][]uint64{c.conf.GetVoters(), c.conf.GetVotersOutgoing(), c.conf.GetLearners(), c.conf.GetLearnersNext()} {
		for _, id := range ids {
			others[id] = ""
		}
	}
	delete(others, c.id)
	for _, id := range slices.Sorted(maps.Keys(others)) {
		add(nil, &pb.ConfChangeSingle{Type: pb.ConfChangeRemoveNode.Enum(), NodeId: new(id)})
	}
	return entries
}

// applyUncommitted applies the entries in the log here that are not known to be committed: the lost
// members may have committed them, and acknowledged them to clients.
func (c *core) applyUncommitted() error {
	last, err := c.store.LastIndex()
	if err != nil {
		return err
	}
	for c.st.applied < last {
		entries, err := c.store.Entries(c.st.applied+1, last+1, restChunk)
		if err != nil {
			return err
		}
		for _, e := range entries {
			c.apply(e)
		}
	}
	return nil
}

// restChunk is how many bytes of log applyUncommitted reads at a time.
const restChunk = 1 << 20
