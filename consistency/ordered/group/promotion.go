package group

import (
	"math"
	"slices"

	pb "go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/proto"
)

// A change of members takes effect when it is known to be committed. If the leader of two voters is lost while it
// promotes a third, the remaining two are a quorum of the new group, but may not know that. This file lets them find out.

// pendingChange returns the first change of members in the log that is not known to be committed, or nil.
func (c *Core) pendingChange() *pb.Entry {
	if c.commit >= c.lastIndex() {
		return nil
	}
	entries, err := c.cfg.Store.Entries(c.commit+1, c.lastIndex()+1, math.MaxUint64)
	if i := slices.IndexFunc(entries, isConfChange); err == nil && i >= 0 {
		return entries[i]
	}
	return nil
}

// removalPending reports whether the pending change removes this member.
func (c *Core) removalPending() bool {
	change := new(pb.ConfChangeV2)
	if err := proto.Unmarshal(c.pendingChange().GetData(), change); err != nil {
		panic(err) // only this software proposes them
	}
	return slices.ContainsFunc(change.GetChanges(), func(ch *pb.ConfChangeSingle) bool {
		return ch.GetType() == pb.ConfChangeRemoveNode && ch.GetNodeId() == c.cfg.ID
	})
}

// changeOfPair returns the change of [Status.ChangingPair], or nil.
func (c *Core) changeOfPair() *pb.Entry {
	if !c.oneOfTwo() || c.paired() || c.raft.BasicStatus().GetVote() == c.cfg.ID {
		return nil
	}
	if change := c.pendingChange(); change != nil && change.GetTerm() == c.term {
		return change
	}
	return nil
}

// CommitChange commits the pending change of [Status.ChangingPair]. No leader can replace that entry: it would need the
// vote of this member, and so a log that has it. The caller must keep the other voter from continuing alone. After an
// error the Core must not be used.
func (c *Core) CommitChange() error {
	c.advanceAll()
	if change := c.changeOfPair(); change != nil && c.MayForce() == nil {
		return c.commitUpTo(change.GetIndex())
	}
	return nil
}

// notePromotion lets a learner conclude from a request for its vote that its promotion is committed. Otherwise a learner
// with a longer log than the candidate's would neither vote nor campaign.
func (c *Core) notePromotion(request *pb.Message) {
	if c.conf.voter(c.cfg.ID) {
		return
	}
	c.advanceAll()
	term, err := c.cfg.Store.Term(request.GetIndex())
	hasItsLog := err == nil && term == request.GetLogTerm()
	if !hasItsLog || !slices.Contains(c.conf.GetLearners(), c.cfg.ID) {
		return
	}
	if change := c.pendingChange(); change != nil && change.GetIndex() <= request.GetIndex() {
		mustLog(c.commitUpTo(change.GetIndex()))
	}
}

// commitUpTo restarts Raft with a higher commit index, as the library takes one only from a leader.
func (c *Core) commitUpTo(index uint64) error {
	st, soft := c.raft.BasicStatus(), c.soft
	if err := c.cfg.Store.Save(&pb.HardState{Term: new(st.GetTerm()), Vote: new(st.GetVote()), Commit: new(index)}, nil); err != nil {
		return err
	}
	if err := c.newRaft(); err != nil {
		return err
	}
	c.soft = soft
	c.setSoftState(c.raft.BasicStatus().SoftState)
	c.advanceAll()
	return nil
}
