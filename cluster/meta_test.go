package cluster

import "testing"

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
		words := meta{listen: c.addr, admin: c.addr, peer: c.peer}
		if m := words.member("n2", words.reach(), true, false); m.Listen != c.want || m.Admin != c.want {
			t.Errorf("%s of a controller with the peer address %s: %s and %s, want %s", c.addr, c.peer, m.Listen, m.Admin, c.want)
		}
	}
}
