package status

import (
	"slices"
	"strings"
	"time"

	"github.com/attunekv/attune/internal/transport/protonum"
)

// Member is a controller as one of its cluster knows it.
type Member struct {
	Name    string      `json:"name"`
	State   MemberState `json:"state"`
	Missed  bool        `json:"missed,omitempty"`  // it has Left, but not for good, and fewer than expect run without it
	Since   int64       `json:"since,omitempty"`   // when that state was first seen, in unix milliseconds; 0 if it is not known
	Version string      `json:"version,omitempty"` // of its program, if it announces one
	Admin   string      `json:"admin"`
	Listen  string      `json:"listen"`
	// Protocol says what its program can do. It is 0 if that is not known.
	Protocol protonum.Number `json:"protocol,omitempty"`
	// RoundTrip is the time of a ping from this controller, in nanoseconds in JSON. It is 0 if it is not known.
	RoundTrip time.Duration `json:"round_trip,omitempty"`
	// ListenAlso is a second address for clients: with TLS if Listen has none, or without.
	ListenAlso string `json:"listen_also,omitempty"`
	// Role and Lag concern the group of [Summary.Raft]. Only its leader knows how many log entries a member lacks.
	// Without such a group they repeat Copy and Lacks.
	Role Role  `json:"role"`
	Lag  Count `json:"lag"`
	// Surplus is set if it does not respond and is still in that group, although as many controllers as expected run without it.
	// Only a controller that may have come in its place sets it, and only for [WithSurplus].
	Surplus bool `json:"surplus,omitempty"`
	// Stalled is set if it has failed, and its last announcement was that its disk is slow or stalled.
	Stalled bool `json:"stalled,omitempty"`
	Comparison
}

// Comparison compares the replicas of a member that gossip with the local ones, by the member's last digests.
type Comparison struct {
	Copy  Role  `json:"copy,omitempty"`
	Lacks Count `json:"lacks"`  // changes that this controller has, and the member lacks
	Ahead Count `json:"behind"` // changes that the member has, and this controller lacks
	Clock Span  `json:"offset"` // how far the clock of the member is ahead
}

// MemberState is the state of a member by membership gossip.
type MemberState string

// The states of a member.
const (
	Ready  MemberState = "ready"
	Alive  MemberState = "alive"  // it runs, and is not ready
	Failed MemberState = "failed" // it is dead or cut off; that cannot be told apart
	Left   MemberState = "left"   // it has stopped in order, and no quorum counts it
)

// Role is the place of a member in a group of replicas. It is empty before there is an engine.
type Role string

// The roles in a Raft group, and among replicas that gossip.
const (
	Outside Role = "outside"

	Leader  Role = "leader"
	Voter   Role = "voter"
	Learner Role = "learner"

	Self    Role = "self"
	Equal   Role = "equal"
	Differs Role = "differs" // also briefly while there are writes
	Unknown Role = "unknown" // it has failed, or has sent no digest yet
)

// Votes reports whether m counts for the quorum.
func (m *Member) Votes() bool { return m.Role == Voter || m.Role == Leader }

// Runs reports whether m is alive, ready or not.
func (m *Member) Runs() bool { return m.State == Ready || m.State == Alive }

// Counts reports whether the cluster is incomplete without m.
func (m *Member) Counts() bool { return m.State != Left || m.Missed }

// Missed returns the names of the members that are [Member.Missed].
func (s *Summary) Missed() (names []string) {
	for _, m := range s.Members {
		if m.Missed {
			names = append(names, m.Name)
		}
	}
	return names
}

// InState returns the names of the members in a state.
func (s *Summary) InState(state MemberState) (names []string) {
	for _, m := range s.Members {
		if m.State == state {
			names = append(names, m.Name)
		}
	}
	return names
}

// Member returns the member with a name, or nil.
func (s *Summary) Member(name string) *Member {
	if i := slices.IndexFunc(s.Members, func(m Member) bool { return m.Name == name }); i >= 0 {
		return &s.Members[i]
	}
	return nil
}

// Leader returns the name of the leader, or "" if it is unknown or the level has none.
func (s *Summary) Leader() string {
	if s.Raft == nil {
		return ""
	}
	return s.Raft.Leader
}

// Forgotten is the result of removing a member that does not run.
type Forgotten struct {
	At     []string `json:"at"`     // the controllers that have forgotten it
	Missed []string `json:"missed"` // those that may still count it
}

// Departure is how a controller has stopped after `attune leave`.
type Departure struct {
	Failure string `json:"failure"` // why items may be lost; empty if the handover was complete
}

// KeyspaceAround returns the prefix and the level of the narrowest keyspace that covers all keys with a prefix.
func (s *Summary) KeyspaceAround(keyPrefix string) (prefix, level string) {
	level = s.Level
	for _, k := range s.Keyspaces {
		if strings.HasPrefix(keyPrefix, k.Prefix) && len(k.Prefix) > len(prefix) {
			prefix, level = k.Prefix, k.Level
		}
	}
	return prefix, level
}
