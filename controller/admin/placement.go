package admin

import (
	"fmt"
	"net/http"
)

// serveShards answers GET /shards, with fit=1 for a [status.Fit].
func (a *Server) serveShards(w http.ResponseWriter, r *http.Request) {
	s := a.c.Sharding()
	if s == nil {
		http.Error(w, "this cluster has one shard, and every controller has all keys", http.StatusNotFound)
		return
	}
	d, err := s.Placement(r.Context())
	if err == nil && r.FormValue("fit") == "1" {
		d.Fit, err = s.Fit(r.Context())
	}
	if err != nil {
		http.Error(w, err.Error(), http.StatusServiceUnavailable)
		return
	}
	answerJSON(w, d)
}

// serveReshard answers POST /shards, with shards, replicas or both, for `attune shards`. A change that may evict
// needs evict=1.
func (a *Server) serveReshard(w http.ResponseWriter, r *http.Request) {
	q, err := shardsChange(r)
	if err != nil {
		http.Error(w, err.Error(), http.StatusBadRequest)
		return
	}
	var change uint64
	s := a.c.Sharding()
	if q.Shards != 0 || q.Replicas != 0 {
		err = a.checkEvictions(r, q)
	}
	// Shards first: changing the replicas moves shards, which blocks keyspace changes.
	if err == nil && s != nil && q.Shards != 0 && q.Shards != a.keyspace(nil).Shards {
		change, err = s.SetKeyspace(r.Context(), "", []string{fmt.Sprint("shards=", q.Shards)})
	}
	if err == nil {
		err = a.c.Reshard(a.ctx, q.Shards, q.Replicas)
	}
	if err != nil {
		http.Error(w, "not executed: "+err.Error(), http.StatusConflict)
		return
	}
	answerJSON(w, map[string]any{"resharding": s == nil, "change": change})
}

// serveResharding answers GET /shards/progress.
func (a *Server) serveResharding(w http.ResponseWriter, _ *http.Request) {
	if st := a.c.Resharding(); st != nil {
		answerJSON(w, st)
		return
	}
	http.Error(w, "this controller has not resharded the cluster since its start: see attune show shards", http.StatusNotFound)
}
