package group

import (
	"errors"
	"fmt"
	"maps"
	"math"
	"slices"

	"go.etcd.io/raft/v3"
	pb "go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/proto"
)

// MayForce returns why Force is not allowed, or nil.
func (c *Core) MayForce() error {
	if c.soft.Lead != raft.None {
		return fmt.Errorf("%s leads a quorum of this cluster, so nothing is lost: no new one is needed", c.nameOf(c.soft.Lead))
	}
	if !c.snaps.complete || c.self.removed {
		return errors.New("this controller does not have all of the data: force another one, or restart all without their data")
	}
	if c.PromisedUntil() > c.now {
		return errors.New("another controller may still have a read lease: try again in a second")
	}
	return nil
}

// oneOfTwo reports whether this member is one of two voters, by the changes that it has applied.
func (c *Core) oneOfTwo() bool {
	return len(c.conf.GetVoters()) == 2 && c.conf.voter(c.cfg.ID) && !c.conf.joint()
}

// paired reports whether this member is certainly one of exactly two voters, whatever the other voter has committed.
// Any change of the voters would have needed this member, and the local log has no unapplied change.
func (c *Core) paired() bool {
	if !c.oneOfTwo() {
		return false
	}
	if len(c.conf.GetLearners()) == 0 || c.lastIndex() == c.st.Applied {
		return true // a third member must first become a learner, which the next entry here would have shown
	}
	if c.self.led == c.term {
		return true // only this member could have committed a change
	}
	unapplied, err := c.cfg.Store.Entries(c.st.Applied+1, c.lastIndex()+1, math.MaxUint64)
	return err == nil && !slices.ContainsFunc(unapplied, isConfChange)
}

// StrandedBy returns the id of the other voter if a bootstrap has stalled at two voters and this member has no
// leader. Otherwise it returns 0. Neither voter can commit without the other, and no client has been served. So if
// the other voter has lost its state, this member may call Force.
func (c *Core) StrandedBy() uint64 {
	if c.st.Formed || c.MayForce() != nil || !c.paired() {
		return 0
	}
	voters := c.conf.GetVoters()
	if voters[0] == c.cfg.ID {
		return voters[1]
	}
	return voters[0]
}

// Force makes this member the only member, after an operator has declared the quorum permanently lost. Writes that
// are not in the local log are lost, even if peers acknowledged them. The removals are appended as committed entries,
// in one record. So after a crash the process has its data, with either all former members or only itself. After an
// error the Core must not be used.
func (c *Core) Force() error {
	c.failAll(ErrUnknown)
	c.decider.Reset()
	if err := c.applyUncommitted(); err != nil {
		return err
	}
	term := c.raft.BasicStatus().GetTerm() + 1
	alone := c.removalEntries(term)
	hard := &pb.HardState{Term: new(term), Vote: new(uint64), Commit: new(c.st.Applied + uint64(len(alone)))}
	if err := c.cfg.Store.Save(hard, alone); err != nil {
		return err
	}
	c.members, c.self = newMembership(c.members.holders), departure{leaving: c.self.leaving}
	if err := c.newRaft(); err != nil {
		return err
	}
	c.drive() // applies the removals
	return c.raft.Campaign()
}

// removalEntries returns the entries that remove all other members. They follow the last applied entry.
func (c *Core) removalEntries(term uint64) (entries []*pb.Entry) {
	add := func(change *pb.ConfChangeV2) {
		data, err := proto.Marshal(change)
		if err != nil {
			panic(err) // this process created it
		}
		entries = append(entries, &pb.Entry{
			Type: pb.EntryConfChangeV2.Enum(), Term: new(term), Index: new(c.st.Applied + 1 + uint64(len(entries))), Data: data,
		})
	}
	if c.conf.joint() {
		add(&pb.ConfChangeV2{}) // first complete the joint change
	}
	if !c.conf.voter(c.cfg.ID) {
		add(addition(pb.ConfChangeAddNode, c.cfg.ID, c.cfg.Name))
	}
	others := slices.AppendSeq(c.conf.all(), maps.Keys(c.st.Members))
	slices.Sort(others)
	for _, id := range slices.Compact(others) {
		if id != c.cfg.ID {
			add(removal(id))
		}
	}
	return entries
}

// uncommittedChunk is how many bytes of log applyUncommitted reads at a time.
const uncommittedChunk = 1 << 20

// applyUncommitted applies the entries in the log here that are not known to be committed: the lost
// members may have committed them, and acknowledged them to clients.
func (c *Core) applyUncommitted() error {
	for last := c.lastIndex(); c.st.Applied < last; {
		entries, err := c.cfg.Store.Entries(c.st.Applied+1, last+1, uncommittedChunk)
		if err != nil {
			return err
		}
		for _, e := range entries {
			c.apply(e)
		}
	}
	return nil
}
