package attunetest

import (
	"os"
	"slices"
	"testing"
	"time"

	"github.com/attunekv/attune/lab/testbed"
)

// ClusterOptions configure a cluster.
type ClusterOptions struct {
	Binary string // the path of attune; empty: the one of this tree
	Nodes  int    // controllers; 0 is 3
	Level  string // --consistency
	// Durable gives each controller a data directory; Sync is its --sync, by
	// default os.
	Durable bool
	Sync    string
	// Memcached gives each controller its own memcached as backend.
	Memcached bool
	// Valkey gives each controller its own Valkey or Redis as backend.
	Valkey bool
	// Pebble gives each controller the backend pebble, in its own directory; Sync is as with
	// Durable.
	Pebble bool
	// MemoryLimit is --memory-limit; by default 64MiB.
	MemoryLimit string
	// Args are appended to the command line of every controller.
	Args []string
	// AlsoListen, if set, has a second address for the clients of each controller.
	AlsoListen []string
	// Host returns the address of a controller, and a prefix for its command line (a program
	// that runs it in a network namespace). If set, there is no Network between the
	// controllers: the test uses a real one.
	Host func(i int) (ip string, prefix []string)
	// Seed is the seed of the Network.
	Seed uint64
}

// Rule is what happens to frames from one controller to another.
type Rule = testbed.Rule

// Cluster is a number of running controllers, whose peer ports are behind a Network. Its
// methods, and those of its controllers, may be called on any goroutine, but not concurrently;
// they report failures to the test and return.
type Cluster struct {
	*testbed.Cluster
	Nodes []*Controller

	t testing.TB
}

// StartCluster starts controllers and waits until all are ready. At the end of the test they
// are killed, and the test fails if one of them exited unexpectedly, panicked, or had a data
// race.
func StartCluster(t testing.TB, o ClusterOptions) *Cluster {
	t.Helper()
	backend := "embedded"
	if o.Memcached {
		if _, err := testbed.FindMemcached(); err != nil {
			t.Skip(err)
		}
		backend = "memcached"
	}
	if o.Valkey {
		if _, err := testbed.FindValkey(); err != nil {
			t.Skip(err)
		}
		backend = "valkey"
	}
	if o.Pebble {
		backend = "pebble://{dir}"
	}
	if o.Binary == "" {
		o.Binary = Binary(t)
	}
	bed, err := testbed.Start(t.Context(), testbed.Options{
		Binary: o.Binary, Nodes: o.Nodes, Level: o.Level, Durable: o.Durable, Sync: o.Sync, Backend: backend,
		MemoryLimit: o.MemoryLimit, Args: o.Args, AlsoListen: o.AlsoListen, Host: o.Host, Seed: o.Seed,
	})
	if err != nil {
		t.Fatal(err)
	}
	c := &Cluster{Cluster: bed, t: t}
	for _, n := range bed.Nodes {
		own := &Controller{Controller: n, cluster: c}
		if n.Memcached != nil {
			own.Memcached = &Memcached{n.Memcached, t}
		}
		c.Nodes = append(c.Nodes, own)
	}
	t.Cleanup(c.close)
	return c
}

// Node returns the controller with that name, which must exist.
func (c *Cluster) Node(name string) *Controller {
	for _, n := range c.Nodes {
		if n.Name == name {
			return n
		}
	}
	panic("no controller " + name)
}

// Others returns all controllers except those.
func (c *Cluster) Others(those ...*Controller) (others []*Controller) {
	for _, n := range c.Nodes {
		if !slices.Contains(those, n) {
			others = append(others, n)
		}
	}
	return others
}

// WaitReady waits until /readyz of all nodes returns 200.
func (c *Cluster) WaitReady(nodes ...*Controller) bool {
	c.t.Helper()
	return c.report(c.Cluster.WaitReady(c.t.Context(), bare(nodes)...))
}

// WaitLeader waits until most of nodes (all running ones, if none are given) report the same
// leader, and that one does so too. It returns the leader, or nil after a timeout.
func (c *Cluster) WaitLeader(nodes ...*Controller) *Controller {
	c.t.Helper()
	for began := time.Now(); time.Since(began) < Patience; time.Sleep(testbed.Backoff(began)) {
		if n := c.Leader(bare(nodes)...); n != nil {
			return c.Node(n.Name)
		}
	}
	c.t.Errorf("no leader within %v", Patience)
	return nil
}

func (c *Cluster) report(err error) (ok bool) {
	c.t.Helper()
	if err != nil {
		c.t.Error(err)
	}
	return err == nil
}

// bare returns the controllers without their test.
func bare(nodes []*Controller) (bare []*testbed.Controller) {
	for _, n := range nodes {
		bare = append(bare, n.Controller)
	}
	return bare
}

// close kills all controllers and checks their logs.
func (c *Cluster) close() {
	c.report(c.Close())
	if !c.t.Failed() {
		c.report(os.RemoveAll(c.Dir()))
		return
	}
	for _, n := range c.Nodes {
		last, of := n.LogTail(15)
		c.t.Logf("last lines of %s, of %d:\n%s", n.Name, of, last)
	}
	c.t.Log("data and logs are in ", c.Dir())
}

// Controller is one process of attune, which a test may kill, pause and so on.
type Controller struct {
	*testbed.Controller
	Memcached *Memcached // its backend, or nil

	cluster *Cluster
}

// Start starts the process, for the first time or again, with the same command line and its
// existing data. It does not wait until it is ready.
func (n *Controller) Start() {
	n.cluster.t.Helper()
	n.cluster.report(n.Controller.Start())
}

// Kill kills the process, paused or not, if it is running.
func (n *Controller) Kill() {
	n.cluster.t.Helper()
	n.cluster.report(n.Controller.Kill())
}

// Stop stops the process in order, waits for its end, and returns how long that took. If it
// does not end, it is killed.
func (n *Controller) Stop() time.Duration {
	n.cluster.t.Helper()
	took, err := n.Controller.Stop()
	n.cluster.report(err)
	return took
}

// Restart kills the process, starts it again and waits until it is ready.
func (n *Controller) Restart() bool {
	n.cluster.t.Helper()
	n.Kill()
	n.Start()
	return n.cluster.WaitReady(n)
}

// Pause suspends the process: it no longer accepts, reads or sends anything, but its machine
// does. It returns once every thread has stopped.
func (n *Controller) Pause() {
	n.cluster.t.Helper()
	n.cluster.report(n.Controller.Pause())
}

// Resume continues the process after Pause, with everything that it was sent meanwhile.
func (n *Controller) Resume() {
	n.cluster.t.Helper()
	n.cluster.report(n.Controller.Resume())
}
