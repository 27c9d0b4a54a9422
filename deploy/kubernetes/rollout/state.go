// Package rollout changes a running cluster without losing data. [Cluster.Observe] reads its
// [State] from Kubernetes and from every controller, [Next] chooses one [Step] towards a [Goal], and
// [Cluster.Do] executes it. Nothing is remembered between steps, so the process may end at any time.
package rollout

import (
	"cmp"
	"slices"
	"strings"
)

// State is a cluster at one moment.
type State struct {
	Pods    []Pod // by ordinal; as many as the StatefulSet asks for
	Surplus int   // the number of additional pods, which are stopping
	Stale   bool  // Kubernetes has yet to process a change of the StatefulSet
	Volumes bool
	Sidecar bool // values are in a memcached server in each pod
	// Layout is nil if no controller reports it.
	Layout *Layout

	version string // the resource version of the StatefulSet
}

// Pod is a pod and its controller.
type Pod struct {
	Name      string
	Outdated  bool   // it differs from the template of the StatefulSet
	Stopping  bool   // it is deleted, or not created yet
	Running   bool   // its container runs, so it may have data in memory
	Problem   string // why it is not ready; empty if it is
	Withdrawn bool   // the Service sends it no new clients
	Left      bool   // the controller has left the cluster for good
	View      View   // zero if it does not respond
	Rejected  string // why it rejects its configuration file
	Division  *Division

	admin admin
}

// View is the response to /api/node.
type View struct {
	Health          string
	Version         string
	Cluster         string
	Uptime          int64 // seconds
	Members         []Member
	Ordered         struct{ Role string }
	MemoryUsed      int64 `json:"memory_used"`
	MemoryLimit     int64 `json:"memory_limit"`
	Items           int64
	BackendUsed     int64 `json:"backend_used"`
	BackendCapacity int64 `json:"backend_capacity"`
	Backend         string
	Fill            Fill
	// Samples has a figure for every 5 s, oldest first; 0 if there is none.
	Samples map[string][]float64
}

// Fill is a controller's verdict on whether its backend has all values. attune ready --filled has the same.
type Fill struct {
	Waits   string // why it has not; empty if it has
	Blocked bool   // no backfill can run
}

// Member is a controller as a peer sees it.
type Member struct{ Name, State, Role string }

// Division is the response to /shards/progress.
type Division struct {
	Items, Copied int64
	Ended         bool
	Error         string
	Waits         string // why a change in pieces does not go on
}

// Layout is the response to /shards. It is empty if every controller has all keys.
type Layout struct {
	Replicas    int
	Shards      []Shard
	Controllers []Holder
	Keyspaces   struct {
		All       []Keyspace
		Migration struct {
			ID uint64 // 0 if there was none
			Division
		} `json:"last_change"`
	}
}

// Keyspace is the keys with a prefix. The numbers of a [Goal] concern the prefix "".
type Keyspace struct {
	Prefix           string
	Shards, Replicas int
	Memory           int64 // percent
}

func (l *Layout) divided() bool { return len(l.Shards) > 0 }

func (l *Layout) keyspace(prefix string) Keyspace {
	if i := slices.IndexFunc(l.Keyspaces.All, func(k Keyspace) bool { return k.Prefix == prefix }); i >= 0 {
		return l.Keyspaces.All[i]
	}
	return Keyspace{Shards: 1}
}

// Shard is a part of the keys.
type Shard struct {
	Shard    int
	Keyspace string
	Bytes    int64
	Replicas []Replica
	Wanted   int // how many copies it should have, by the verdict of the controller
}

// Replica is a copy of a shard.
type Replica struct{ Controller, State string }

// Holder is a controller and the number of its replicas.
type Holder struct {
	Controller, Zone string
	Replicas         int
}

// durable reports whether the items of a pod outlast it. With a sidecar, a volume has only their index.
func (s *State) durable() bool { return s.Volumes && !s.Sidecar }

// Shards returns the number of shards. Layout must not be nil.
func (s *State) Shards() int { return s.Layout.keyspace("").Shards }

// Copies returns how many controllers should have each item. Layout must not be nil.
func (s *State) Copies() int { return cmp.Or(s.Layout.Replicas, len(s.Pods)) }

// member returns the controller of a pod as v reports it.
func (v *View) member(pod string) Member {
	if i := slices.IndexFunc(v.Members, func(m Member) bool { return podOf(m.Name) == pod }); i >= 0 {
		return v.Members[i]
	}
	return Member{State: "unknown", Role: "outside"}
}

func (m Member) votes() bool { return m.Role == "voter" || m.Role == "leader" }

// podOf returns the pod of a controller, whose name includes a domain if TLS is on.
func podOf(controller string) string {
	pod, _, _ := strings.Cut(controller, ".")
	return pod
}
