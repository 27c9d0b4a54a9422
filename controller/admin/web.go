package admin

import (
	"compress/gzip"
	"embed"
	"encoding/json"
	"fmt"
	"net/http"
	"strings"
	"time"

	"github.com/attunekv/attune/cluster"
	"github.com/attunekv/attune/consistency"
	"github.com/attunekv/attune/kvadapter"
)

//go:embed web
var webFiles embed.FS

// webPolicy lets the page load what this controller serves, and nothing else: no
// script within it runs, whatever a name or a line of the log may contain.
const webPolicy = "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; connect-src 'self'; " +
	"base-uri 'none'; form-action 'none'; frame-ancestors 'none'"

// handleWeb serves the web page, and its data as JSON: /api/node is the status of this controller,
// /api/cluster that of all, as far as this one reaches them.
func (a *Server) handleWeb(mux *http.ServeMux) {
	file := func(pattern, name string) {
		mux.HandleFunc("GET "+pattern, func(w http.ResponseWriter, r *http.Request) {
			h := w.Header()
			h.Set("Content-Security-Policy", webPolicy)
			h.Set("X-Content-Type-Options", "nosniff")
			h.Set("Referrer-Policy", "no-referrer")
			h.Set("Cache-Control", "no-cache") // the next release may have another page
			http.ServeFileFS(w, r, webFiles, "web/"+name)
		})
	}
	file("/{$}", "index.html")
	for _, name := range []string{"page.js", "charts.js", "page.css", "icon.svg"} {
		file("/web/"+name, name)
	}
	mux.HandleFunc("GET /api/node", a.whileOpen(func(w http.ResponseWriter, r *http.Request) {
		answerView(w, r, encode(a.view()))
	}))
	mux.HandleFunc("GET /api/cluster", a.whileOpen(func(w http.ResponseWriter, r *http.Request) {
		answerView(w, r, a.peers.view())
	}))
}

// answerView sends a view, which pages request every other second, and peers every second:
// compressed if the client accepts that.
func answerView(w http.ResponseWriter, r *http.Request, body []byte) {
	h := w.Header()
	h.Set("Content-Type", "application/json")
	h.Set("X-Content-Type-Options", "nosniff")
	h.Set("Cache-Control", "no-store")
	if !acceptsGzip(r.Header.Get("Accept-Encoding")) {
		_, _ = w.Write(body) // an error: the client is gone
		return
	}
	h.Set("Content-Encoding", "gzip")
	packed := gzip.NewWriter(w)
	_, _ = packed.Write(body)
	_ = packed.Close()
}

// acceptsGzip reads an Accept-Encoding header.
func acceptsGzip(header string) bool {
	for part := range strings.SplitSeq(header, ",") {
		name, quality, _ := strings.Cut(part, ";")
		if strings.TrimSpace(name) == "gzip" {
			_, zero, _ := strings.Cut(quality, "=")
			return zero == "" || strings.Trim(zero, " 0.") != ""
		}
	}
	return false
}

// encode encodes values that JSON can represent.
func encode(v any) []byte {
	body, err := json.Marshal(v)
	if err != nil {
		panic(err)
	}
	return body
}

// View is the response to /api/node: the status of this controller, and of peers as it knows them.
type View struct {
	Name        string       `json:"name"`
	Version     string       `json:"version"`
	Level       string       `json:"level"`
	Cluster     string       `json:"cluster"`      // its id; empty without one
	Health      string       `json:"health"`       // why the level is not served; empty if it is
	HealthSince int64        `json:"health_since"` // unix milliseconds; 0: not known
	Now         int64        `json:"now"`          // unix milliseconds
	Uptime      int64        `json:"uptime"`       // seconds
	Listen      []string     `json:"listen"`
	Unprotected string       `json:"unprotected,omitempty"` // ports that accept plain text from other machines
	Connections int64        `json:"connections"`
	Members     []memberInfo `json:"members"` // this one included; none if it is alone
	Ordered     *orderedView `json:"ordered,omitempty"`
	Gossip      *gossipView  `json:"gossip,omitempty"`

	Items         int64        `json:"items"`
	MemoryUsed    int64        `json:"memory_used"` // bytes
	MemoryWarning string       `json:"memory_warning,omitempty"`
	MemoryLimit   int64        `json:"memory_limit"` // bytes; 0 is none
	Buffers       []bufferView `json:"buffers"`
	Evicted       uint64       `json:"evicted"`
	Backend       string       `json:"backend"`
	BackendStats  []statView   `json:"backend_stats"`
	Stores        []storeView  `json:"stores"` // servers of the backend
	Repairs       *repairView  `json:"repairs,omitempty"`
	Disks         []diskView   `json:"disks"`

	SampledAt []int64             `json:"sampled_at"` // unix milliseconds, oldest first
	Samples   map[string][]figure `json:"samples"`    // see figureNames; null is none
	Events    []Event             `json:"events"`     // newest first
}

type orderedView struct {
	Role       string `json:"role"`
	Leader     string `json:"leader"` // empty if none is known
	Term       uint64 `json:"term"`
	Commit     uint64 `json:"commit"`
	Applied    uint64 `json:"applied"`
	Voters     int    `json:"voters"`
	Pending    int    `json:"pending"`
	Leaderless int64  `json:"leaderless"` // milliseconds
	Refused    uint64 `json:"refused"`    // changes that did not apply
}

type gossipView struct {
	Skew       int64  `json:"skew"` // milliseconds
	Tombstones int    `json:"tombstones"`
	Waits      string `json:"waits"` // why tombstones are not collected; empty if they are
	HeldBack   int    `json:"held_back"`
	Reconciles uint64 `json:"reconciles"`
	Differing  uint64 `json:"differing"` // keys, in the last reconciliation
	TooFar     uint64 `json:"too_far_ahead"`
}

type statView struct {
	Name  string `json:"name"`
	Value int64  `json:"value"`
}

type storeView struct {
	Server string `json:"server"`
	Down   bool   `json:"down"`
	Errors int64  `json:"errors"`
	P50    figure `json:"p50"` // milliseconds, of the last sample
	P99    figure `json:"p99"`
}

type repairView struct {
	Waiting  int64  `json:"waiting"` // bytes in the write-behind queue
	NotTaken int64  `json:"not_taken"`
	Asked    int64  `json:"asked"`
	Repaired int64  `json:"repaired"`
	FillFrom string `json:"fill_from"` // empty if no backfill is in progress
	Looked   int64  `json:"fill_looked"`
	Of       int64  `json:"fill_of"`
	Lacking  int64  `json:"fill_lacking"`
	Filled   int64  `json:"filled"`
	Blocked  string `json:"fill_blocked"`  // why no backfill can run; empty if one can
	NoStats  bool   `json:"fill_no_stats"` // that reason is a proxy without statistics
}

type diskView struct {
	Dir     string `json:"dir"`
	Free    uint64 `json:"free"` // bytes
	Total   uint64 `json:"total"`
	Reserve uint64 `json:"reserve"` // with less free, writes are rejected
}

// view returns the status now. Before there is an engine, most of it is empty.
func (a *Server) view() View {
	now, settings := time.Now(), a.c.Settings()
	v := View{
		Name: a.o.Name, Version: a.o.Version, Level: a.keyspace(nil).Level,
		Now: now.UnixMilli(), Uptime: int64(now.Sub(a.started) / time.Second),
		Listen: a.o.Listen, Connections: a.c.Counts().Connections,
		MemoryLimit: settings.MemoryLimit, Backend: settings.Backend, Events: a.o.Events.List(), Unprotected: settings.Unprotected,
		MemoryWarning: settings.MemoryWarning,
	}
	if c := a.c.Cluster(); c != nil {
		v.Listen = nil
		for _, m := range c.Members() {
			if m.Self && m.Cluster != 0 {
				v.Cluster = fmt.Sprintf("%016x", m.Cluster)
			}
		}
		for _, addr := range a.o.Listen {
			v.Listen = append(v.Listen, cluster.Reachable(addr, c.PeerAddr()))
		}
	}
	if err := a.c.Ready(); err != nil {
		v.Health = err.Error()
	}
	v.SampledAt, v.Samples = a.samples.columns()
	v.Members = a.members()
	a.samples.observations(&v)
	shards := a.c.Shards()
	if shards == nil {
		return v
	}
	if g, ok := a.group(); ok {
		v.Ordered = orderedViewOf(g.Status())
	} else if s, ok := a.gossiping(); ok {
		v.Gossip = gossipViewOf(s.Status())
	}
	r := ReplicaStats(shards)
	v.Items, v.MemoryUsed, v.Evicted = int64(r.Items), int64(r.UsedBytes), uint64(r.Evicted)
	v.Buffers = a.buffers(&r)
	for _, st := range backendStats(shards) {
		v.BackendStats = append(v.BackendStats, statView{st.Name, st.Value})
	}
	v.Stores = a.samples.newestStores(backendServers(shards))
	if st, ok := a.repairs(); ok {
		v.Repairs = &repairView{
			Waiting: st.Waiting, NotTaken: st.Lost, Asked: st.Asked, Repaired: st.Found,
			FillFrom: st.Fill.From, Looked: st.Fill.Looked, Of: st.Fill.Of, Lacking: st.Fill.Lacking, Filled: st.Fill.Fetched,
			Blocked: st.Fill.Blocked, NoStats: st.Fill.NoStats,
		}
	}
	for _, d := range a.c.DiskSpace().Disks() {
		v.Disks = append(v.Disks, diskView(d))
	}
	return v
}

// observations sets since when states hold.
func (s *samples) observations(v *View) {
	s.mu.Lock()
	defer s.mu.Unlock()
	v.HealthSince = s.health.millis()
	for i := range v.Members {
		m := &v.Members[i]
		if o := s.known[m.Name]; o.state == m.State || (o.state == stateLeft && m.State == stateFailed) {
			m.Since = o.millis()
		}
	}
}

// newestStores lists servers with their latencies in the newest sample.
func (s *samples) newestStores(servers []kvadapter.Server) (all []storeView) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, server := range servers {
		v := storeView{Server: server.Addr, Down: server.Down, Errors: server.Errors, P50: none, P99: none}
		for _, sampled := range s.stores {
			if sampled.Server == server.Addr {
				v.P50, v.P99 = sampled.P50, sampled.P99
			}
		}
		all = append(all, v)
	}
	return all
}

func orderedViewOf(st consistency.Status) *orderedView {
	return &orderedView{
		Role: st.Role, Leader: st.Leader, Term: st.Term, Commit: st.Commit, Applied: st.Applied, Voters: st.Voters,
		Pending: st.Pending, Leaderless: st.Leaderless.Milliseconds(), Refused: st.Refused,
	}
}

func gossipViewOf(st consistency.GossipStatus) *gossipView {
	return &gossipView{
		Skew: st.Skew.Milliseconds(), Tombstones: st.Tombstones, Waits: st.Waits, HeldBack: st.Held,
		Reconciles: st.Reconciles, Differing: st.Differing, TooFar: st.TooFar,
	}
}
