package members

import (
	"strings"
	"testing"
)

// The release is announced if there is room for it, and never displaces another field.
func TestMetaHasTheRelease(t *testing.T) {
	t.Parallel()
	long := strings.Repeat("x", 230)
	for _, c := range []struct {
		sent Meta
		want string
	}{
		{Meta{ID: 1}, ""},
		{Meta{ID: 1, Release: "v2"}, "v2"},
		{Meta{ID: 1, Release: "v2", DiskSlow: true}, "v2"},
		{Meta{ID: 1, Release: "v2", Servers: Servers{7, 8}}, "v2"},
		{Meta{ID: 1, Release: long, Servers: Servers{7, 8}, Peer: long, Admin: long}, ""},
		{Meta{ID: 1, Release: long + long}, ""},
	} {
		want := c.sent
		want.Release = c.want
		if got, err := ParseMeta(c.sent.Append(nil)); err != nil || got != want {
			t.Errorf("%+v is received as %+v, %v", c.sent, got, err)
		}
	}
}

func TestMetaHasTheZone(t *testing.T) {
	t.Parallel()
	long := strings.Repeat("x", 215)
	for sent, want := range map[Meta]string{
		{ID: 1, Zone: "a"}: "a",
		{ID: 1, Zone: "a", Release: "v2", Servers: Servers{7, 8}}:        "a",
		{ID: 1, Zone: long[:64], Release: "v2", Peer: long, Admin: long}: "",
	} {
		got, err := ParseMeta(sent.Append(nil))
		if err != nil || got.Zone != want || got.Release != sent.Release {
			t.Errorf("%+v is received as %+v, %v", sent, got, err)
		}
	}
}
