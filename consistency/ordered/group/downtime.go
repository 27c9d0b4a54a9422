package group

import (
	"encoding/binary"
	"time"

	pb "go.etcd.io/raft/v3/raftpb"
	"go.uber.org/zap"
)

// A member that has restarted continues the log clock from its newest entry, so that clock lacks the time for which the
// member was down. Usually the leader's next entry corrects it. If the member becomes the leader itself, it must count
// the downtime, or items would outlive their TTL.
//
// Each vote carries the voter's reading of the log clock. A voter that has restarted, too, derives its reading from its
// wall clock, and from the offset that it stored while it ran. The winner sets its clock to the earliest reading of its
// quorum. So a wall clock that is ahead after a boot expires nothing, unless those of a whole quorum are.
// One that is behind is not ignored, as a single other reading might then decide: items rather expire late than early.

const (
	// setBackBy is how many milliseconds a reading may precede the member's own log before the member warns. It exceeds
	// the error of a stored offset.
	setBackBy = 1000
	// readingLen is the length of a reading in the context of a vote.
	readingLen = 8
)

// downtime is what a member needs to count the time for which its group was down.
type downtime struct {
	// uncounted means that this member has restarted with a stored offset, and that no leader has set its clock since.
	uncounted bool

	// earliest is the earliest reading that came with a vote in the term votesOf, as the time at monotonic time 0.
	earliest int64
	votesOf  uint64
}

// WallOffset returns how many milliseconds the wall clock is ahead of the log clock, for [Config.WallOffset]. now is the
// present time of the Core's clock. known is false until the log clock of this member has been set.
func (c *Core) WallOffset(now time.Duration) (offset int64, known bool) {
	known = c.st.Time != 0 && !c.downtime.uncounted
	return c.cfg.Rules.Wall() - c.clock.now(now.Milliseconds()), known
}

// KnowsExpiry reports whether the time of this replica includes the downtime of the group, or no item depends on that.
// The first entry of a term has no time, so a read index alone does not show it.
func (c *Core) KnowsExpiry() bool {
	return c.clock.term == c.term || !c.cfg.Machine.DependsOnTime()
}

// reading returns this member's estimate of the log clock, including its own downtime. It never precedes the log.
func (c *Core) reading() int64 {
	atLeast := c.leaderTime()
	if !c.downtime.uncounted {
		return atLeast
	}
	byWall := c.cfg.Rules.Wall() - *c.cfg.WallOffset
	if byWall < atLeast-setBackBy {
		c.cfg.Log.Warn("the wall clock was set back while this controller was down, so items may expire later by the length of the downtime")
	}
	return max(byWall, atLeast)
}

func isGrantedVote(m *pb.Message) bool { return m.GetType() == pb.MsgVoteResp && !m.GetReject() }

// attachReading adds this member's reading to m if m grants a vote. Raft ignores the context of a vote.
func (c *Core) attachReading(m *pb.Message) {
	if isGrantedVote(m) {
		m.Context = binary.LittleEndian.AppendUint64(nil, uint64(c.reading()))
	}
}

// noteReading records the reading of a peer if m is its vote for this member.
func (c *Core) noteReading(m *pb.Message) {
	if !isGrantedVote(m) || m.GetTerm() != c.term {
		return
	}
	reading := c.leaderTime() // a vote without a reading confirms no downtime
	if len(m.Context) == readingLen {
		reading = int64(binary.LittleEndian.Uint64(m.Context))
	}
	c.addReading(reading)
}

// addReading counts a reading for the election of the present term.
func (c *Core) addReading(reading int64) {
	d, origin := &c.downtime, reading-c.mono()
	isEarliest := d.votesOf != c.term || origin < d.earliest
	if isEarliest {
		d.earliest, d.votesOf = origin, c.term
	}
}

// countDowntime adjusts the clock of a member that has just been elected to the earliest reading of its quorum.
func (c *Core) countDowntime() {
	d := &c.downtime
	c.addReading(c.reading())
	d.uncounted = false
	agreed := d.earliest + c.mono()
	if lost := agreed - c.leaderTime(); lost > 0 {
		c.clock.set(agreed, c.mono())
		c.cfg.Log.Info("advanced the clock of the log by the downtime", zap.Duration("by", time.Duration(lost)*time.Millisecond))
	}
	// If a quorum was suspended and this member was not, it is ahead of the times with which the newest items were stored.
	c.clock.settle(agreed, c.mono())
}
