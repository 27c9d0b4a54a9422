package rollout

import (
	"cmp"
	"encoding/json"
)

// The controllers of the releases 9097e16 and c80b5aa send no verdicts. This file makes them from their figures. Delete it
// when no upgrade can begin with these releases.

// UnmarshalJSON adds Fill if it is missing.
func (v *View) UnmarshalJSON(text []byte) error {
	type plain View
	var old struct {
		Fill    *Fill
		Pending bool `json:"fill_pending"`
		Repairs struct {
			From     string `json:"fill_from"`
			Blocked  string `json:"fill_blocked"`
			Unlisted bool   `json:"fill_no_stats"`
		}
	}
	if err := cmp.Or(json.Unmarshal(text, (*plain)(v)), json.Unmarshal(text, &old)); err != nil || old.Fill != nil {
		return err
	}
	switch r := old.Repairs; {
	case r.From != "":
		v.Fill = Fill{Waits: "its backend is being filled from " + r.From}
	case r.Blocked != "" && !r.Unlisted:
		v.Fill = Fill{Waits: r.Blocked, Blocked: true}
	case old.Pending:
		v.Fill = Fill{Waits: "its backend lacks values", Blocked: r.Blocked != ""}
	}
	return nil
}

// UnmarshalJSON adds [Shard.Wanted] where it is missing.
func (l *Layout) UnmarshalJSON(text []byte) error {
	type plain Layout
	err := json.Unmarshal(text, (*plain)(l))
	for i, shard := range l.Shards {
		l.Shards[i].Wanted = cmp.Or(shard.Wanted, l.keyspace(shard.Keyspace).Replicas)
	}
	return err
}
