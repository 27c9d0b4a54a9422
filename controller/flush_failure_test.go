package controller

import (
	"testing"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/consistency"
	"github.com/attunekv/attune/controller/enginetest"
	"github.com/attunekv/attune/test/simnet"
)

// unflushable is an engine that fails the flushes of one prefix.
type unflushable struct {
	consistency.Engine
	prefix string
}

func (e unflushable) Write(c *attune.Call) bool {
	if op := &c.Ops[0]; op.Verb != attune.Flush || string(op.Key.Text) != e.prefix {
		return e.Engine.Write(c)
	}
	c.Res[0] = attune.Result{Status: attune.Failed, Err: enginetest.ErrMoody}
	return true
}

func TestScopedFlushFailsIfAPartDoes(t *testing.T) {
	for name, shards := range map[string]int{"one shard": 1, "four shards": 4} {
		for _, prefix := range []string{"a:", "b:"} {
			simnet.Run(t, name+" "+prefix, func(t *testing.T) {
				cfg := withScopedPort(clusterConfig(t, consistency.Eventual))
				cfg.Shards = shards
				cfg.Hooks.Wrap = func(e consistency.Engine) consistency.Engine { return unflushable{e, prefix} }
				c := dialAddr(t, start(t, cfg).Addrs()[1])
				for range 2 { // the second flush begins with the first prefix again
					c.answers("flush_all", "SERVER_ERROR not today")
				}
			})
		}
	}
}
