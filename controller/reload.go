package controller

import (
	"fmt"

	"github.com/attunekv/attune/consistency/keyspace"
)

// adopt copies the reloadable settings from next.
func (c *Config) adopt(next *Config) {
	c.Backend, c.RepairRate, c.MemoryLimit, c.HotCache = next.Backend, next.RepairRate, next.MemoryLimit, next.HotCache
	c.Eviction = next.Eviction
	c.MaxItemSize, c.MaxConns, c.MaxConnsPerAddress = next.MaxItemSize, next.MaxConns, next.MaxConnsPerAddress
	c.IdleTimeout, c.OpTimeout, c.DrainTimeout = next.IdleTimeout, next.OpTimeout, next.DrainTimeout
	c.WriteAcks, c.MaxSkew, c.TombstoneMaxAge = next.WriteAcks, next.MaxSkew, next.TombstoneMaxAge
	c.DisableFlush, c.DisableDumping = next.DisableFlush, next.DisableDumping
	c.EnableShutdown, c.Reads = next.EnableShutdown, next.Reads
	c.TraceEndpoint, c.TraceSample, c.LogSample = next.TraceEndpoint, next.TraceSample, next.LogSample
	c.AdminTokenFile, c.AdminReadTokenFile, c.Settings = next.AdminTokenFile, next.AdminReadTokenFile, next.Settings
}

// Reconfigure applies the settings of next that can change while the node runs; the others stay. On
// error nothing has changed: next is invalid with the settings that stay, or has another kind of
// backend. Of a backend, servers and options can change: requests in progress end on the old
// servers, and values that are now looked for on another server were lost there, which the engine
// repairs like any lost value. Calls must not overlap with each other or with Close.
func (n *Node) Reconfigure(next Config) error {
	n.reconfiguring.Lock()
	defer n.reconfiguring.Unlock()
	now := n.inUse()
	c := *now
	c.adopt(&next)
	if err := c.Validate(); err != nil {
		return err
	}
	if c.Backend != now.Backend {
		fleet := n.storage.backends[""].Fleet()
		if fleet == nil {
			return fmt.Errorf("backend %s: another one takes a restart", now.Backend)
		}
		if err := fleet.Reconfigure(c.Backend); err != nil {
			return err
		}
	}
	n.storage.repairRate.SetRate(c.RepairRate)
	n.budget.Resize(c.MemoryLimit)
	if sh := n.shards.root.Load(); n.shards.keeper.Load() == nil { // a keeper notices the change itself
		sh.tune(&c, new(keyspace.Keyspace))
		sh.replica.Resize(c.MemoryLimit, c.HotCache)
	}
	n.logSample.set(c.LogSample)
	n.tracing.configure(&c)
	n.conf.Store(&c) // sessions reload their tracer with it
	if c.IdleTimeout != now.IdleTimeout {
		n.server.retime(c.IdleTimeout)
	}
	return nil
}
