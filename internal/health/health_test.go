package health

import (
	"fmt"
	"os"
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
		checkAnswers(t, s)
		for _, want := range c.want {
			if !strings.Contains(out.String(), want) {
				t.Errorf("%s, %s: want %q in\n%s", c.stats, c.members, want, &out)
			}
		}
	}
}

// checkAnswers checks that the page is not green while there is a problem, and that its links lead to runbooks.
func checkAnswers(t *testing.T, s *State) {
	t.Helper()
	if s.Status != "ok" && s.Repair.Kind == "good" {
		t.Errorf("nothing is to be repaired: %+v", s.Verdict)
	}
	guide, err := os.ReadFile("../../docs/operations.md")
	for _, a := range []Answer{s.Served, s.Repair} {
		if a.Runbook != "" && !strings.Contains(string(guide), "### alert-"+a.Runbook+"\n") {
			t.Errorf("there is no runbook %s: %v", a.Runbook, err)
		}
	}
}

func TestRooms(t *testing.T) {
	const mib = 1 << 20
	full := Room{Limit: MemoryLimit, Used: 10 * mib, Size: 10 * mib, Evicts: true}
	down := []Server{{Fields: []string{"up"}}, {Fields: []string{"down"}}}
	for name, c := range map[string]struct {
		rooms []Room
		want  string
	}{
		"wasted servers":                      {[]Room{full, {Used: 10, Size: 100, Starved: true}}, "memory-limit = 110MiB"},
		"servers in use":                      {[]Room{full, {Used: 60, Size: 100, Starved: true}}, "ok: All"},
		"servers of a keyspace that has room": {[]Room{full, {Used: 10, Size: 100}}, "ok: All"},
		"servers that are reserved":           {[]Room{full, {Used: 10, Reserved: 80, Size: 100, Starved: true}}, "ok: All"},
		"memory beside full servers":          {[]Room{{Limit: MemoryLimit, Size: mib}, {Used: 9, Size: 9, Evicts: true}}, "ok: All"},
		"a larger peer":                       {[]Room{full, {Limit: MemoryLimit, Used: 10 * mib, Size: 30 * mib}}, "as large as the others"},
		"servers that evict":                  {[]Room{{Overflows: "of a reason"}}, "evict because of a reason."},
		"a shard without a server":            {[]Room{{Shards: []int{1, 2}, Servers: down}, {Shards: []int{2}}}, "Not all values"},
		"a peer has the shard":                {[]Room{{Shards: []int{2}, Servers: down}, {Shards: []int{1, 2}}}, "All data"},
	} {
		s := &State{Rooms: c.rooms}
		s.Diagnose()
		checkAnswers(t, s)
		if have := fmt.Sprint(s.Status, ": ", s.Served.Text, s.Degraded); !strings.Contains(have, c.want) {
			t.Errorf("%s: want %q in %s", name, c.want, have)
		}
	}
}

func FuzzStatistics(f *testing.F) {
	f.Add("trouble_1 n2 fill_blocked no\r rights\nmember_n2 failed\nfleet_a down\nshards_short 1")
	f.Add(`room_1 {"controller":"\u001b","limit":"memory-limit","size":1,"evicts":true,"shards":[1],"servers":[{}]}`)
	f.Fuzz(func(t *testing.T, text string) {
		var s State
		for line := range strings.Lines(text) {
			name, value, _ := strings.Cut(line, " ")
			s.Add(name, value)
		}
		s.Diagnose()
		if strings.Contains(s.Evicting, "\x1b") {
			t.Errorf("%q", s.Evicting)
		}
		for _, trouble := range s.Troubles {
			if line := trouble.String(); strings.ContainsAny(line, "\r\n") || parseTrouble(line).String() != line {
				t.Errorf("%q", line)
			}
		}
	})
}
