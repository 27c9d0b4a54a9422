package replica

import (
	"slices"
	"time"

	"go.uber.org/zap"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/internal/report/loss"
)

// Cause is the reason for an eviction.
type Cause string

// The causes.
const (
	CacheFull      Cause = "the cache is full"
	ServersCrowded Cause = "the servers have no room for the value"
	LostEverywhere Cause = "all members have lost the value"
	LostByMajority Cause = "a majority has lost the value"
	MissedRemoval  Cause = "a conditional change has missed its removal"
	BelowHorizon   Cause = "the horizon has passed a write that a conditional change may have missed"
)

// Observer lets a simulation judge the decisions of a replica. A real controller has none.
type Observer interface {
	// Changed receives the events of a [Watch]. It is called under a lock of the replica, and must not use a replica.
	Changed(Event)
	// Evicting is called before the eviction of a version is proposed. It may read replicas.
	Evicting(h attune.KeyHash, v attune.Version, cause Cause)
	// Missed is called when a command treats an item as absent, because its value is out of reach. It may read replicas.
	Missed(h attune.KeyHash, v attune.Version)
}

// Observe sets the Observer. Call it before any other use of r.
func (r *Replica) Observe(o Observer) {
	r.watchers.observer = o
	NewWatch("", 0, r) // events are built only while there is a watch
}

// observeEvictions passes removals that are about to be proposed to the Observer.
func (r *Replica) observeEvictions(cause Cause, removals ...attune.Change) {
	if o := r.watchers.observer; o != nil {
		for i := range removals {
			o.Evicting(removals[i].Key.Hash, removals[i].Prior, cause)
		}
	}
}

// observeLoss is observeEvictions for lost values.
func (r *Replica) observeLoss(removals []attune.Change, byMajority bool) {
	cause := LostEverywhere
	if byMajority {
		cause = LostByMajority
	}
	r.observeEvictions(cause, removals...)
}

// ObserveEviction calls [Observer.Evicting].
func (r *Replica) ObserveEviction(h attune.KeyHash, v attune.Version, cause Cause) {
	if o := r.watchers.observer; o != nil {
		o.Evicting(h, v, cause)
	}
}

// ObserveMiss calls [Observer.Missed].
func (r *Replica) ObserveMiss(h attune.KeyHash, v attune.Version) {
	if o := r.watchers.observer; o != nil {
		o.Missed(h, v)
	}
}

// ReportLoss logs, at most once a minute, that the engine is about to evict items because their values are lost.
// byMajority means that some members have not answered.
func (r *Replica) ReportLoss(removals []attune.Change, byMajority bool) {
	r.observeLoss(removals, byMajority)
	if !slices.ContainsFunc(removals, func(c attune.Change) bool { return r.Missing.Matters(c.Key.Hash) }) {
		return
	}
	if minute := time.Now().Unix() / 60; r.lossReported.Swap(minute) != minute {
		r.log.Warn("items are evicted, as no backend has their values", loss.Backend.Field(),
			zap.Int("items", len(removals)), zap.Bool("by_majority", byMajority))
	}
}
