package faults

import (
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/chromedp/chromedp/kb"

	"github.com/attunekv/attune/controller/admin"
	"github.com/attunekv/attune/controller/admin/web"
	"github.com/attunekv/attune/controller/telemetry"
	"github.com/attunekv/attune/internal/report/health"
	"github.com/attunekv/attune/internal/report/status"
)

// scene is a cluster as n1 would describe it, in states that a real one passes too quickly, or needs many processes for.
type scene struct {
	admin.ClusterView
	now      time.Time
	troubles []status.Trouble
	rooms    []status.Room
}

// newScene returns n healthy controllers at linearizable, each with a full cache and a minute of samples.
func newScene(n int) *scene {
	s := &scene{now: time.Date(2026, 1, 31, 12, 0, 0, 0, time.UTC)}
	s.Asked, s.KeysNeedToken = "n1", true
	members := make([]status.Member, n) // all views share it
	for i := range members {
		name := fmt.Sprint("n", i+1)
		members[i] = status.Member{Name: name, State: "ready", Role: "voter"}
		v := &web.View{
			Name: name, Level: linearizable, Now: s.now.UnixMilli(), Members: members, Connections: 10,
			Raft: &status.Raft{Role: "follower", Leader: "n2", Voters: n}, ReplaceAfter: status.MillisOf(10 * time.Minute),
			Backend: "embedded", Items: 5000, MemoryUsed: 127 << 20, MemoryLimit: 128 << 20}
		v.Samples = make(map[string][]status.Figure)
		for age := time.Minute; age >= 0; age -= telemetry.SampleEvery {
			v.SampledAt = append(v.SampledAt, s.now.Add(-age).UnixMilli())
			for name, f := range map[string]status.Figure{"reads": 900, "writes": 100, "keys_read": 900, "hits": .9, "evicted": 30, "memory": 127 << 20} {
				v.Samples[name] = append(v.Samples[name], f)
			}
		}
		s.Nodes = append(s.Nodes, web.PeerView{Name: name, View: v})
	}
	return s
}

// addKeyspace adds shards of 1 MiB, whose replicas are on neighbouring controllers.
func (s *scene) addKeyspace(prefix string, shards, replicas int) {
	if s.Shards == nil {
		s.Shards = new(status.Placement)
	}
	p := s.Shards
	p.Keyspaces.All = append(p.Keyspaces.All, status.Keyspace{Prefix: prefix, Level: linearizable, Shards: shards, Replicas: replicas})
	for i := range shards {
		sh := status.ShardPlacement{Shard: len(p.Shards) + 1, Keyspace: prefix, Items: 100, Bytes: 1 << 20}
		for r := range replicas {
			sh.Replicas = append(sh.Replicas, status.Replica{Controller: s.Nodes[(i+r)%len(s.Nodes)].Name, State: status.CopyServing, Items: sh.Items, Bytes: sh.Bytes})
		}
		p.Shards = append(p.Shards, sh)
	}
}

// fail makes controller number n, from 1, one that has been absent for that long.
func (s *scene) fail(n int, absent time.Duration) {
	node, member := &s.Nodes[n-1], &s.Nodes[0].View.Members[n-1]
	member.State, member.Since = "failed", s.now.Add(-absent).UnixMilli()
	node.Last, node.View, node.Error = node.View, nil, "connection refused"
	s.eachReplica(node.Name, func(r *status.Replica) { *r = status.Replica{Controller: r.Controller, State: status.CopyUnreachable} })
}

func (s *scene) eachReplica(controller string, change func(*status.Replica)) {
	if s.Shards == nil {
		return
	}
	for _, sh := range s.Shards.Shards {
		if i := slices.IndexFunc(sh.Replicas, func(r status.Replica) bool { return r.Controller == controller }); i >= 0 {
			change(&sh.Replicas[i])
		}
	}
}

// judge sets the verdicts as n1 would.
func (s *scene) judge() {
	c := status.Cluster{Own: s.Nodes[0].View.Summary, Troubles: s.troubles, Rooms: s.rooms}
	if s.Shards != nil {
		s.Shards.Shards = health.JudgeShards(s.Shards, len(s.Nodes))
		c.Shards = health.SumShards(s.Shards)
	}
	s.Verdict = health.Judge(&c)
}

// viewer is a browser and a server of the page, with the scene that was set last.
type viewer struct {
	*browser
	addr string

	mu   sync.Mutex // guards body
	body []byte
}

func newViewer(t *testing.T) *viewer {
	v := &viewer{browser: newBrowser(t)}
	mux := http.NewServeMux()
	web.HandleFiles(mux)
	mux.HandleFunc("GET /api/cluster", func(w http.ResponseWriter, r *http.Request) {
		v.mu.Lock()
		defer v.mu.Unlock()
		web.Answer(w, r, v.body)
	})
	mux.HandleFunc("GET /shards", func(w http.ResponseWriter, r *http.Request) {
		if err := json.NewEncoder(w).Encode(status.Placement{Fit: &status.Fit{Summary: "It was asked for " + r.URL.RawQuery}}); err != nil {
			t.Error(err)
		}
	})
	server := httptest.NewServer(mux)
	t.Cleanup(server.Close)
	v.addr = server.Listener.Addr().String()
	return v
}

// set changes what the open page gets next.
func (v *viewer) set(s *scene) {
	v.t.Helper()
	s.judge()
	body, err := json.Marshal(s.ClusterView)
	if err != nil {
		v.t.Fatal(err)
	}
	v.mu.Lock()
	defer v.mu.Unlock()
	v.body = body
}

// play opens the page anew.
func (v *viewer) play(s *scene) {
	v.t.Helper()
	v.set(s)
	v.open(v.addr)
	v.shows(`!document.getElementById('all').hidden`)
}

// The parts share a browser, as starting one costs more than all of them.
func TestPageOfScenes(t *testing.T) {
	beside(t)
	v := newViewer(t)
	for _, check := range []func(*viewer){checkStatus, checkFullKeyspace, checkFullBackend, checkRepairTime, checkFigures, checkShardGrid, checkHops, checkEvents} {
		check(v)
	}
	v.clean() // also: a page without the token has not requested /top, which the server lacks
}

// The top of the page tells whether all data is served, what lacks a copy, and when that is repaired.
func checkStatus(v *viewer) {
	for _, c := range []struct {
		controllers int
		change      func(*scene)
		want        []string
	}{
		{1, func(*scene) {}, []string{"✓ All data is served", "Each key has one copy", "✓ Nothing to repair"}},
		{3, func(s *scene) { s.fail(3, time.Minute) }, []string{"✓ All data is served", "2 of 3 copies", "one more failure costs the quorum.", "When n3 is back"}},
		{3, func(s *scene) {
			s.fail(2, time.Minute)
			s.fail(3, time.Minute)
			s.Nodes[0].View.Health = "no quorum"
		}, []string{"✕ No controller is ready", "n1: no quorum", "1 of 3 copies", "When n2, n3 are back"}},
		{3, func(s *scene) { s.Nodes[0].View.Health = "clock skew" }, []string{"✕ n1 does not serve", "2 of 3 controllers are ready", "When n1 is ready"}},
		{3, func(s *scene) { s.Nodes[2].View, s.Nodes[2].Error = nil, "it has sent no figures" }, []string{"Each key has 3 copies", "charts lack n3", "no figures"}},
		{3, func(s *scene) {
			s.troubles = []status.Trouble{{Controller: "n2", Kind: "backend_down"}, {Controller: "n3", Kind: "writes_refused"}}
		}, []string{"A backend server of n2 is down", "n3 rejects writes"}},
		{4, func(s *scene) {
			s.addKeyspace("", 8, 3)
			s.fail(4, 2*time.Minute)
		}, []string{"✓ All data is served", "6 of 8 shards lack a copy", "Shards 2–4, 6–8.", "Within 10m"}},
		{3, func(s *scene) {
			s.addKeyspace("", 2, 3)
			s.fail(3, time.Hour)
		}, []string{"2 of 2 shards lack a copy", "When a controller is back, or added"}},
		{4, func(s *scene) {
			s.addKeyspace("", 1, 3)
			s.addKeyspace("img:", 4, 1)
			s.fail(4, time.Minute)
		}, []string{"✕ 1 of 5 shards is not served", `Shard 5, in "img:".`, "When enough controllers are back"}},
		{4, func(s *scene) {
			s.addKeyspace("", 1, 2)
			s.fail(2, time.Second)
			s.eachReplica("n1", func(r *status.Replica) { r.State = status.CopyFailing })
		}, []string{"✕ 1 of 1 shard is not served"}},
	} {
		s := newScene(c.controllers)
		c.change(s)
		v.play(s)
		v.says("#status", c.want...)
	}
}

func checkFullKeyspace(v *viewer) {
	s := newScene(1)
	s.addKeyspace("session:", 1, 1)
	s.addKeyspace("", 1, 1)
	s.Nodes[0].View.MemoryUsed /= 10
	s.Shards.Keyspaces.All[0].Full = 99
	s.troubles = []status.Trouble{{Controller: "n1", Kind: "full", Detail: "session:"}}
	v.play(s)
	v.says("#status[data-kind=fair]", "Degraded: keyspace session: is full.")
	v.says("#figure-memory", "99 %", "session:")
	v.says("#shards", "99 % full")
}

func checkFullBackend(v *viewer) {
	s := newScene(1)
	own := s.Nodes[0].View
	own.MemoryUsed, own.BackendUsed, own.BackendCapacity = 1<<20, 54<<20, 54<<20
	own.Samples["backend"] = slices.Repeat([]status.Figure{54 << 20}, len(own.SampledAt))
	s.rooms = []status.Room{{Controller: "n1", Limit: "servers", Evicts: true, Shards: []int{0}, Servers: []status.Server{{Down: true}}}}
	v.play(s)
	v.says("#status[data-kind=bad]", "✕ Not all values are served", "evicted to fit the backend of n1")
	v.says("#figure-memory", "100 %", "of 54 MiB")
	v.says("#figure-items", "54 MiB")
	v.says("#charts #chart-backend", "limit 54 MiB")
}

// The time that copying still takes is extrapolated from its progress.
func checkRepairTime(v *viewer) {
	s := newScene(3)
	s.addKeyspace("", 4, 3)
	s.eachReplica("n3", func(r *status.Replica) { r.State, r.Bytes = status.CopyFilling, 0 })
	v.play(s)
	v.says("#repair", "Copying now", "4 shards are being copied", "Left to copy: 4 MiB.")
	s.Nodes[0].View.Now += 10_000
	s.eachReplica("n3", func(r *status.Replica) { r.Bytes = 1 << 18 })
	v.set(s)
	v.says("#repair", "Left to copy: 3 MiB, about 30 s.")
}

// The key figures count no copy twice, and can be read: the axes are not cut, and numbers stand under their heads.
func checkFigures(v *viewer) {
	s := newScene(3)
	old := s.Nodes[2].View // with twice the gets and a wrong clock
	old.Now += time.Hour.Milliseconds()
	for i := range old.SampledAt {
		old.SampledAt[i] += time.Hour.Milliseconds()
		old.Samples["reads"][i], old.Samples["hits"][i] = 1800, .5
		old.Samples["keys_read"][i] = 1800
	}
	s.Nodes[0].View.UnusedStay, s.Nodes[1].View.UnusedStay = 600_000, 300_000
	v.play(s)
	v.says("#figure-evicted", "unused items stay 5 min")
	for id, want := range map[string]string{"commands": "3900", "hits": "70.0 %", "items": "5000", "evicted": "30", "memory": "99 %", "connections": "30"} {
		v.shows(fmt.Sprintf(`%s === %q`, text("#figure-"+id+" dd"), want))
	}
	v.says("#chart-reads .reading", "3600")
	v.says("#chart-memory", "limit 128 MiB")
	for _, width := range []int64{phoneWidth, desktopWidth} {
		v.resize(width, 900)
		v.shows(text("#chart-memory .values span") + ` === '128 MiB' && [...document.querySelectorAll('#charts .values span')].every((label) =>
			label.scrollWidth <= label.clientWidth && label.getBoundingClientRect().left >= label.closest('figure').getBoundingClientRect().left)`)
	}
	v.shows(`[...document.querySelectorAll('td.number')].every((cell) => {
		const head = cell.closest('table').tHead.rows[0].cells[cell.cellIndex];
		return getComputedStyle(head).textAlign === 'right' && head.getBoundingClientRect().right === cell.getBoundingClientRect().right;
	}) && document.querySelectorAll('#now td.number').length > 30`)

	s = newScene(4)
	s.addKeyspace("", 8, 2)
	s.fail(4, 0) // its samples are still in the charts, and no longer in the figures
	v.play(s)
	v.shows(text("#figure-items dd") + ` === '800' && ` + text("#figure-evicted dd") + ` === '60'`)
	v.shows(`document.querySelector('#chart-evicted .plot').ariaLabel === 'Evictions: 60; at most 60'`)
}

// Many shards take little room, below the charts, and the keyboard reaches each.
func checkShardGrid(v *viewer) {
	s := newScene(4)
	s.addKeyspace("", 64, 3)
	s.addKeyspace("<b>\u202e:", 2, 2)
	s.fail(4, time.Minute)
	v.play(s)
	v.counts("#shards .shard", 66)
	v.counts("#shards .shard.fair", 48)
	v.says("#shards .keyspace + .keyspace h3", `<b>\xe2\x80\xae:`)
	if high := v.number(`document.getElementById('shards').offsetHeight`); high > 300 {
		v.t.Errorf("the grid of 66 shards is %v px high", high)
	}
	if top := v.number(`document.getElementById('charts').getBoundingClientRect().top + scrollY`); top > 600 {
		v.t.Errorf("the charts begin at %v px", top)
	}
	v.types(`#shards input[value="2"]`, kb.ArrowRight)
	v.says("#shard", "Shard 3", "2 of 3 copies", "n4 ✕ unreachable")
	// An update leaves the focus and the choice alone.
	s.Shards.Shards[2].Items = 777
	v.set(s)
	v.says("#shard", "Shard 3", "777 items")
	v.shows(`document.activeElement.value === '3'`)
	v.usable()
}

// The share of hops is that of the last seconds, without a controller that has restarted, or does not count them.
func checkHops(v *viewer) {
	s := newScene(4)
	s.addKeyspace("", 4, 2)
	s.Shards.Keyspaces.All[0].ClientHashing = "memcached://a:1,b:1?hash=ketama"
	s.Shards.Shards[0].Server = "b:1"
	s.Shards.Controllers = []status.ControllerLoad{
		{Controller: "n1", Commands: 1000, Forwarded: 900}, {Controller: "n2", Commands: 1000}, {Controller: "n3", Commands: 1000}, {Controller: "n4"},
	}
	v.play(s)
	v.says("#hops", "memcached://a:1,b:1?hash=ketama", "No controller matches b:1")
	s.Shards.Controllers = []status.ControllerLoad{
		{Controller: "n1", Commands: 1100, Forwarded: 910}, {Controller: "n2", Commands: 1300}, {Controller: "n3", Commands: 50, Forwarded: 50}, {Controller: "n4"},
	}
	v.set(s)
	v.says("#figure-hops", "2.5 %")
	v.types("#find-fit", "\r")
	v.says("#fit", "fit=1")
}

// Lines about many shards, and the same line of many controllers, are one event, which the charts mark.
func checkEvents(v *viewer) {
	s := newScene(3)
	failed := s.now.Add(-time.Minute)
	for _, n := range s.Nodes {
		n.View.Events = []status.Event{{Time: failed, Level: "warn", Text: "a controller stopped responding; name <i>n4</i>", Times: 1}}
	}
	own, old := s.Nodes[0].View, s.Nodes[1].View
	own.Events = append(own.Events, status.Event{Time: s.now, Since: failed, Level: "info", Text: "copying a shard; shard 64; to n3", Times: 2, Shards: []int{63, 64}})
	for shard := 1; shard <= 62; shard++ {
		old.Events = append(old.Events, status.Event{Time: s.now, Level: "info", Text: fmt.Sprintf("copying a shard; shard %d; to n1", shard), Times: 1, Shards: []int{shard}})
	}
	v.play(s)
	v.counts("#events tbody tr", 2)
	v.says("#events tbody tr:first-child", "n1 and n2", "copying a shard; 64 shards: 1–64")
	v.says("#events tbody tr:last-child", "n1, n2 and n3", "name <i>n4</i>")
	v.counts("#chart-reads line.event.fair", 1)
	for range time.Minute / telemetry.SampleEvery {
		v.types("#history", kb.ArrowLeft)
	}
	v.says("#moment", "a controller stopped responding")
}
