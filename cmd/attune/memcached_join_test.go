package main

import (
	"strings"
	"testing"
)

func TestJoinTakesAnAddressThatPeersReach(t *testing.T) {
	names := map[string][]string{"localhost": {"::1", "127.0.0.1"}, "debian": {"127.0.1.1"}, "a": {"10.0.0.1"}}
	lookup := func(name string) ([]string, error) { return names[name], nil }
	const refused = ""
	for _, c := range []struct{ listen, join, host string }{
		{"127.0.0.1:1", "10.0.0.1,10.0.0.2", refused},
		{"localhost:1,[::1]:1", "a,unknown", refused},
		{"debian:1", "debian,unknown", refused},
		{"127.0.0.1:1,10.0.0.1:1", "10.0.0.1,10.0.0.2", "10.0.0.1"},
		{"localhost:1,tls:10.0.0.4:1", "10.0.0.1,10.0.0.2", "10.0.0.4"},
		{"192.0.2.1:1,10.0.0.1:1", "a,unknown", "10.0.0.1"},
		{"debian:1,a:1", "debian,unknown", "a"},
		{"127.0.0.2:1", "127.0.0.1,127.0.0.2", "127.0.0.2"},
	} {
		run := map[string]string{"join": c.join}
		err := joinAsMemcached(run, list(c.listen), lookup)
		if c.host == refused {
			if err == nil || !strings.HasPrefix(err.Error(), "-l ") {
				t.Errorf("%+v: %v, %v", c, run, err)
			}
		} else if run["gossip"] != c.host+":7946" || run["peer"] != c.host+":7400" || run["name"] != c.host+"-1" {
			t.Errorf("%+v: %v, %v", c, run, err)
		}
	}

	run := map[string]string{"join": "a", "peer": "a:2", "gossip": "a:3"}
	if err := joinAsMemcached(run, []string{"127.0.0.1:1"}, lookup); err != nil || run["gossip"] != "a:3" {
		t.Errorf("with its own addresses for peers: %v, %v", run, err)
	}
}
