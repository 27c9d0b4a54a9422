package admin

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"sync"
	"sync/atomic"
	"time"

	"github.com/attunekv/attune/cluster"
	"github.com/attunekv/attune/consistency"
	"github.com/attunekv/attune/controller/admin/web"
	"github.com/attunekv/attune/kvadapter"
)

// handleWeb serves the web page, and its data as JSON. /api/node is the status of this controller, and /api/cluster is
// the status of all controllers that this one can reach. /api/health is only the verdict of the latter.
func (a *Server) handleWeb(mux *http.ServeMux) {
	web.HandleFiles(mux)
	mux.HandleFunc("GET /api/node", a.whileOpen(func(w http.ResponseWriter, r *http.Request) {
		behind := r.URL.Query().Has("check") && a.checkReplicas(r.Context())
		v := a.view()
		v.FillPending = v.FillPending || behind
		web.Answer(w, r, encode(v))
	}))
	mux.HandleFunc("GET /api/cluster", a.whileOpen(func(w http.ResponseWriter, r *http.Request) {
		web.Answer(w, r, a.peers.view())
	}))
	if a.o.Verdict != nil {
		mux.HandleFunc("GET /api/health", a.whileOpen(func(w http.ResponseWriter, r *http.Request) {
			web.Answer(w, r, encode(a.o.Verdict()))
		}))
	}
}

// checkReplicas has all replicas look for losses in their cache servers now, which they otherwise do once a second. It
// reports whether one lacks writes of a peer, whose backend may then have the only copy of their values.
func (a *Server) checkReplicas(ctx context.Context) (behind bool) {
	began := time.Now()
	var lacks atomic.Bool
	var checking sync.WaitGroup
	for _, sh := range a.c.Shards() {
		checking.Go(func() {
			if g, ok := sh.Engine.(consistency.Gossiping); ok && g.LacksChanges(ctx) {
				lacks.Store(true)
			}
			sh.Replica.Values.Check(ctx, time.Since(began))
		})
	}
	checking.Wait()
	return lacks.Load()
}

// encode returns v as JSON. It panics if JSON cannot represent v.
func encode(v any) []byte {
	body, err := json.Marshal(v)
	if err != nil {
		panic(err)
	}
	return body
}

// view returns the current status of this controller. Until there is an engine, most of it is empty.
func (a *Server) view() web.View {
	now, settings := time.Now(), a.c.Settings()
	v := web.View{
		Name: a.o.Name, Version: a.o.Version, Level: a.keyspace(nil).Level,
		Now: now.UnixMilli(), Uptime: int64(now.Sub(a.started) / time.Second),
		Listen: a.o.Listen, Connections: a.c.Counts().Connections,
		MemoryLimit: settings.MemoryLimit, Backend: settings.Backend, Events: a.o.Events.List(), Unprotected: settings.Unprotected,
		MemoryWarning: settings.MemoryWarning, CopiesWarning: settings.CopiesWarning,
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
	if s := a.c.Sharding(); s != nil {
		v.ReplaceAfter = a.o.ReplaceAfter.Milliseconds()
		if err := s.Unserved(); err != nil {
			v.Unserved = err.Error()
		}
	}
	v.SampledAt, v.Samples = a.samples.ring.Columns()
	v.Members = a.members()
	a.samples.setSince(&v)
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
	v.BackendUsed, v.BackendCapacity = r.BackendBytes, r.Capacity
	v.UnusedStay = unusedStay(shards).Milliseconds()
	for _, sh := range shards {
		complete, _ := sh.Replica.Missing.Completeness()
		if r, ok := sh.Engine.(consistency.Repairing); ok {
			complete = !r.Repairs().Fill.Pending
		}
		v.FillPending = v.FillPending || !complete
	}
	v.Buffers = a.buffers(&r)
	for _, st := range backendStats(shards) {
		v.BackendStats = append(v.BackendStats, web.Stat{Name: st.Name, Value: st.Value})
	}
	v.Stores = a.samples.newestStores(backendServers(shards))
	if st, ok := a.repairs(); ok {
		v.Repairs = &web.Repairs{
			Waiting: st.Waiting, NotTaken: st.Lost, Asked: st.Asked, Repaired: st.Found,
			FillFrom: st.Fill.From, Looked: st.Fill.Looked, Of: st.Fill.Of, Lacking: st.Fill.Lacking, Filled: st.Fill.Fetched,
			Blocked: st.Fill.Blocked, NoStats: st.Fill.NoStats,
		}
	}
	for _, d := range a.c.DiskSpace().Disks() {
		v.Disks = append(v.Disks, web.Disk(d))
	}
	return v
}

// setSince records in v since when this controller and each member have been in their current states.
func (s *samples) setSince(v *web.View) {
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
func (s *samples) newestStores(servers []kvadapter.Server) (all []web.Store) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, server := range servers {
		v := web.Store{Server: server.Addr, Down: server.Down, Errors: server.Errors, P50: web.None, P99: web.None}
		for _, sampled := range s.stores {
			if sampled.Server == server.Addr {
				v.P50, v.P99 = sampled.P50, sampled.P99
			}
		}
		all = append(all, v)
	}
	return all
}

func orderedViewOf(st consistency.Status) *web.Ordered {
	return &web.Ordered{
		Role: st.Role, Leader: st.Leader, Term: st.Term, Commit: st.Commit, Applied: st.Applied, Voters: st.Voters,
		Pending: st.Pending, Leaderless: st.Leaderless.Milliseconds(), Refused: st.Refused,
	}
}

func gossipViewOf(st consistency.GossipStatus) *web.Gossip {
	return &web.Gossip{
		Skew: st.Skew.Milliseconds(), Tombstones: st.Tombstones, Waits: st.Waits, HeldBack: st.Held,
		Reconciles: st.Reconciles, Differing: st.Differing, TooFar: st.TooFar,
	}
}
