package members

import (
	"bytes"
	"testing"

	"github.com/attunekv/attune/internal/transport/protonum"
)

// A listener on all addresses of its machine is announced with an address that peers can reach.
func TestMembersAreReachable(t *testing.T) {
	t.Parallel()
	for _, c := range []struct{ addr, peer, want string }{
		{"10.0.0.2:9090", "10.0.0.9:7400", "10.0.0.2:9090"},
		{"0.0.0.0:9090", "10.0.0.9:7400", "10.0.0.9:9090"},
		{":9090", "10.0.0.9:7400", "10.0.0.9:9090"},
		{"[::]:9090", "10.0.0.9:7400", "10.0.0.9:9090"},
		{"[::]:9090", "[fd00::9]:7400", "[fd00::9]:9090"},
		{"0.0.0.0:9090", "n9.example:7400", "n9.example:9090"}, // peer-advertise
		{"n2.example:9090", "n9.example:7400", "n2.example:9090"},
		{"unix:/run/attune.sock", "10.0.0.9:7400", "unix:/run/attune.sock"},
		{"", "10.0.0.9:7400", ""}, // admin = off
		{":9090", "nonsense", ":9090"},
	} {
		words := Meta{Listen: c.addr, Admin: c.addr, Peer: c.peer}
		if m := words.member("n2", words.Reach(), true, false); m.Listen != c.want || m.Admin != c.want {
			t.Errorf("%s of a controller with the peer address %s: %s and %s, want %s", c.addr, c.peer, m.Listen, m.Admin, c.want)
		}
	}
}

// afterEnd is the size of what follows metaEnd in the metadata of a controller without a move.
const afterEnd = 8 + 1 + 1

func TestAnnouncementWithoutItsEndHasExpired(t *testing.T) {
	sent := (&Meta{ID: 1, Release: "v1", Join: 7}).Append(nil)
	for cut := range metaTail + 1 {
		if got, err := ParseMeta(sent[:len(sent)-cut]); err != nil || got.Expired != (cut > afterEnd) {
			t.Errorf("without %d bytes, expired is %t, %v", cut, got.Expired, err)
		}
	}
}

func FuzzMeta(f *testing.F) {
	full := Meta{ID: 7, Cluster: 9, Expect: 3, Ready: true, Kind: "ordered", Peer: "h:1", Listen: "h:2", Admin: "h:3"}
	f.Add(full.Append(nil))
	full.Also, full.Servers = "tls:h:4", Servers{1, 2}
	f.Add(full.Append(nil))
	if m, err := ParseMeta(full.Append(nil)); err != nil || m != full {
		f.Errorf("%+v became %+v, %v", full, m, err)
	}
	f.Add(append(full.Append(nil), "of a later version"...))
	full.Goal, full.Join = 5, 6
	f.Add(full.Append(nil))
	f.Add([]byte{metaVersion})
	f.Fuzz(func(t *testing.T, b []byte) {
		m, err := ParseMeta(b)
		if err != nil || m.Expired || len(b) > 512 {
			return
		}
		again := m.Append(nil)
		if m.Protocol == 0 { // b may end with metaEnd
			again = again[:len(again)-len(m.Move.Namespace)-afterEnd]
		}
		if !bytes.Equal(again[2:], b[2:len(again)]) {
			t.Fatalf("%x became %x", b, again)
		}
	})
}

func TestAnnouncementEndsWithTheProtocolNumber(t *testing.T) {
	for move, omitted := range map[Move]int{{}: afterEnd, {Layout: 7, Namespace: "shop:"}: 1} {
		m := Meta{ID: 1, Move: move, Protocol: protonum.Current}
		sent := m.Append(nil)
		for size, want := range map[int]protonum.Number{len(sent): protonum.Current, len(sent) - omitted: 0} {
			if got, err := ParseMeta(sent[:size]); err != nil || got.Expired || got.Protocol != want || got.Move != move {
				t.Errorf("%d of %d bytes announce %+v: %v", size, len(sent), got, err)
			}
		}
	}
}
