package admin

import (
	"context"
	"encoding/json"
	"net/http"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/attunekv/attune/consistency"
	"github.com/attunekv/attune/controller/admin/web"
	"github.com/attunekv/attune/internal/report/health"
	"github.com/attunekv/attune/internal/report/status"
)

// viewSections are those of a [web.View].
const viewSections = status.WithSummary | status.WithHistory

// handleWeb serves the web page, and its data as JSON. /api/node is the status of this controller, and /api/cluster is
// the status of all controllers that this one can reach. /api/health is only the verdict of the latter.
// /api/applications is the table of applications and proxies.
func (a *Server) handleWeb(mux *http.ServeMux) {
	web.HandleFiles(mux)
	mux.HandleFunc("GET /api/node", a.whileOpen(func(w http.ResponseWriter, r *http.Request) {
		behind, sections := false, viewSections
		if r.URL.Query().Has("check") { // for attune ready --filled
			behind = a.CheckReplicas(r.Context())
			sections |= status.WithSurplus
		}
		own := a.c.Status(r.Context(), status.Request{Sections: sections})
		own.Summary.FillPending = own.Summary.FillPending || behind
		web.Answer(w, r, encode(web.ViewOf(own)))
	}))
	mux.HandleFunc("GET /api/cluster", a.whileOpen(func(w http.ResponseWriter, r *http.Request) {
		web.Answer(w, r, a.peers.view())
	}))
	mux.HandleFunc("GET /api/applications", a.private(a.whileOpen(a.serveApplications)))
	mux.HandleFunc("GET /api/health", a.whileOpen(func(w http.ResponseWriter, r *http.Request) {
		web.Answer(w, r, encode(health.Judge(&a.c.Survey(r.Context(), health.Needs).Cluster)))
	}))
}

// CheckReplicas has all replicas look for losses in their cache servers now, which they otherwise do once a second. It
// reports whether one lacks writes of a peer, whose backend may then have the only copy of their values. While a server
// is down, it checks nothing and reports true, as each replica would wait for that server's timeout.
func (a *Server) CheckReplicas(ctx context.Context) (behind bool) {
	own := a.c.Status(ctx, status.Request{Sections: status.WithSummary}).Summary
	if slices.ContainsFunc(own.Stores, func(s status.Store) bool { return s.Down }) {
		return true
	}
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
