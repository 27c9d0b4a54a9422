package health

import (
	"fmt"
	"strings"
	"testing"
)

func TestDiagnosis(t *testing.T) {
	t.Parallel()
	const sharded = "shards=18 replicas=3 replace_after=10m0s leader=n1 "
	for _, c := range []struct {
		stats, members string // each member is state/role
		status         string
		want           []string
	}{
		{"voters=3", "ready/leader ready/voter ready/voter", "ok", nil},
		{"voters=2", "ready/leader ready/voter left/outside", "ok", nil},
		{"voters=3 uptime=1", "ready/leader ready/voter alive/voter", "ok", nil},
		{"voters=3 uptime=60", "ready/leader ready/voter alive/voter", "degraded", []string{"n3 is not ready"}},
		{"voters=3", "ready/leader ready/voter failed/voter", "degraded", []string{"n3 has failed", "2 of 3 voters are up: one more failure", "Start n3"}},
		{"voters=5", "ready/leader ready/voter failed/voter ready/voter ready/voter", "degraded", []string{"1 more may fail"}},
		{"voters=3 health=why", "alive/voter failed/voter failed/voter", "why", []string{"n2, n3 have failed", "no quorum"}},
		{"origin=1", "ready/self failed/unknown", "degraded", []string{"Writes that only a failed controller had"}},
		{"isolated=yes health=hangs", "", "hangs", []string{"n1 has disconnected"}},
		{"writes_refused=full", "", "degraded", []string{"n1 rejects writes"}},
		{"full_keyspaces=a: recently_failed=3", "", "degraded", []string{"problem: keyspace a: is full\n"}},
		{"recently_failed=3", "", "degraded", []string{"commands fail with SERVER_ERROR at n1"}},
		{"fill_blocked=denied", "", "degraded", []string{"cannot be backfilled", "denied"}},
		{sharded + "shards_short=0", "ready/leader ready/voter ready/voter", "ok", nil},
		{sharded + "shards_short=14 shards_waiting=14", "ready/leader ready/voter ready/voter failed/voter", "degraded", []string{"n4 has failed; 14 of 18 shards lack a copy", "All keys are served", "10m0s"}},
		{sharded + "shards_short=14 shards_waiting=14 shards_no_room=14", "ready/leader ready/voter ready/voter failed/voter", "degraded", []string{"lack a copy", "No controller has room"}},
		{sharded + "shards_short=9", "ready/leader ready/voter ready/voter", "degraded", []string{"a new controller begins"}},
		{sharded + "shards_short=18", "ready/leader ready/voter failed/voter", "degraded", []string{"3 copies need as many controllers, and 2 are up"}},
		{sharded + "shards_short=1 shards_single=1 shards_filling=1", "ready/leader", "degraded", []string{"1 shard has only one copy", "1 shard is being copied"}},
		{sharded + "shards_short=0 shards_unavailable=2", "ready/leader", "degraded", []string{"2 of 18 shards are not served", "SERVER_ERROR"}},
		{sharded + "shards_short=3 leader=- advice=recover", "ready/voter", "degraded", []string{"a quorum is lost", "next:    recover"}},
		{sharded + "shards_short=3 leader=-", "ready/voter", "degraded", []string{"map of shards has no quorum"}},
	} {
		s := &State{Stats: map[string]string{"name": "n1"}}
		for stat := range strings.FieldsSeq(c.stats) {
			name, value, _ := strings.Cut(stat, "=")
			s.Stats[name] = value
		}
		for i, m := range strings.Fields(c.members) {
			s.Members = append(s.Members, Member{Name: fmt.Sprint("n", i+1), Fields: strings.Split(m, "/")})
		}
		s.Diagnose()
		var out strings.Builder
		s.Degraded.Text(&out)
		if s.Status != c.status || (out.Len() == 0) != (c.want == nil) {
			t.Errorf("%s, %s: %s, want %s\n%s", c.stats, c.members, s.Status, c.status, &out)
		}
		for _, want := range c.want {
			if !strings.Contains(out.String(), want) {
				t.Errorf("%s, %s: want %q in\n%s", c.stats, c.members, want, &out)
			}
		}
	}
}

func FuzzStatistics(f *testing.F) {
	f.Add("trouble_1 n2 fill_blocked no\r rights\nmember_n2 failed\nfleet_a down\nshards_short 1")
	f.Fuzz(func(t *testing.T, text string) {
		var s State
		for line := range strings.Lines(text) {
			name, value, _ := strings.Cut(line, " ")
			s.Add(name, value)
		}
		s.Diagnose()
		for _, trouble := range s.Troubles {
			if line := trouble.String(); strings.ContainsAny(line, "\r\n") || parseTrouble(line).String() != line {
				t.Errorf("%q", line)
			}
		}
	})
}
