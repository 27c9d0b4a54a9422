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
		run := map[string]string{"join": c.join}
		err := joinAsMemcached(run, settings.List(c.listen), lookup, machine)
		if c.host == refused {
			if err == nil || !strings.HasPrefix(err.Error(), "-l ") {
				t.Errorf("%+v: %v, %v", c, run, err)
			}
		} else if run["gossip"] != c.host+":7946" || run["peer"] != c.host+":7400" || run["name"] != c.host+"-1" {
			t.Errorf("%+v: %v, %v", c, run, err)
		}
	}

	for _, first := range []string{"10.1.0.1", "127.0.0.1"} {
		run := map[string]string{"join": "10.0.0.1", "gossip": "10.0.0.1:7946"}
		err := joinAsMemcached(run, []string{first + ":1", "10.0.0.1:1"}, lookup, machine)
		if err != nil || run["name"] != first+"-1" || run["peer"] != first+":7400" {
			t.Errorf("with its own address for gossip: %v, %v", run, err)
		}
	}

	run := map[string]string{"join": "a", "peer": "a:2", "gossip": "a:3"}
	if err := joinAsMemcached(run, []string{"127.0.0.1:1"}, lookup, machine); err != nil || run["gossip"] != "a:3" {
		t.Errorf("with its own addresses for peers: %v, %v", run, err)
	}
}

func TestJoinAnnouncesTheAddressThatPeersReach(t *testing.T) {
	const hosts = "127.0.0.1:1,10.0.0.1:1,[::1]:1"
	for listen, want := range map[string]string{hosts: "10.0.0.1:1,127.0.0.1:1,[::1]:1", "unix:/s": "unix:/s"} {
		run := map[string]string{"join": "10.0.0.1,10.0.0.2", "listen": listen}
		if err := joinAsMemcached(run, settings.List(hosts), nil, nil); err != nil || run["listen"] != want {
			t.Errorf("%s: %v, %v", listen, run, err)
		}
	}
}

func TestBlankBeforeThePortOfASeedIsRefused(t *testing.T) {
	run := map[string]string{"join": "127.0.0.1 7946", "listen": "127.0.0.1:11211"}
	err := joinAsMemcached(run, []string{run["listen"]}, func(string) ([]string, error) { return nil, nil }, nil)
	if err == nil || !strings.Contains(err.Error(), "7946 is a port") {
		t.Errorf("%v, with join = %s", err, run["join"])
	}
}
