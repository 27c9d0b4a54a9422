package health

import (
	"cmp"
	"fmt"
	"os"
	"strings"
	"testing"

	"github.com/attunekv/attune/internal/report/status"
)

// clusterOf returns a cluster as n1 sees it. Each of members is state/role.
func clusterOf(members string) *status.Cluster {
	c := &status.Cluster{Own: status.Summary{Name: "n1", Uptime: 60}}
	for i, text := range strings.Fields(members) {
		state, role, _ := strings.Cut(text, "/")
		m := status.Member{Name: fmt.Sprint("n", i+1), State: status.MemberState(state), Role: status.Role(role)}
		c.Own.Members = append(c.Own.Members, m)
		if m.Votes() {
			c.Own.Raft = cmp.Or(c.Own.Raft, new(status.Raft))
			c.Own.Raft.Voters++
		}
		if m.Role == status.Leader {
			c.Own.Raft.Leader = m.Name
		}
	}
	return c
}

func TestDiagnosis(t *testing.T) {
	t.Parallel()
	type change func(*status.Cluster)
	in := func(condition status.Condition) change {
		return func(c *status.Cluster) { c.Own.Condition = condition }
	}
	sharded := func(s status.Shards) change {
		s.All, s.Wanted = 18, 3
		return func(c *status.Cluster) { c.Shards, c.Own.ReplaceAfter = &s, 600_000 }
	}
	const two, three = "ready/leader ready/voter ", "ready/leader ready/voter ready/voter "
	for i, c := range []struct {
		members string
		change  change
		status  string
		want    []string
	}{
		{three, nil, "ok", nil},
		{two + "left/outside", nil, "ok", nil},
		{two + "alive/voter", func(c *status.Cluster) { c.Own.Uptime = 1 }, "ok", nil},
		{two + "alive/voter", nil, "degraded", []string{"n3 is not ready"}},
		{two + "failed/voter", nil, "degraded", []string{"n3 cannot be reached from n1", "2 of 3 voters are up: one more failure", "If n3 still runs", "If not, start it"}},
		{three + "failed/voter ready/voter", nil, "degraded", []string{"1 more may fail"}},
		{"alive/voter failed/voter failed/voter", in(status.Condition{Health: "why"}), "why", []string{"n2, n3 cannot be reached", "no quorum"}},
		{"ready/self failed/unknown", nil, "degraded", []string{"Writes that only an absent controller has"}},
		{"ready/self left/outside", func(c *status.Cluster) { c.Own.Unseen = 2 }, "degraded", []string{"2 of 3 members are missing", "Writes that only"}},
		{"ready/self left/outside", func(c *status.Cluster) { c.Own.Members[1].Missed = true }, "degraded", []string{"n2 has stopped", "attune leave n2"}},
		{"ready/self" + strings.Repeat(" failed/outside", 50), nil, "degraded", []string{"n11 and 40 more cannot be reached"}},
		{"", in(status.Condition{Starting: true, Health: "opening"}), "opening", nil},
		{"", in(status.Condition{Isolated: true, Health: "hangs"}), "hangs", []string{"n1 has disconnected"}},
		{"", in(status.Condition{WritesRefused: "full"}), "degraded", []string{"n1 rejects writes"}},
		{"", in(status.Condition{SettingsDiffer: "restart it"}), "degraded", []string{"refused for its settings", "restart it."}},
		{"", in(status.Condition{FullKeyspaces: []string{"a:"}, RecentlyFailed: 3}), "degraded", []string{"problem: keyspace a: is full\n"}},
		{"", in(status.Condition{RecentlyFailed: 3}), "degraded", []string{"commands fail with SERVER_ERROR at n1"}},
		{"", func(c *status.Cluster) { c.Own.Repairs = &status.Repairs{Blocked: "denied"} }, "degraded", []string{"cannot be backfilled", "denied"}},
		{three, sharded(status.Shards{}), "ok", nil},
		{three + "failed/voter", sharded(status.Shards{}), "degraded", []string{"each shard has all of its copies", "If n4 still runs"}},
		{three + "failed/voter", sharded(status.Shards{Short: 14, Waiting: 14}), "degraded", []string{"from n1; 14 of 18 shards lack a copy", "All keys are served", "10m0s"}},
		{three + "failed/voter", sharded(status.Shards{Short: 14, Waiting: 14, NoRoom: 14}), "degraded", []string{"No controller has room"}},
		{three, sharded(status.Shards{Short: 9}), "degraded", []string{"a new controller begins"}},
		{two + "failed/voter", sharded(status.Shards{Short: 18}), "degraded", []string{"3 copies need as many controllers, and 2 can be reached"}},
		{two, sharded(status.Shards{Short: 1, Single: 1, Filling: 1}), "degraded", []string{"1 shard has only one copy", "1 shard is being copied"}},
		{two, sharded(status.Shards{Unavailable: 2}), "degraded", []string{"2 of 18 shards are not served", "SERVER_ERROR"}},
		{"ready/voter", sharded(status.Shards{Short: 3, Advice: "recover"}), "degraded", []string{"a quorum is lost", "next:    recover"}},
		{"ready/voter", sharded(status.Shards{Short: 3}), "degraded", []string{"map of shards has no quorum"}},
	} {
		cluster := clusterOf(c.members)
		if c.change != nil {
			c.change(cluster)
		}
		cluster.Troubles = Troubles(&cluster.Own)
		v := Judge(cluster)
		var out strings.Builder
		v.Degraded.Text(&out)
		if v.Status != c.status || (out.Len() == 0) != (c.want == nil) {
			t.Errorf("case %d: %s, want %s\n%s", i, v.Status, c.status, &out)
		}
		checkAnswers(t, v)
		for _, want := range c.want {
			if !strings.Contains(out.String(), want) {
				t.Errorf("case %d: want %q in\n%s", i, want, &out)
			}
		}
	}
}

// checkAnswers checks that the page is not green while there is a problem, and that its links lead to runbooks.
func checkAnswers(t *testing.T, s Verdict) {
	t.Helper()
	if s.Status != "ok" && s.Repair.Kind == Good {
		t.Errorf("nothing is to be repaired: %+v", s)
	}
	guide, err := os.ReadFile("../../../docs/reference/alerts.md")
	for _, a := range []Answer{s.Served, s.Repair} {
		if a.Runbook != "" && !strings.Contains(string(guide), "## alert-"+a.Runbook+"\n") {
			t.Errorf("there is no runbook %s: %v", a.Runbook, err)
		}
	}
}

func TestRooms(t *testing.T) {
	const mib = 1 << 20
	full := status.Room{Limit: status.MemoryLimit, Used: 10 * mib, Size: 10 * mib, Evicts: true}
	down := []status.Server{{}, {Down: true}}
	for name, c := range map[string]struct {
		rooms []status.Room
		want  string
	}{
		"wasted servers":                      {[]status.Room{full, {Used: 10, Size: 100, Starved: true}}, "memory-limit = 110MiB"},
		"servers in use":                      {[]status.Room{full, {Used: 60, Size: 100, Starved: true}}, "ok: All"},
		"servers of a keyspace that has room": {[]status.Room{full, {Used: 10, Size: 100}}, "ok: All"},
		"servers that are reserved":           {[]status.Room{full, {Used: 10, Reserved: 80, Size: 100, Starved: true}}, "ok: All"},
		"memory beside full servers":          {[]status.Room{{Limit: status.MemoryLimit, Size: mib}, {Used: 9, Size: 9, Evicts: true}}, "ok: All"},
		"a larger peer":                       {[]status.Room{full, {Limit: status.MemoryLimit, Used: 10 * mib, Size: 30 * mib}}, "as large as the others"},
		"servers that evict":                  {[]status.Room{{Overflows: "of a reason"}}, "evict because of a reason."},
		"a shard without a server":            {[]status.Room{{Shards: []int{1, 2}, Servers: down}, {Shards: []int{2}}}, "Not all values"},
		"a peer has the shard":                {[]status.Room{{Shards: []int{2}, Servers: down}, {Shards: []int{1, 2}}}, "All data"},
	} {
		s := Judge(&status.Cluster{Rooms: c.rooms})
		checkAnswers(t, s)
		if have := fmt.Sprint(s.Status, ": ", s.Served.Text, s.Degraded); !strings.Contains(have, c.want) {
			t.Errorf("%s: want %q in %s", name, c.want, have)
		}
	}
}

func TestCopies(t *testing.T) {
	p := status.Placement{Keyspaces: status.Keyspaces{All: []status.Keyspace{{Prefix: "a:", Replicas: 1}, {Replicas: 3}}}}
	add := func(keyspace string, states ...status.CopyState) {
		sh := status.ShardPlacement{Keyspace: keyspace}
		for _, state := range states {
			sh.Replicas = append(sh.Replicas, status.Replica{State: state})
		}
		p.Shards = append(p.Shards, sh)
	}
	add("a:", status.CopyServing)
	add("", status.CopyServing, status.CopyServing, status.CopyFilling, status.CopyLeaving)
	add("", status.CopyServing, status.CopyServing, status.CopyUnreachable)
	add("", status.CopyServing, status.CopyFilling, status.CopyUnreachable)
	add("", status.CopyFailing, status.CopyUnreachable, status.CopyUnreachable)
	p.Shards = JudgeShards(&p, 4)
	if got, want := *SumShards(&p), (status.Shards{All: 5, Unavailable: 1, Short: 2, Single: 1, Filling: 1, Waiting: 2, Wanted: 3, Fullness: `a: 0, "" 0`}); got != want {
		t.Errorf("%+v, want %+v", got, want)
	}
	p.Shards = JudgeShards(&p, 1)
	if got := SumShards(&p); got.Short != 0 {
		t.Errorf("with one controller %d shards lack a copy", got.Short)
	}
}

func TestFilled(t *testing.T) {
	const its = "the backend of n1 "
	const pending, warning = its + "lacks values, or is being checked for them", its + "cannot be backfilled: why"
	unlisted := &status.Repairs{Blocked: "why", Unlisted: true}
	for want, storage := range map[Fill]status.Storage{
		{}:                                       {},
		{Waits: pending}:                         {FillPending: true},
		{Waits: its + "is being filled from n2"}: {Repairs: &status.Repairs{FillFrom: "n2", Blocked: "why"}},
		{Waits: its + "is down: a", Blocked: true}:        {Stores: []status.Store{{Server: "a", Down: true}}},
		{Waits: warning, Blocked: true}:                   {Repairs: &status.Repairs{Blocked: "why"}},
		{Warning: warning, Blocked: true}:                 {Repairs: unlisted},
		{Waits: pending, Warning: warning, Blocked: true}: {Repairs: unlisted, FillPending: true},
	} {
		if got := Filled(&status.Summary{Name: "n1", Storage: storage}); got != want {
			t.Errorf("%+v, want %+v", got, want)
		}
	}
}

func TestReceivesOnlyWhatAPeerCanSupply(t *testing.T) {
	for source, want := range map[status.CopyState]bool{status.CopyServing: true, status.CopyLeaving: true, status.CopyUnreachable: false} {
		replicas := []status.Replica{{Controller: "n1", State: status.CopyFilling}, {Controller: "n2", State: source}}
		p := &status.Placement{Shards: []status.ShardPlacement{{Replicas: replicas}}}
		if err := Receives(p, "n1"); (err != nil) != want || Receives(p, "n2") != nil {
			t.Errorf("from a replica that is %s: %v", source, err)
		}
	}
}
