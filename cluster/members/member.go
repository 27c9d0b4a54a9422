package members

import (
	"time"

	"github.com/attunekv/attune/internal/transport/protonum"
)

// Member describes a controller.
type Member struct {
	Name   string
	ID     uint64
	Peer   string // host:port of its peer port
	Gossip string // ip:port
	Listen string // address for clients
	// ListenAlso is a second address for clients. It uses TLS if Listen does not, and vice versa. It may be empty.
	ListenAlso string
	Admin      string // address of the admin API
	// AdminTLS reports whether Admin uses TLS.
	AdminTLS bool
	Cluster  uint64 // hash of the id of the cluster it belongs to, 0 for none
	Kind     string
	Expect   int
	Alive    bool      // according to gossip, and not in a foreign cluster
	Left     bool      // it left on purpose, and did not fail
	Stopped  bool      // it has Left with its data, and its announcement has arrived here
	ForGood  bool      // it has Left and does not return, and its announcement has arrived here
	Unheard  bool      // it has Left, but only a peer has reported that. So it may have left for good
	Died     time.Time // when its failure, or the leaving of its replica, was last reported here; zero if never
	Self     bool
	Ready    bool // it announces that it serves clients
	DiskFull bool // it leaves writes to its peers, as its disk is full, or slower than theirs
	DiskSlow bool // its disk is slow, whatever those of its peers are
	Servers  Servers
	Move     Move
	Release  string // version of its program; empty if it announces none
	Protocol protonum.Number

	listeners listeners
	undecided bool // see [Meta.Undecided]
}

// Listeners returns those of the member's listeners that fit into its announcement.
func (m *Member) Listeners() []Listener { return m.listeners.decode() }

// Undecided reports whether the member announces that it accepts peers of any kind.
func (m *Member) Undecided() bool { return m.undecided }

// Condition is the part of a [Member] that is needed to choose the peer for a forwarded command. It is cheaper to look
// up than a Member.
type Condition struct {
	Alive, Ready bool
	Zone         string // its failure domain; empty if it announces none
}

func (m *Meta) member(name string, at Reached, alive, self bool) Member {
	return Member{
		Name: name, ID: m.ID, Peer: m.Peer, Listen: at.listen, ListenAlso: at.also, Admin: at.admin, AdminTLS: m.AdminTLS, Cluster: m.Cluster,
		Kind: m.Kind, Expect: int(m.Expect), Alive: alive, Self: self, Ready: m.Ready && alive, Servers: m.Servers, Move: m.Move, Release: m.Release,
		Protocol: m.Protocol,
		DiskFull: m.DiskFull, DiskSlow: m.DiskSlow, listeners: m.listeners, undecided: m.Undecided,
	}
}

// OwnMember returns the Member of this controller, whose metadata is m. at is the result of [Meta.Reach].
func (m *Meta) OwnMember(name, gossip string, at Reached) Member {
	own := m.member(name, at, true, true)
	own.Gossip = gossip
	return own
}
