package controller

import (
	"time"

	"github.com/attunekv/attune/cluster"
	"github.com/attunekv/attune/controller/session"
)

// fitness decides whether clients would be better off at the peers of a controller. One goroutine uses it.
type fitness struct {
	node    *Node
	cluster *cluster.Cluster
	since   time.Time // when the controller began to be less ready than its peers; zero while it is not
}

// unfit reports whether the controller is not ready for a reason that its peers probably do not share. It must be called
// regularly. A controller that stops is not unfit, as it executes writes to the end.
func (f *fitness) unfit() bool {
	// Only the announcement can be compared with those of the peers. Node.Ready also fails if the servers of all controllers are down.
	own := f.cluster.Condition(f.cluster.ID())
	if own.Ready || f.node.env.Draining.Load() || f.node.server.Lingering() {
		f.since = time.Time{}
		return false
	}
	if f.cluster.Degradation() >= cluster.Unready {
		// The degradation already accounts for the disks of the peers, except that an isolated controller cannot see them.
		return len(f.cluster.Members()) > 1
	}
	if live, writable, _ := countWriters(f.cluster); 2*writable < live {
		f.since = time.Time{}
		return false
	}
	if f.since.IsZero() {
		f.since = time.Now()
	}
	// In an election no controller is ready, but the announcements of the peers take a while to say so.
	return time.Since(f.since) >= session.DismissAfter
}
