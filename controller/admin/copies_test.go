package admin

import "testing"

func TestCopies(t *testing.T) {
	p := Placement{Keyspaces: Keyspaces{All: []Keyspace{{Prefix: "a:", Replicas: 1}, {Replicas: 3}}}}
	add := func(keyspace string, states ...string) {
		sh := ShardPlacement{Keyspace: keyspace}
		for _, state := range states {
			sh.Replicas = append(sh.Replicas, Replica{State: state})
		}
		p.Shards = append(p.Shards, sh)
	}
	add("a:", Serving)
	add("", Serving, Serving, Filling, Leaving)
	add("", Serving, Serving, Unreachable)
	add("", Serving, Filling, Unreachable)
	add("", Failing, Unreachable, Unreachable)
	if got, want := p.Copies(4), (Copies{Shards: 5, Unavailable: 1, Short: 2, Single: 1, Filling: 1, Waiting: 2, Wanted: 3}); got != want {
		t.Errorf("%+v, want %+v", got, want)
	}
	if got := p.Copies(1); got.Short != 0 {
		t.Errorf("with one controller %d shards lack a copy", got.Short)
	}
}
