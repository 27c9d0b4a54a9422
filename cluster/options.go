package cluster

import (
	"errors"
	"fmt"
	"math"
	"strings"

	"go.uber.org/zap"

	"github.com/attunekv/attune/cluster/members"
	"github.com/attunekv/attune/internal/resource/budget"
	"github.com/attunekv/attune/internal/transport/network"
)

// Options configure a controller and name its seeds.
type Options struct {
	Name string // stable label, at most 64 bytes; unique among running controllers
	ID   uint64 // identifies the controller's state; not 0, random, never reused for another state
	Kind string // the kind of engine, at most 32 bytes; controllers of another kind are rejected
	// DefaultKind is set if nothing has decided Kind. Until this controller belongs to a cluster, it then accepts peers of
	// any kind, and gives way to them: see [OtherKindError]. A cluster of only such controllers gets DefaultKind.
	DefaultKind string
	// Sharded announces a sharded cluster in place of Kind: see [Cluster.Sharded].
	Sharded bool
	// ShardsAreOfPeers means that Sharded comes from the cluster that this controller has found, and from no setting or stored
	// data. If that cluster ends before it has admitted this controller, [Cluster.AwaitBootstrap] returns [ErrEnded].
	ShardsAreOfPeers bool
	// Expect is the number of controllers required to bootstrap a cluster, at least 1.
	// It should be the number of all controllers: with half of that or less, two
	// clusters can be bootstrapped.
	Expect int

	Peer string // host:port to listen on for peers; an empty host means all addresses
	// PeerAdvertise is the host:port that peers dial; a name is resolved for each
	// connection. Default: Peer, or, if that means all addresses, the host of the
	// gossip address.
	PeerAdvertise string
	Gossip        string // host:port to listen on for gossip, TCP and UDP
	// GossipAdvertise is the host:port that peers gossip with. Default: Gossip, or, if
	// that means all addresses, the private address of this machine.
	GossipAdvertise string
	// Join lists seeds, as host:port of their gossip. Names are resolved at every
	// attempt, and all their addresses tried. This controller may be included.
	Join []string
	// AddedSeed is a further seed, or "". It does not outlast the process, so peers do not recognize this controller by it.
	AddedSeed string
	// UniqueNames means that two controllers with this Join never run under one name at a time: see [Cluster.HasRestarted].
	UniqueNames bool

	Listen, Admin string // addresses that peers display
	// ListenAlso is a second address for clients, for when one address uses TLS and the other does not.
	// Release 0.10.0 and its commands expect it beside Listeners.
	ListenAlso string
	// Listeners are announced as far as they fit. They may be empty.
	Listeners []members.Listener
	AdminTLS  bool   // Admin uses TLS
	Release   string // version of this program, which peers display

	// TLS protects the peer port; without Files it is plain text.
	TLS TLS
	// GossipKeys protect gossip: see [Cluster.SetGossipKeys].
	GossipKeys GossipKeys

	// Budget bounds the memory of the send queues and of the calls from peers; nil means a default budget.
	Budget *budget.Budget
	// MaxConns bounds the connections to the peer port; 0 means 4,096.
	MaxConns int

	Log *zap.Logger
	// Net opens the sockets; nil means the network of the operating system.
	Net network.Network
}

const (
	maxName = 64
	maxKind = 32
)

func (o *Options) check() error {
	switch {
	case o.Name == "" || len(o.Name) > maxName || strings.ContainsFunc(o.Name, func(r rune) bool { return r <= ' ' || r == '/' || r == 0x7f }):
		return fmt.Errorf("name %q: want at most %d bytes, without spaces and slashes", o.Name, maxName)
	case o.ID == 0:
		return errors.New("a controller needs an id other than 0")
	case o.Kind == "" || len(o.Kind) > maxKind:
		return fmt.Errorf("kind %q: 1 to %d bytes are possible", o.Kind, maxKind)
	case o.Expect < 1 || o.Expect > math.MaxUint16:
		return fmt.Errorf("expecting %d controllers: want at least 1", o.Expect)
	}
	return nil
}

// seeds returns AddedSeed, if there is one, and Join.
func (o *Options) seeds() []string {
	if o.AddedSeed == "" {
		return o.Join
	}
	return append([]string{o.AddedSeed}, o.Join...)
}
