package protocol_test

import (
	"net"
	"slices"
	"testing"

	"github.com/attunekv/attune/internal/transport/protonum"
	"github.com/attunekv/attune/protocol"
)

func TestInvalidMemberListsAreRefused(t *testing.T) {
	tooMany := protocol.MemberList{ID: 1, Members: slices.Repeat([]protocol.Member{{Address: "a:1", IP: "10.0.0.1"}}, protocol.MaxMembers+1)}
	lines := []string{"", "ERROR\r\n", "{}", tooMany.Line()}
	for _, m := range [][2]string{{"unix:/run/a", "10.0.0.1"}, {":1", "10.0.0.1"}, {"a:0", "10.0.0.1"}, {"a:1", ""}, {"a:1", "b"}, {"a:1", "0.0.0.0"}} {
		l := protocol.MemberList{ID: 1, Members: []protocol.Member{{Address: m[0], IP: m[1]}}}
		lines = append(lines, l.Line())
	}
	for _, line := range lines {
		if _, err := protocol.ParseMemberList([]byte(line)); err == nil {
			t.Errorf("%.100q is accepted", line)
		}
	}
}

func FuzzMemberList(f *testing.F) {
	f.Add([]byte(`{"id":7,"version":9,"members":[{"address":"n1:8000","ip":"10.0.0.1"},{"address":"[fd00::2]:8000","ip":"fd00::2"}]}` + "\r\n"))
	f.Fuzz(func(t *testing.T, line []byte) {
		l, err := protocol.ParseMemberList(line)
		if err != nil {
			return
		}
		again, err := protocol.ParseMemberList([]byte(l.Line()))
		if err != nil || again.ID != l.ID || again.Version != l.Version || !slices.Equal(again.Members, l.Members) {
			t.Fatalf("%+v is parsed as %+v: %v", l, again, err)
		}
		for _, m := range l.Members {
			if _, _, err := net.SplitHostPort(m.Address); err != nil {
				t.Fatal(err)
			}
		}
	})
}

func TestAnnouncementNamesItsCluster(t *testing.T) {
	for _, a := range []protocol.Announcement{
		{Ready: true, Logins: protocol.NoLogins, Protocol: protonum.Members, Mixes: true, ID: 1<<64 - 1, Members: 7},
		{Logins: protocol.RequiredLogins, Protocol: protonum.Members, ID: 1, Members: 7, Why: "id=x is no field"},
	} {
		if again, valid := protocol.ParseAnnouncement(a.Append(nil)); !valid || again != a {
			t.Errorf("%+v is parsed as %+v", a, again)
		}
	}
}
