package config

import (
	"github.com/attunekv/attune/consistency"
	"github.com/attunekv/attune/internal/transport/address"
)

// DefaultLevel returns the level of a new cluster whose settings name none, which is linearizable. The exception is a
// controller that no peer can join. It holds the only copy, which is exact at any level, so it gets the cheapest one.
func (c *Config) DefaultLevel() consistency.Level {
	gossip := address.Of(c.Gossip)
	anyPort := gossip.IsTCP() && gossip.Port() == 0
	canBeFound := c.StateDir() != "" && !anyPort
	if c.seeksPeers() || canBeFound {
		return consistency.Linearizable
	}
	return consistency.Eventual
}

// UseDefaultLevel completes a Config whose settings name no level. All other fields must be set before.
func (c *Config) UseDefaultLevel() {
	c.Level, c.LevelIsDefault = c.DefaultLevel(), true
	c.Declared = new(c.declaredAtStart()) // Level may yet give way
}
