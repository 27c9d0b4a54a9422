package cluster

import (
	"fmt"
	"strconv"
	"strings"
)

// A controller announces the number of shards as part of its kind, such as "16-shard ordered". So
// releases without shards reject it, and give that as the reason.
const shardsInfix = "-shard "

// MaxShards is the largest number of shards.
const MaxShards = 1024

// Shards returns the number of shards of the cluster, at least 1.
func (c *Cluster) Shards() int { return int(c.shards.Load()) }

// SetShards announces that a cluster with one shard has n from now on. Peers with one shard adopt the
// number, and so do controllers that join. Only the first call has an effect.
func (c *Cluster) SetShards(n int) { c.adoptShards(n, c.hash.Load()) }

func (c *Cluster) adoptShards(n int, cluster uint64) {
	if n > 1 && c.shards.CompareAndSwap(1, int32(n)) {
		c.shardsOf.Store(cluster)
		close(c.sharded)
		c.updateMeta()
	}
}

// Sharded is closed when the cluster is known to have several shards.
func (c *Cluster) Sharded() <-chan struct{} { return c.sharded }

// OwnShards reports whether the number of shards was adopted from the cluster of [Cluster.SetCluster].
// Before that call, any cluster is believed.
func (c *Cluster) OwnShards() bool { return c.shardsOf.Load() == c.hash.Load() }

// kind is the kind that this controller announces.
func (c *Cluster) kind() string {
	if n := c.Shards(); n > 1 {
		return strconv.Itoa(n) + shardsInfix + c.o.Kind
	}
	return c.o.Kind
}

func parseKind(kind string) (engine string, shards int) {
	number, engine, found := strings.Cut(kind, shardsInfix)
	if n, err := strconv.Atoi(number); found && err == nil && n > 1 && n <= MaxShards {
		return engine, n
	}
	return kind, 1
}

// meetKind returns why a controller of a kind cannot be a peer, or nil. hash is that of its cluster,
// and adopts says that its release follows a change from one shard to several.
func (c *Cluster) meetKind(name, kind string, hash uint64, adopts bool) error {
	engine, shards := parseKind(kind)
	own := c.hash.Load()
	if engine == c.o.Kind {
		if hash != 0 && !foreign(hash, own) {
			c.adoptShards(shards, hash)
		}
		if shards == c.Shards() || shards == 1 && adopts && own != 0 {
			return nil
		}
	}
	return fmt.Errorf("%s belongs to a %s cluster, this controller to a %s cluster: they are never merged", name, kind, c.kind())
}
