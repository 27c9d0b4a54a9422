package cluster

import (
	"strings"
	"testing"
)

// The release is announced if there is room for it, and never displaces another field.
func TestMetaHasTheRelease(t *testing.T) {
	t.Parallel()
	long := strings.Repeat("x", 230)
	for _, c := range []struct {
		sent meta
		want string
	}{
		{meta{id: 1}, ""},
		{meta{id: 1, release: "v2"}, "v2"},
		{meta{id: 1, release: "v2", diskSlow: true}, "v2"},
		{meta{id: 1, release: "v2", servers: Servers{7, 8}}, "v2"},
		{meta{id: 1, release: long, servers: Servers{7, 8}, peer: long, admin: long}, ""},
		{meta{id: 1, release: long + long}, ""},
	} {
		want := c.sent
		want.release = c.want
		if got, err := parseMeta(c.sent.append(nil)); err != nil || got != want {
			t.Errorf("%+v is received as %+v, %v", c.sent, got, err)
		}
	}
}

func TestMetaHasTheZone(t *testing.T) {
	t.Parallel()
	long := strings.Repeat("x", 230)
	for sent, want := range map[meta]string{
		{id: 1, zone: "a"}: "a",
		{id: 1, zone: "a", release: "v2", servers: Servers{7, 8}}:        "a",
		{id: 1, zone: long[:64], release: "v2", peer: long, admin: long}: "",
	} {
		got, err := parseMeta(sent.append(nil))
		if err != nil || got.zone != want || got.release != sent.release {
			t.Errorf("%+v is received as %+v, %v", sent, got, err)
		}
	}
}

// Each release has added flags for its abilities, from the fifth bit on.
func TestPeersBeforeTheThirdReleaseHaveExpired(t *testing.T) {
	t.Parallel()
	for release, c := range map[string]struct {
		flags   byte
		expired bool
	}{"0.1.0": {0, true}, "0.2.0": {0b0011_0000, true}, "0.3.0": {0b0111_0000, false}} {
		sent := (&meta{id: 1}).append(nil)
		sent[1] = c.flags
		if got, err := parseMeta(sent); err != nil || got.expired != c.expired {
			t.Errorf("%s: expired is %t, %v", release, got.expired, err)
		}
	}
}
