package admin

import (
	"context"
	"net/http"
)

// Placement says which controllers hold which shard.
type Placement struct {
	Epoch       uint64           `json:"epoch"` // how often it has changed
	Replicas    int              `json:"replicas"`
	Shards      []ShardPlacement `json:"shards"`
	Controllers []ControllerLoad `json:"controllers"`
}

// ShardPlacement is one shard.
type ShardPlacement struct {
	Shard    int       `json:"shard"` // from 1
	Leader   string    `json:"leader,omitempty"`
	Items    int64     `json:"items"`
	Bytes    int64     `json:"bytes"`
	Replicas []Replica `json:"replicas"`
}

// Replica is a copy of a shard.
type Replica struct {
	Controller string `json:"controller"`
	// State is serving, filling (it has not everything yet), leaving (another one takes its place) or
	// unreachable.
	State string `json:"state"`
	Items int64  `json:"items"`
}

// The states of a Replica.
const (
	Serving     = "serving"
	Filling     = "filling"
	Leaving     = "leaving"
	Unreachable = "unreachable"
)

// ControllerLoad is what a controller has of all shards.
type ControllerLoad struct {
	Controller string `json:"controller"`
	Zone       string `json:"zone,omitempty"`
	Replicas   int    `json:"replicas"`
	Leads      int    `json:"leads"`
	Bytes      int64  `json:"bytes"`
}

// serveShards answers GET /shards.
func (a *Server) serveShards(w http.ResponseWriter, r *http.Request) {
	ctx, cancel := context.WithTimeout(r.Context(), explainPatience)
	defer cancel()
	defer context.AfterFunc(a.ctx, cancel)()
	d, err := a.c.Placement(ctx)
	switch {
	case err != nil:
		http.Error(w, err.Error(), http.StatusServiceUnavailable)
	case d == nil:
		http.Error(w, "this cluster has one shard, and every controller has all keys", http.StatusNotFound)
	default:
		answerJSON(w, d)
	}
}
