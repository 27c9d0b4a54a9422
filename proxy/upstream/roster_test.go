package upstream

import (
	"slices"
	"testing"

	"go.uber.org/zap"

	"github.com/attunekv/attune/protocol"
	"github.com/attunekv/attune/proxy/reload"
)

// idleChooser returns a chooser that follows nothing.
func idleChooser(former *reload.PortState, addrs ...string) *Chooser {
	d := NewDialer(DialerOptions{IsLocal: func(string) bool { return false }})
	return NewChooser(d, ChooserOptions{Controllers: addrs, Learns: true, Former: former, Log: zap.NewNop()})
}

func TestMembersCountOnlyIfOneIsReachedAsListed(t *testing.T) {
	list := &protocol.MemberList{ID: 7, Members: []protocol.Member{
		{Address: "n1:8000", IP: "10.0.0.1"}, {Address: "n2:8000", IP: "10.0.0.2"}, {Address: "127.0.0.1:8000", IP: "127.0.0.1"},
	}}
	for _, c := range []struct {
		source endpoint
		id     uint64
		want   []string
	}{
		{endpoint{"10.0.0.1:8000", "10.0.0.1"}, 7, []string{"n1:8000", "n2:8000"}},
		{endpoint{"cache:8000", "10.0.0.2"}, 7, []string{"n1:8000", "n2:8000"}},
		{endpoint{"tls:n1:8000", "10.0.0.1"}, 7, []string{"tls:n1:8000", "tls:n2:8000"}},
		{endpoint{"tls:cache:8000", "10.0.0.1"}, 7, nil},
		{endpoint{"10.0.0.1:8000", "10.0.0.1"}, 8, nil},
		{endpoint{"10.0.0.1:18000", "10.0.0.1"}, 7, nil},
		{endpoint{"n1:8000", "192.0.2.1"}, 7, nil},
		{endpoint{"unix:/run/attune.sock", ""}, 7, nil},
	} {
		ch := idleChooser(nil, c.source.addr)
		source := &Controller{endpoint: c.source}
		source.news.Store(&news{state: ready, id: c.id})
		ch.controllers = []*Controller{source}
		var got []string
		for _, e := range ch.reachable(source, list) {
			got = append(got, e.addr)
		}
		if !slices.Equal(got, c.want) {
			t.Errorf("at %v with the id %d, the port learns %v, want %v", source, c.id, got, c.want)
		}
	}
}

func TestReloadKeepsTheMembersUnlessAnAddressHasLeft(t *testing.T) {
	before := idleChooser(nil, "a:1", "b:1")
	before.roster.Store(&roster{id: 7, members: []endpoint{{"c:1", "10.0.0.3"}}})
	for _, c := range []struct {
		addrs []string
		keeps bool
	}{{[]string{"b:1", "a:1"}, true}, {[]string{"a:1", "b:1", "d:1"}, true}, {[]string{"a:1", "d:1"}, false}} {
		r := idleChooser(new(before.Save()), c.addrs...).roster.Load()
		if keeps := r.id == 7 && len(r.members) == 1; keeps != c.keeps {
			t.Errorf("with %v, the roster is %+v", c.addrs, r)
		}
	}
}

func FuzzRosterFile(f *testing.F) {
	f.Add([]byte(`{"settings":["a:1"],"id":7,"members":[{"address":"tls:n1:8000","ip":"10.0.0.1"}],"retired":["a:1"]}`))
	f.Fuzz(func(t *testing.T, text []byte) {
		saved, err := parseRoster(text)
		if err != nil {
			return
		}
		ch := idleChooser(nil, saved.Settings...)
		ch.restoreRoster(saved)
		for _, e := range ch.roster.Load().members {
			if !e.server().IsTCP() || !e.isAt(e) {
				t.Fatalf("%v is a member", e)
			}
		}
	})
}
