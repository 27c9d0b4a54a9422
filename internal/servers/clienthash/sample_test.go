package clienthash

import (
	"crypto/md5"
	"fmt"
	"slices"
	"strings"
	"testing"
)

// keyShapes are the keys of some applications. With the hash tag, 50 keys have the same hash.
var keyShapes = map[string]func(n int) []byte{
	"numbers":  func(n int) []byte { return fmt.Append(nil, n) },
	"users":    func(n int) []byte { return fmt.Appendf(nil, ":1:user:%08d:profile", n) },
	"fields":   func(n int) []byte { return fmt.Appendf(nil, "page:%d:%c", n/16, 'a'+n%16) },
	"sessions": func(n int) []byte { return fmt.Appendf(nil, "session:%x", md5.Sum(fmt.Append(nil, n))) },
	"tagged":   func(n int) []byte { return fmt.Appendf(nil, "{%d}:%d", n/50, n) },
}

var tellingHashes = []string{
	"ketama", "ketama_weighted", "dalli", "pymemcache", "spymemcached_ketama", "jump", "ketama:md5", "ketama:murmur",
	"ketama_weighted:default", "ketama_weighted:murmur", "twemproxy:default", "twemproxy:md5", "twemproxy:murmur",
}

func numberedServers(network, n int) (all []Server) {
	for i := range n {
		all = append(all, Server{Addr: fmt.Sprintf("10.0.%d.%d:11211", network, i+1), Weight: 1})
	}
	return all
}

// sampleOf returns the Sample of the first listed servers, after clients have stored some keys on all of them.
func sampleOf(hash string, servers []Server, listed, keys int, key func(int) []byte) Sample {
	clients := &Hashing{Servers: servers, Hash: hash, Tag: "{}"}
	list := &Hashing{Servers: servers[:listed], Hash: hash, Tag: "{}"}
	sample := list.NewSample()
	for n := range keys {
		if k := key(n); clients.Pick(k) == list.Pick(k) {
			sample.Add(k)
		}
	}
	return sample
}

func TestHashesThatTellOfAMissingServer(t *testing.T) {
	for _, hash := range Hashes() {
		sample := sampleOf(hash, numberedServers(0, 3), 3, 10, keyShapes["users"])
		if sample.CanTell() != slices.Contains(tellingHashes, hash) {
			t.Errorf("%s: CanTell is %v", hash, sample.CanTell())
		}
	}
}

func TestSampleShowsAMissingServer(t *testing.T) {
	for _, hash := range tellingHashes {
		for _, n := range []int{2, 3, 8} {
			keys := 150 * n * n * n / (n - 1)
			if hash == "dalli" {
				keys *= 4
			}
			if sample := sampleOf(hash, numberedServers(0, n), n-1, keys, keyShapes["users"]); !sample.LacksServer() {
				t.Errorf("%s: %d keys do not show that one of %d servers is missing", hash, len(sample.ranks), n)
			}
		}
	}
}

func TestSampleBlamesNoCompleteList(t *testing.T) {
	for _, hash := range tellingHashes {
		for shape, key := range keyShapes {
			for i, keys := range []int{0, 1, 50, 2000} {
				for _, n := range []int{1, 4} {
					if sample := sampleOf(hash, numberedServers(i, n), n, keys, key); sample.LacksServer() {
						t.Errorf("%s: %d %s blame a complete list of %d servers", hash, keys, shape, n)
					}
				}
			}
		}
	}
}

// A server that has restarted has no keys, and a small one has evicted most.
func TestSampleOfOneServerBlamesNoList(t *testing.T) {
	servers := numberedServers(0, 4)
	servers[0].Weight = 5
	h := &Hashing{Servers: servers, Hash: "ketama_weighted"}
	for only := range servers {
		sample := h.NewSample()
		for n := range 40_000 {
			if key := keyShapes["users"](n); h.Pick(key) == only {
				sample.Add(key)
			}
		}
		if sample.LacksServer() {
			t.Errorf("the keys of server %d blame a complete list", only)
		}
	}
}

// The CRCs of these keys lie in a few clusters.
func TestSampleOfDalliBlamesNoListForSimilarKeys(t *testing.T) {
	key := func(n int) []byte { return fmt.Appendf(nil, "views/%04x%s", n, strings.Repeat("x", 101)) }
	if sample := sampleOf("dalli", numberedServers(165, 2), 2, 8000, key); sample.LacksServer() {
		t.Error("a complete list is blamed")
	}
}
