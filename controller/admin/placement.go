package admin

import (
	"context"
	"fmt"
	"net/http"
)

// Placement describes which controllers hold which shard.
type Placement struct {
	Epoch       uint64           `json:"epoch"` // grows by one with each change of the shard map
	Replicas    int              `json:"replicas"`
	Shards      []ShardPlacement `json:"shards"`
	Controllers []ControllerLoad `json:"controllers"`
	Keyspaces   Keyspaces        `json:"keyspaces"`
	Fit         *Fit             `json:"fit,omitempty"` // only on request
}

// Fit reports which known hashing best explains at which controllers a sample of keys has arrived.
type Fit struct {
	Keys    int     `json:"keys"`              // the number of keys in the sample
	Hashing string  `json:"hashing,omitempty"` // as a value of client-hashing; empty if none fits
	Share   float64 `json:"share"`             // the fraction of the keys that the best hashing explains, 0 to 1
	Summary string  `json:"summary"`           // for people
}

// Fitter is a [Sharding] that samples the keys of clients.
type Fitter interface {
	// Fit asks the controllers for their samples, and compares them with all known hashings.
	Fit(ctx context.Context) (*Fit, error)
}

// ShardPlacement describes one shard and its replicas.
type ShardPlacement struct {
	Shard    int       `json:"shard"`    // from 1
	Keyspace string    `json:"keyspace"` // its prefix
	Leader   string    `json:"leader,omitempty"`
	Items    int64     `json:"items"`
	Bytes    int64     `json:"bytes"`
	Replicas []Replica `json:"replicas"`
	// NoRoom is set if the shard needs another replica, which fits on no controller, as its keyspace does not evict.
	NoRoom bool `json:"no_room,omitempty"`
	// With client-hashing, Server is the address to which clients send the keys of the shard, and Home is the
	// controller at that address, if any.
	Server string `json:"server,omitempty"`
	Home   string `json:"home,omitempty"`
}

// Replica is a copy of a shard.
type Replica struct {
	Controller string `json:"controller"`
	// State is serving, filling (state transfer in progress), leaving (being replaced), failing
	// (usually for lack of a quorum) or unreachable.
	State string `json:"state"`
	Items int64  `json:"items"`
	Bytes int64  `json:"bytes"`
}

// The states of a Replica.
const (
	Serving     = "serving"
	Filling     = "filling"
	Leaving     = "leaving"
	Failing     = "failing"
	Unreachable = "unreachable"
)

// ControllerLoad sums up the replicas of one controller.
type ControllerLoad struct {
	Controller string `json:"controller"`
	Zone       string `json:"zone,omitempty"`
	Replicas   int    `json:"replicas"`
	Leads      int    `json:"leads"`
	Bytes      int64  `json:"bytes"`
	// Commands counts the commands of the controller's clients since its start, one for each key. Forwarded counts the
	// commands among them that were forwarded to a peer.
	Commands  uint64 `json:"commands"`
	Forwarded uint64 `json:"forwarded"`
}

// Resharding is the progress of a change from one shard to several.
type Resharding struct {
	Items  int64  `json:"items"`  // the number of items when the copy began
	Copied int64  `json:"copied"` // an item that changes is copied again
	Ended  bool   `json:"ended"`
	Error  string `json:"error,omitempty"` // why the cluster keeps its one shard
	// Evicted is the number of items that were evicted meanwhile. It is set with Ended.
	Evicted int64 `json:"evicted"`
}

// serveShards answers GET /shards, with fit=1 for a [Fit].
func (a *Server) serveShards(w http.ResponseWriter, r *http.Request) {
	s := a.c.Sharding()
	if s == nil {
		http.Error(w, "this cluster has one shard, and every controller has all keys", http.StatusNotFound)
		return
	}
	d, err := s.Placement(r.Context())
	if fitter, ok := s.(Fitter); ok && err == nil && r.FormValue("fit") == "1" {
		d.Fit, err = fitter.Fit(r.Context())
	}
	if err != nil {
		http.Error(w, err.Error(), http.StatusServiceUnavailable)
		return
	}
	answerJSON(w, d)
}

// serveReshard answers POST /shards, with shards, replicas or both, for `attune shards`.
func (a *Server) serveReshard(w http.ResponseWriter, r *http.Request) {
	q, err := shardsChange(r)
	if err != nil {
		http.Error(w, err.Error(), http.StatusBadRequest)
		return
	}
	var change uint64
	s := a.c.Sharding()
	// Shards first: changing the replicas moves shards, which blocks keyspace changes.
	if s != nil && q.Shards != 0 && q.Shards != a.keyspace(nil).Shards {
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
