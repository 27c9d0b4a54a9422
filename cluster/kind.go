package cluster

import "fmt"

// shardedKind is announced by the controllers of a cluster with a directory, whose shards may have any
// level. Releases without shards reject it, and give that as the reason.
const shardedKind = "sharded"

// Sharded reports whether the cluster has a directory, and shards behind ports of their own.
func (c *Cluster) Sharded() bool { return c.sharded.Load() }

// SetSharded announces that the cluster is sharded from now on. Peers adopt that, and so do
// controllers that join.
func (c *Cluster) SetSharded() { c.adoptShards(c.hash.Load()) }

func (c *Cluster) adoptShards(cluster uint64) {
	if !c.sharded.Swap(true) {
		c.shardsOf.Store(cluster)
		close(c.whenSharded)
		c.updateMeta()
	}
}

// WhenSharded is closed when Sharded becomes true.
func (c *Cluster) WhenSharded() <-chan struct{} { return c.whenSharded }

// OwnShards reports whether Sharded was adopted from the cluster of [Cluster.SetCluster]. Before
// that call, it is adopted from any cluster.
func (c *Cluster) OwnShards() bool { return c.shardsOf.Load() == c.hash.Load() }

// kind is the kind that this controller announces.
func (c *Cluster) kind() string {
	if c.Sharded() {
		return shardedKind
	}
	return c.o.Kind
}

// checkPeerKind returns why a controller of a kind cannot be a peer, or nil. hash identifies its
// cluster; adopts means that its release supports the change to shards.
func (c *Cluster) checkPeerKind(name, kind string, hash uint64, adopts bool) error {
	own := c.hash.Load()
	if kind == shardedKind && hash != 0 && !foreign(hash, own) {
		c.adoptShards(hash)
	}
	if kind == c.kind() || c.Sharded() && adopts && own != 0 {
		return nil
	}
	return fmt.Errorf("%s belongs to a %s cluster, this controller to a %s cluster: they are never merged", name, kind, c.kind())
}
