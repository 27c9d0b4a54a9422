package cluster

import (
	"bytes"
	"strings"
	"testing"

	"github.com/hashicorp/memberlist"
)

func TestKnockMeansTheSameJoin(t *testing.T) {
	for title, c := range map[string]struct {
		own, sought, soughtName string
		hasPeers, meant         bool
	}{
		"in another order":            {"a:1 b:1", "b:1 a:1", "a", true, true},
		"under another name":          {"a:1 b:1", "a:1 b:1", "b", true, true},
		"edited":                      {"a:1 b:1", "a:1 c:1", "a", true, false},
		"withheld":                    {"a:1 b:1", "", "a", true, false},
		"empty, beside an added seed": {"", "", "a", true, false},
		"only its own host":           {"a:1", "a:1", "a", false, true},
		"only its host, another name": {"a:1", "a:1", "b", false, false},
	} {
		d := &discovery{self: newIdentity(options("a", strings.Fields(c.own)...)), seeds: seeds{resolved: true, hasPeers: c.hasPeers}}
		sent := knock{
			soughtID: 2, soughtName: c.soughtName, soughtJoin: hashJoin(strings.Fields(c.sought)),
			gossip: "10.0.0.2:7946", sender: meta{id: 4, knocks: true, join: d.self.joinHash},
		}
		if k, ok := parseKnock(sent.append(nil)); !ok || d.isMeant(k) != c.meant {
			t.Errorf("%s: %+v, %t", title, k, ok)
		}
	}
}

// Earlier releases read the bytes before the join, so it must change none of them, however little room there is.
func TestJoinIsAppendedIfItFits(t *testing.T) {
	for length := range 230 {
		m := meta{id: 1, peer: strings.Repeat("p", 255), admin: strings.Repeat("a", length), knocks: true}
		without := m.append(nil)
		m.join = 7
		with := m.append(nil)
		if !bytes.HasPrefix(with, without) || len(with) > memberlist.MetaMaxSize {
			t.Fatalf("%x became %x", without, with)
		}
		parsed, err := parseMeta(with)
		if announced := len(with) > len(without); err != nil || (parsed == m) != announced {
			t.Fatalf("%+v became %+v, %v", m, parsed, err)
		}
	}
}

func FuzzKnock(f *testing.F) {
	seed := knock{reason: forSplit, soughtID: 2, soughtName: "a", name: "b", gossip: "10.0.0.2:7946", sender: meta{id: 4, knocks: true}}
	f.Add(seed.append(nil))
	seed.soughtJoin = 3
	f.Add(seed.append(nil))
	f.Add(append(seed.append(nil), "of a later version"...))
	f.Fuzz(func(t *testing.T, b []byte) {
		k, ok := parseKnock(b)
		if !ok {
			return
		}
		again, ok := parseKnock(k.append(nil))
		fits := len(b) < 256 // longer metadata may lose its last fields
		if fits && k.sender.knocks && again != k {
			t.Fatalf("%+v became %+v", k, again)
		}
		if !ok {
			t.Fatalf("%+v cannot be sent", k)
		}
	})
}
