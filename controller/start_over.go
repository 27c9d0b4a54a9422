package controller

import (
	"context"
	"errors"
	"time"

	"go.uber.org/zap"

	"github.com/attunekv/attune/cluster"
	"github.com/attunekv/attune/internal/report/loss"
)

// CloseToStartOver closes the node and returns true if cause, an error of [Node.Fatal], means that its cluster has ended.
// That happens without a data directory or with a disposable one, when too many peers have restarted. The caller should then
// call [Open] again, as those peers wait for this controller to bootstrap a new cluster.
// For any other cause it does nothing.
func (n *Node) CloseToStartOver(cause error) bool {
	if !errors.Is(cause, cluster.ErrEnded) {
		return false
	}
	n.env.Log.Error("starting over as a new member, without items", loss.Replicas.Field(), zap.Error(cause))
	// The connections end at once, as they would get outdated items at sequential, and delay the new cluster.
	noTime, cancel := context.WithCancel(context.Background())
	cancel()
	_ = n.server.Drain(noTime, func(time.Time) {}) // the commands that it interrupts have no quorum
	if err := n.Abandon(); err != nil {
		n.env.Log.Warn("the former member has stopped uncleanly", zap.Error(err))
	}
	return true
}
