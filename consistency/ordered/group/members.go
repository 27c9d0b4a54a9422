package group

import (
	"maps"
	"slices"
	"time"

	pb "go.etcd.io/raft/v3/raftpb"

	"github.com/attunekv/attune/consistency/ordered/machine"
)

const (
	// MaxVoters limits the number of voters. Further members are replicas that do not vote.
	MaxVoters = 7
	// fullValidFor is how long a learner's wire.FrameFull is valid.
	fullValidFor = 2 * time.Second
)

// config lists the members of a group.
type config struct{ *pb.ConfState }

func (c config) voter(id uint64) bool { return slices.Contains(c.GetVoters(), id) }

func (c config) member(id uint64) bool {
	return c.voter(id) || slices.Contains(c.GetLearners(), id) ||
		slices.Contains(c.GetVotersOutgoing(), id) || slices.Contains(c.GetLearnersNext(), id)
}

// joint reports whether a change of several voters is incomplete.
func (c config) joint() bool { return len(c.GetVotersOutgoing()) > 0 }

// all returns the members, by id.
func (c config) all() []uint64 {
	ids := slices.Concat(c.GetVoters(), c.GetVotersOutgoing(), c.GetLearners(), c.GetLearnersNext())
	slices.Sort(ids)
	return slices.Compact(ids)
}

// reaches reports whether the group has at least n members, of which at least min(n, MaxVoters) are voters.
func (c config) reaches(n int) bool {
	voters := len(c.GetVoters())
	return voters >= min(n, MaxVoters) && voters+len(c.GetLearners()) >= n
}

// membership holds the requests for membership changes. The leader makes one change at a time.
type membership struct {
	joins  map[uint64]string        // controllers that request to become learners, and their names
	full   map[uint64]time.Duration // learners with all data, and when they reported it
	leaves map[uint64]bool          // members that request to be removed
	until  time.Duration            // deadline of the change in progress
	// holders are the members that the group should have if it is one of several shards. Otherwise holders is nil.
	holders []uint64
}

func newMembership(holders []uint64) membership {
	return membership{
		joins: make(map[uint64]string), full: make(map[uint64]time.Duration), leaves: make(map[uint64]bool), holders: holders,
	}
}

// dropRequests drops the requests that this member received as the leader. Their senders repeat them to the next
// leader, and they must not be left over if this member leads again.
func (m *membership) dropRequests() {
	clear(m.joins)
	clear(m.leaves)
}

// wanted reports whether the group should have a member.
func (m *membership) wanted(id uint64) bool {
	return m.holders == nil || slices.Contains(m.holders, id)
}

// view is a group as its leader sees it.
type view struct {
	config
	leader   uint64
	names    map[uint64]string
	down     []uint64 // members that do not respond, by id
	caughtUp []uint64 // learners that have nearly all of the log, by id
}

// next returns the change to make now, or nil, and the members whose requested removal is complete.
func (m *membership) next(now time.Duration, v view) (change *pb.ConfChangeV2, left []uint64) {
	for _, id := range slices.Sorted(maps.Keys(m.leaves)) {
		if !v.member(id) {
			delete(m.leaves, id)
			left = append(left, id)
		} else if id != v.leader && (!v.voter(id) || len(v.GetVoters()) > 1) {
			return removal(id), left
		}
	}
	for _, id := range slices.Sorted(maps.Keys(m.joins)) {
		if !v.member(id) && m.wanted(id) {
			return addition(pb.ConfChangeAddLearnerNode, id, m.joins[id]), left
		}
		delete(m.joins, id)
	}
	// A member that gave up the shard, but is down, cannot request its removal.
	var abandoned uint64
	if i := slices.IndexFunc(v.down, func(id uint64) bool { return !m.wanted(id) }); i >= 0 {
		abandoned = v.down[i]
	}
	for _, id := range v.caughtUp {
		if at, full := m.full[id]; full && now-at <= fullValidFor {
			if change := v.promotion(id, abandoned); change != nil {
				return change, left
			}
		}
	}
	complete := len(v.GetVoters()) >= MaxVoters || !slices.ContainsFunc(m.holders, func(id uint64) bool { return !v.voter(id) })
	if abandoned != 0 && complete {
		return removal(abandoned), left
	}
	return nil, left
}

// promotion returns the change that makes learner id a voter, or nil if there are enough voters. A previous member of
// the same name, which lost its state, is removed in the same joint change, so the new member never votes while the
// old one counts. The member abandoned, if not 0, is removed in that change too.
func (v view) promotion(id, abandoned uint64) *pb.ConfChangeV2 {
	change := &pb.ConfChangeV2{Changes: []*pb.ConfChangeSingle{{Type: pb.ConfChangeAddNode.Enum(), NodeId: new(id)}}}
	voters := len(v.GetVoters())
	for _, old := range slices.Sorted(maps.Keys(v.names)) {
		if old != id && (v.names[old] == v.names[id] || old == abandoned) {
			change.Changes = append(change.Changes, removal(old).Changes...)
			if v.voter(old) {
				voters--
			}
		}
	}
	if voters >= MaxVoters {
		return nil
	}
	return change
}

func addition(as pb.ConfChangeType, id uint64, name string) *pb.ConfChangeV2 {
	return &pb.ConfChangeV2{Changes: []*pb.ConfChangeSingle{{Type: as.Enum(), NodeId: new(id)}}, Context: machine.AppendMember(nil, id, name)}
}

func removal(id uint64) *pb.ConfChangeV2 {
	return &pb.ConfChangeV2{Changes: []*pb.ConfChangeSingle{{Type: pb.ConfChangeRemoveNode.Enum(), NodeId: new(id)}}}
}
