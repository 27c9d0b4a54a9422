package protocol

import (
	"encoding/json"
	"errors"
	"fmt"

	"github.com/attunekv/attune/internal/transport/address"
)

// With MembersCommand, a proxy asks for the controllers of the cluster, on a stream of its trunk and after its login. The response is
// a [MemberList], as one line of JSON.
const (
	MembersCommand = members + crlf

	members = "members"
)

const (
	// MaxMembers limits the members in a list.
	MaxMembers = 1024
	// MaxMemberList limits the line of a list, in bytes. It leaves room for the longest host names.
	MaxMemberList = MaxMembers * 512
)

// MemberList names the controllers of a cluster that have a port like the one at which it was asked for. It includes those that are
// down, until they are removed.
type MemberList struct {
	ID      uint64   `json:"id"`      // as in [Announcement]
	Version uint64   `json:"version"` // as in [Announcement.Members]
	Members []Member `json:"members"`
	// Linearizable is set if all keys have that level. Only then does it make no difference to clients which member serves them.
	Linearizable bool `json:"linearizable,omitempty"`
}

// Member is the address at which a controller serves clients.
type Member struct {
	Address string `json:"address"` // host:port; its certificate is valid for that host
	IP      string `json:"ip"`      // of the host
}

// Check returns an error unless a client can connect to m.
func (m Member) Check() error {
	at, secure, err := address.ParseServer(m.Address)
	switch ip := address.Host(m.IP); {
	case err != nil:
		return err
	case secure || !at.IsTCP() || at.IsWildcard():
		return fmt.Errorf("%q is not the host and port of a machine", m.Address)
	case !ip.IsIP() || ip.IsWildcard():
		return fmt.Errorf("%q is not the IP address of a machine", m.IP)
	}
	return nil
}

// Line returns l without a line end.
func (l *MemberList) Line() string {
	line, _ := json.Marshal(l) // all of its fields can be encoded
	return string(line)
}

// ParseMemberList parses the response to [MembersCommand]. All members of a valid list pass [Member.Check].
func ParseMemberList(line []byte) (l MemberList, err error) {
	if json.Unmarshal(line, &l) != nil || l.ID == 0 {
		return MemberList{}, fmt.Errorf("%.100q is no list of members", line)
	}
	if len(l.Members) > MaxMembers {
		return MemberList{}, errors.New("the list has too many members")
	}
	for _, m := range l.Members {
		if err := m.Check(); err != nil {
			return MemberList{}, err
		}
	}
	return l, nil
}
