package loss

import (
	"fmt"
	"time"

	"go.uber.org/zap"
)

// Without data directories, the items of a cluster end with the last controller that serves them. This file has what all
// levels share when that controller stops.

// LastCopyTimeout is how long the last controller of a cluster with one shard waits for a peer that copies its items. The
// packaged systemd unit kills a controller 40 s after the signal, and the drain and the handover must fit into that time, too.
const LastCopyTimeout = 20 * time.Second

// ReportLastCopy logs how many items end with a controller that stops without a data directory and without a successor. That
// is the normal end of such a cluster, so the line is no warning and has no [Cause].
func ReportLastCopy(log *zap.Logger, items int) {
	if items > 0 {
		log.Info("stopping without data-dir while no peer serves: its items are lost, unless an unreachable controller has them", zap.Int("items", items))
	}
}

// ReportWaitForCopy logs that the last controller delays its stop for a peer that copies its items.
func ReportWaitForCopy(log *zap.Logger, items int) {
	log.Info("waiting for a peer to copy the items before the stop", zap.Int("items", items))
}

// ReportUnfinishedCopy logs that the last controller has waited in vain, and returns the error with which its stop ends.
func ReportUnfinishedCopy(log *zap.Logger, items int) error {
	err := fmt.Errorf("%d items are lost, as no peer had finished its copy of them: before you stop the next controller, wait for attune ready --filled, or set data-dir", items)
	log.Error("stopping with the last copy of the items", Replicas.Field(), zap.Error(err))
	return err
}
