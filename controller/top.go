package controller

import (
	"context"

	"github.com/attunekv/attune/controller/peers"
	"github.com/attunekv/attune/controller/route"
	"github.com/attunekv/attune/controller/shard"
	"github.com/attunekv/attune/controller/top"
	"github.com/attunekv/attune/replica"
	"github.com/attunekv/attune/replica/room"
)

// newTop returns the monitor of attune top, which does not sample yet.
func (n *Node) newTop() *top.Monitor {
	return top.New(top.Options{
		Name: n.env.Config.Name, Layout: n.layout, Cluster: n.env.Cluster.Load,
		Account: &n.env.Budget.Top, Evictions: &n.env.SampledEvictions, Internal: shard.IsReserved,
	})
}

func (n *Node) openTop(context.Context) error {
	n.switchTop(n.env.InUse())
	return nil
}

// switchTop turns sampling on or off, according to c.DisableTop.
func (n *Node) switchTop(c *Config) {
	if c.DisableTop {
		n.top.Stop()
	} else {
		n.top.Start()
	}
}

// layout describes the keyspaces and the local replicas.
func (n *Node) layout() top.Layout {
	table, limit := n.gate.Table(), n.env.InUse().MemoryLimit
	alive := 1
	if c := n.env.Cluster.Load(); c != nil {
		alive = len(peers.LiveMembers(c))
	}
	if table.Sharded() {
		return top.Layout{MemoryLimit: limit, Keyspaces: keyspacesOf(table, limit, alive)}
	}
	all := top.Keyspace{Shards: 1, Copies: alive, Limit: limit, Usable: limit, Replicas: make(map[int]*replica.Replica)}
	for sh := range table.Serving() {
		all.Replicas[sh.Number] = sh.Replica
	}
	return top.Layout{MemoryLimit: limit, Keyspaces: []top.Keyspace{all}}
}

// keyspacesOf returns the keyspaces of a cluster with several shards. alive is the number of live controllers.
func keyspacesOf(table *route.Table, memoryLimit int64, alive int) (all []top.Keyspace) {
	shares := table.Map.Spaces.Table()
	for _, space := range table.Map.Spaces.Distinct() {
		k := top.Keyspace{
			Prefix: space.Prefix, Shards: space.ShardCount(), Copies: min(table.Map.Wanted(space.First), alive),
			Limit: memoryLimit * int64(shares.Share(&space.Keyspace)) / 100, Replicas: make(map[int]*replica.Replica),
		}
		var used int64
		for _, number := range table.Map.Spaces.NumbersOf(space.Prefix) {
			if sh := table.Here(number); sh != nil {
				k.Replicas[number] = sh.Replica
				used += sh.Replica.Room.Usage()
			}
		}
		k.Limit = max(k.Limit, min(used, memoryLimit)) // it may have borrowed
		k.Usable = room.PoolCapacity(k.Limit, len(k.Replicas))
		all = append(all, k)
	}
	return all
}
