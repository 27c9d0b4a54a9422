package admin

import (
	"cmp"
	"errors"
	"fmt"
	"net/http"
	"strings"

	"github.com/attunekv/attune/consistency/keyspace"
)

// Keyspaces is the keyspace table of a cluster.
type Keyspaces struct {
	Version uint64         `json:"version"`
	Setting string         `json:"setting"` // the table with all options, in the syntax of the setting keyspaces
	All     []Keyspace     `json:"all"`     // the longest prefix first
	Last    KeyspaceChange `json:"last_change"`
}

// Keyspace describes one keyspace: its settings, its size and its health.
type Keyspace struct {
	Prefix   string `json:"prefix"`
	Level    string `json:"level"`
	Backend  string `json:"backend,omitempty"`
	Shards   int    `json:"shards"`
	Replicas int    `json:"replicas"`
	Memory   int    `json:"memory"` // percent of memory-limit
	Items    int64  `json:"items"`
	Bytes    int64  `json:"bytes"`
	Failing  bool   `json:"failing"`  // a shard has no replica that serves its level
	Fallback bool   `json:"fallback"` // a replica has no quorum, and serves reads all the same
	// Full is the percentage that it uses of the room that it can get, in the resource where that is highest.
	Full int64 `json:"full"`
	// Bound is the percentage of its cache servers that a keyspace without eviction may take; 0 for any other.
	Bound int `json:"bound,omitempty"`
	// Holders is the number of controllers that have a replica of one of its shards.
	Holders int `json:"holders"`
	// ClientHashing is the URL of the option client-hashing, if it is set.
	ClientHashing string `json:"client_hashing,omitempty"`
}

// KeyspaceChange is the progress of a change of the table.
type KeyspaceChange struct {
	ID      uint64 `json:"id"`               // later changes have higher ids; 0 if there was no change
	Prefix  string `json:"prefix,omitempty"` // set while keys are copied
	Copied  int64  `json:"copied"`           // an item that changes is copied again
	Items   int64  `json:"items"`            // the items of the source keyspace, while keys are copied
	Skipped int64  `json:"skipped"`          // the items among them that were found to stay in the source
	Evicted int64  `json:"evicted"`          // the items that were evicted meanwhile
	Ended   bool   `json:"ended"`            // the change has ended, and all responding controllers know that
	Error   string `json:"error,omitempty"`  // why the table stays as it was
}

const noKeyspaces = "this cluster has one level for all keys; attune shards 1, or more, prepares it for keyspaces"

// keyspace returns the keyspace of a key, also in an unsharded cluster.
func (a *Server) keyspace(key []byte) (k *keyspace.Keyspace) {
	if s := a.c.Sharding(); s != nil {
		k = s.Keyspace(key)
	}
	return cmp.Or(k, &keyspace.Keyspace{Level: a.o.Level.String(), Shards: 1})
}

// getKeyspaces answers GET /keyspaces.
func (a *Server) getKeyspaces(w http.ResponseWriter, r *http.Request) {
	if s := a.c.Sharding(); s == nil {
		http.Error(w, noKeyspaces, http.StatusNotFound)
	} else if d, err := s.Placement(r.Context()); err != nil {
		http.Error(w, err.Error(), http.StatusServiceUnavailable)
	} else {
		answerJSON(w, d.Keyspaces)
	}
}

// postKeyspaces answers POST /keyspaces. The form has the fields action and prefix, and any number of fields named
// option.
func (a *Server) postKeyspaces(w http.ResponseWriter, r *http.Request) {
	var change uint64
	status := http.StatusConflict
	q, err := a.keyspaceChange(r)
	switch s := a.c.Sharding(); {
	case s == nil:
		err = errors.New(noKeyspaces)
	case r.PostFormValue("action") == "cancel":
		err = s.CancelMigration(r.Context())
	case err != nil:
		status = http.StatusBadRequest
	case q.Remove:
		change, err = s.RemoveKeyspace(r.Context(), q.Prefix)
	default:
		change, err = s.SetKeyspace(r.Context(), q.Prefix, q.Options)
	}
	if err != nil {
		http.Error(w, err.Error(), status)
		return
	}
	answerJSON(w, map[string]uint64{"change": change})
}

// postFlush answers POST /flush, with a prefix.
func (a *Server) postFlush(w http.ResponseWriter, r *http.Request) {
	prefix := r.PostFormValue("prefix")
	if prefix == "" || len(prefix) > maxKey || strings.ContainsFunc(prefix, func(c rune) bool { return c <= ' ' }) {
		http.Error(w, fmt.Sprintf("prefix: want 1 to %d bytes without blanks and control characters", maxKey), http.StatusBadRequest)
		return
	}
	reply, t, err := a.c.Execute([]byte("flush_prefix " + prefix + "\r\n"))
	if err != nil {
		http.Error(w, err.Error(), http.StatusServiceUnavailable)
		return
	}
	t.End("")
	switch {
	case reply == "OK\r\n":
		answerJSON(w, map[string]string{"flushed": prefix})
	case strings.HasPrefix(reply, "SERVER_ERROR"):
		http.Error(w, strings.TrimSpace(reply), http.StatusServiceUnavailable)
	default:
		http.Error(w, strings.TrimSpace(reply), http.StatusForbidden)
	}
}
