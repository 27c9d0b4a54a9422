package group

import (
	"fmt"
	"testing"
	"time"

	pb "go.etcd.io/raft/v3/raftpb"
)

// There are at most seven voters; further members are learners. A member that replaces a voter of
// the same name does not count as an additional one.
func TestSevenVoteAtMost(t *testing.T) {
	const learner = 100
	v := view{config: config{&pb.ConfState{Learners: []uint64{learner}}}, leader: 1, names: map[uint64]string{learner: "new"}, caughtUp: []uint64{learner}}
	for id := range uint64(MaxVoters) {
		v.Voters, v.names[id+1] = append(v.Voters, id+1), fmt.Sprint("n", id+1)
	}
	m := newMembership(nil)
	m.full[learner] = time.Second
	if change, _ := m.next(time.Second, v); change != nil {
		t.Errorf("another one becomes a voter besides %d: %v", MaxVoters, change)
	}
	v.names[learner] = "n2"
	if change, _ := m.next(time.Second, v); len(change.GetChanges()) != 2 || change.Changes[0].GetNodeId() != learner || change.Changes[1].GetNodeId() != 2 {
		t.Errorf("a restarted voter does not replace its previous instance: %v", change)
	}
}
