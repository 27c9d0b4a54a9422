package controller

import (
	"go.uber.org/zap"

	"github.com/attunekv/attune/kvadapter"
)

// watchFleet logs when a server of a backend fails or recovers, once each.
func (n *Node) watchFleet(fleet kvadapter.Fleet) {
	if fleet == nil {
		return
	}
	fleet.Watch(func(addr string, why error) {
		if why != nil {
			n.log.Warn("a server of the backend is down; its keys fail at once until it answers", zap.String("server", addr), zap.Error(why))
		} else {
			n.log.Info("a server of the backend is up again", zap.String("server", addr))
		}
	})
}

// checkForeignKeys warns if the servers of a backend hold items while this controller starts
// empty: it does not serve them, which users who migrate from memcached may not expect.
func (n *Node) checkForeignKeys(sh *shard) {
	if _, ok := sh.backend.(kvadapter.Fleet); !ok || sh.replica.Len() > 0 {
		return
	}
	n.watching.Go(func() {
		if items, err := sh.replica.BackendItems(n.ctx); err == nil && items > int64(sh.replica.Len()) {
			n.log.Warn("the servers of the backend already hold items, of other programs or of an earlier cluster: attune does not serve them; to take them over, start the cluster on other servers with --warm-from and these; see docs/from-memcached.md",
				zap.Int64("items", items))
		}
	})
}
