package memcached

import (
	"net/netip"
	"strings"
	"testing"

	"github.com/attunekv/attune/cmd/attune/internal/settings"
)

func TestJoinTakesAnAddressThatPeersReach(t *testing.T) {
	names := map[string][]string{"localhost": {"::1", "127.0.0.1"}, "debian": {"127.0.1.1"}, "a": {"10.0.0.1"}}
	lookup := func(name string) ([]string, error) { return names[name], nil }
	machine := []netip.Addr{netip.MustParseAddr("10.0.0.1")}
	const refused = ""
	for _, c := range []struct{ listen, join, host string }{
		{"127.0.0.1:1", "10.0.0.1,10.0.0.2", refused},
		{"localhost:1,[::1]:1", "a,unknown", refused},
		{"debian:1", "debian,unknown", refused},
		{"127.0.0.1:1,10.0.0.1:1", "10.0.0.1,10.0.0.2", "10.0.0.1"},
		{"localhost:1,tls:10.0.0.4:1", "10.0.0.1,10.0.0.2", "10.0.0.4"},
		{"127.0.0.1:1,192.0.2.1:1,10.0.0.1:1", "a,unknown", "10.0.0.1"},
		{"127.0.0.1:1,10.0.0.1:1", "a", "10.0.0.1"},
		{"192.0.2.1:1,10.0.0.1:1", "a,unknown", "192.0.2.1"},
		{"127.0.0.2:1,127.0.0.1:1", "127.0.0.1,127.0.0.3", "127.0.0.2"},
		{"127.0.0.1:1", "127.0.0.1,127.0.0.2,unknown", "127.0.0.1"},
		{"127.0.0.2:1", "a", "127.0.0.2"},
		{"debian:1,a:1", "debian,unknown", "a"},
		{"127.0.0.2:1", "127.0.0.1,127.0.0.2", "127.0.0.2"},
	} {
		seeds, err := parseSeeds(c.join)
		if err != nil {
			t.Fatal(err)
		}
		s := joinSettings{seeds: seeds, listen: settings.List(c.listen)}
		err = s.complete(lookup, machine)
		if c.host == refused {
			if err == nil || !strings.HasPrefix(err.Error(), "-l ") {
				t.Errorf("%+v: %+v, %v", c, s, err)
			}
		} else if s.gossip != c.host+":7946" || s.peer != c.host+":7400" || s.name != c.host+"-1" {
			t.Errorf("%+v: %+v, %v", c, s, err)
		}
	}

	for _, first := range []string{"10.1.0.1", "127.0.0.1"} {
		s := joinSettings{seeds: []string{"10.0.0.1:7946"}, listen: []string{first + ":1", "10.0.0.1:1"}, gossip: "10.0.0.1:7946"}
		err := s.complete(lookup, machine)
		if err != nil || s.name != first+"-1" || s.peer != first+":7400" {
			t.Errorf("with its own address for gossip: %+v, %v", s, err)
		}
	}

	s := joinSettings{seeds: []string{"a:7946"}, listen: []string{"127.0.0.1:1"}, peer: "a:2", gossip: "a:3"}
	if err := s.complete(lookup, machine); err != nil || s.gossip != "a:3" {
		t.Errorf("with its own addresses for peers: %+v, %v", s, err)
	}
}

func TestJoinAnnouncesTheAddressThatPeersReach(t *testing.T) {
	const hosts = "127.0.0.1:1,10.0.0.1:1,[::1]:1"
	for listen, want := range map[string]string{hosts: "10.0.0.1:1,127.0.0.1:1,[::1]:1", "unix:/s": "unix:/s"} {
		run := map[string]string{"join": "10.0.0.1,10.0.0.2", "listen": listen}
		if err := translateJoin(run, settings.List(hosts), nil, nil); err != nil || run["listen"] != want {
			t.Errorf("%s: %v, %v", listen, run, err)
		}
	}
}

func TestOneSeedImpliesNoExpect(t *testing.T) {
	run := map[string]string{"join": "10.0.0.1", "listen": "10.0.0.1:11211"}
	if err := translateJoin(run, []string{run["listen"]}, nil, nil); err != nil {
		t.Fatal(err)
	}
	flags, err := serveFlags(run)
	if err != nil {
		t.Fatal(err)
	}
	if _, err := settings.Load(flags, nil); err == nil || !strings.Contains(err.Error(), "set expect") {
		t.Errorf("%v, with %v", err, run)
	}
}

func TestBlankBeforeThePortOfASeedIsRefused(t *testing.T) {
	run := map[string]string{"join": "127.0.0.1 7946", "listen": "127.0.0.1:11211"}
	err := translateJoin(run, []string{run["listen"]}, nil, nil)
	if err == nil || !strings.Contains(err.Error(), "7946 is a port") {
		t.Errorf("%v, with join = %s", err, run["join"])
	}
}
