package members

import (
	"cmp"
	"encoding/binary"
	"errors"
	"fmt"
	"math"
	"strings"

	"github.com/hashicorp/memberlist"

	"github.com/attunekv/attune/internal/transport/address"
	"github.com/attunekv/attune/internal/transport/protonum"
	"github.com/attunekv/attune/internal/transport/wire"
)

// metaVersion is the first byte of the metadata. Fields may be appended without a new version:
// a reader ignores what follows the fields that it knows.
const metaVersion = 1

// Bits of the flags.
const (
	metaReady    = 1 << iota
	metaTLS      // the peer port accepts TLS
	metaAdminTLS // the admin address uses TLS
	metaAlso     // there is a second address for clients
	metaDecided  // see [Meta.Undecided]
	metaExpired  // only releases that are too old for a peer set it
	metaAlways   // without it, these refuse this release as too old, and their logs lack the true reason
	metaDiskFull // see Member.DiskFull
)

// Meta is the metadata that a controller announces by gossip. Most fields become those of a [Member].
//
//	version u8 | flags u8 | id u64 | cluster u64 | expect u16 | kind | peer | listen | admin | also | servers u64 u64 | release | zone | slow u8 | goal u64 | join u64 | listeners | metaEnd u8 | move | protocol u8
//
// also is present if metaAlso is set. release and zone are empty if they do not fit. move is a u64 and a text, and is
// zero if it does not fit. Release 0.10.0 omits a move that is zero, and the protocol number.
type Meta struct {
	ID, Cluster               uint64
	Expect                    uint16
	Ready, AdminTLS           bool
	TLS                       bool // the peer port accepts TLS
	DiskFull                  bool
	Undecided                 bool // nothing has decided its Kind yet, so it accepts peers of any kind
	Kind, Peer, Listen, Admin string
	DiskSlow                  bool
	Also                      string // see [Member.ListenAlso]
	Servers                   Servers
	Release, Zone             string
	Goal                      uint64 // the hash of the cluster that it is to join; 0 for none
	Join                      uint64 // the hash of its seeds; 0 if it announces none
	Move                      Move
	Protocol                  protonum.Number
	Expired                   bool // its release is too old for a peer: it has metaExpired, or lacks metaEnd. Append ignores it

	listeners listeners
}

// Servers identifies the list of servers that a controller gives to its clients, by hash and
// version. Controllers with equal lists agree on the largest version.
type Servers struct{ Hash, Version uint64 }

// Move identifies the memcached servers to which a controller passes commands, at the beginning of a move with warm-from. It is
// zero if the controller passes none.
type Move struct {
	Layout    uint64 // a checksum of the servers and their hash
	Namespace string // the prefix of the keys that are passed
}

const (
	// metaEnd follows the last field that every peer sends. Release 0.10.0 refuses a peer without it.
	metaEnd = 1
	// metaTail is the size of the fields from servers on, if all texts among them are empty.
	metaTail = 16 + 1 + 1 + 1 + 8 + 8 + 1 + 1 + 8 + 1 + 1
)

// Append encodes m. The result fits into an announcement if Check returns nil.
func (m *Meta) Append(b []byte) []byte {
	var flags byte = metaAlways
	for bit, set := range map[byte]bool{
		metaReady: m.Ready, metaTLS: m.TLS, metaAdminTLS: m.AdminTLS, metaAlso: m.Also != "",
		metaDecided: !m.Undecided, metaDiskFull: m.DiskFull,
	} {
		if set {
			flags |= bit
		}
	}
	b = append(b, metaVersion, flags)
	b = binary.LittleEndian.AppendUint64(b, m.ID)
	b = binary.LittleEndian.AppendUint64(b, m.Cluster)
	b = binary.LittleEndian.AppendUint16(b, m.Expect)
	for _, s := range [...]string{m.Kind, m.Peer, m.Listen, m.Admin} {
		b = wire.AppendText(b, s)
	}
	if m.Also != "" {
		b = wire.AppendText(b, m.Also)
	}
	room := memberlist.MetaMaxSize - len(b) - metaTail
	move := m.Move
	if len(move.Namespace) > room {
		move = Move{}
	}
	room -= len(move.Namespace)
	b = binary.LittleEndian.AppendUint64(b, m.Servers.Hash)
	b = binary.LittleEndian.AppendUint64(b, m.Servers.Version)
	for _, s := range [...]string{m.Release, m.Zone} {
		if len(s) > min(room, math.MaxUint8) {
			s = ""
		}
		b = wire.AppendText(b, s)
		room -= len(s)
	}
	b = wire.AppendFlag(b, m.DiskSlow)
	b = binary.LittleEndian.AppendUint64(b, m.Goal)
	b = binary.LittleEndian.AppendUint64(b, m.Join)
	b = append(wire.AppendText(b, string(m.listeners)), metaEnd)
	b = wire.AppendText(binary.LittleEndian.AppendUint64(b, move.Layout), move.Namespace)
	return append(b, byte(m.Protocol))
}

// SetListeners gives the listeners the room that all other fields leave.
func (m *Meta) SetListeners(all []Listener) {
	m.listeners = encodeListeners(all, memberlist.MetaMaxSize-len(m.Append(nil)))
}

// Check validates the sizes.
func (m *Meta) Check() error {
	for _, s := range [...]string{m.Kind, m.Peer, m.Listen, m.Admin, m.Also} {
		if len(s) > math.MaxUint8 {
			return fmt.Errorf("%.40q... is %d bytes long, at most %d can be announced", s, len(s), math.MaxUint8)
		}
	}
	if n := len(m.Append(nil)); n > memberlist.MetaMaxSize {
		return fmt.Errorf("the listen, admin and peer addresses are together %d bytes too long to be announced", n-memberlist.MetaMaxSize)
	}
	return nil
}

var errMeta = errors.New("its gossip is not compatible with this version of attune")

// ParseMeta decodes an announcement. One that ends early is Expired, unless it lacks an id or an address: that is an error.
func ParseMeta(b []byte) (Meta, error) {
	c := wire.Reader{Rest: b}
	if c.U8() != metaVersion {
		return Meta{}, errMeta
	}
	flags := c.U8()
	m := Meta{
		Ready: flags&metaReady != 0, TLS: flags&metaTLS != 0, AdminTLS: flags&metaAdminTLS != 0,
		DiskFull: flags&metaDiskFull != 0, Undecided: flags&metaDecided == 0,
		ID: c.U64(), Cluster: c.U64(), Expect: c.U16(),
	}
	m.Kind, m.Peer, m.Listen, m.Admin = c.Text(), c.Text(), c.Text(), c.Text()
	if flags&metaAlso != 0 {
		m.Also = c.Text()
	}
	if c.Bad || m.ID == 0 || (flags&metaAlso != 0) != (m.Also != "") {
		return Meta{}, errMeta
	}
	m.Servers = Servers{Hash: c.U64(), Version: c.U64()}
	m.Release, m.Zone, m.DiskSlow = c.Text(), c.Text(), c.Flag()
	m.Goal, m.Join, m.listeners = c.U64(), c.U64(), listeners(c.Text())
	m.Expired = c.U8() != metaEnd || c.Bad || flags&metaExpired != 0
	move := Move{Layout: c.U64(), Namespace: c.Text()}
	if !c.Bad {
		m.Move, m.Protocol = move, protonum.Number(c.U8())
	}
	return m, nil
}

// Reached has the addresses of a controller as [Reachable] returns them. They are kept, as members are listed many times a second.
type Reached struct{ listen, also, admin string }

// Reach returns the addresses at which other machines reach the controller.
func (m *Meta) Reach() Reached {
	return Reached{Reachable(m.Listen, m.Peer), Reachable(m.Also, m.Peer), Reachable(m.Admin, m.Peer)}
}

// Reachable returns the address at which other machines reach a controller that listens at addr. If that means all
// addresses of its machine, the result has the host of its peer address, which peers are known to reach. A tls: prefix
// is kept.
func Reachable(addr, peer string) string {
	if plain, secure := strings.CutPrefix(addr, "tls:"); secure {
		return "tls:" + Reachable(plain, peer)
	}
	at, known := address.Of(addr), address.Of(peer)
	if !at.IsWildcard() || !known.IsTCP() {
		return addr
	}
	return at.WithHost(known.Host()).String()
}

// Foreign reports whether two hashes name different clusters.
func Foreign(a, b uint64) bool { return a != 0 && b != 0 && a != b }

// Heading returns the cluster that a controller belongs to or is about to join, 0 for none.
func (m *Meta) Heading() uint64 { return cmp.Or(m.Cluster, m.Goal) }
