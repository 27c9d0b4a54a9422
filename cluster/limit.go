package cluster

import (
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"go.uber.org/zap"
)

const (
	// warnEvery is the interval at which the same warning about the same peer is logged.
	warnEvery = time.Minute
	// maxWarnings limits the warnings that are remembered, as unauthenticated clients can
	// cause any number of them.
	maxWarnings = 1024
	// renameTakes is how long gossip may carry both ids of a cluster that is renamed.
	renameTakes = 5 * time.Second
)

// warner logs the same message about the same peer at most once per warnEvery. An
// unreachable network or a wrong address is retried many times a second.
type warner struct {
	log  *zap.Logger
	mu   sync.Mutex
	last map[string]time.Time // guarded by mu

	renamedAt atomic.Pointer[time.Time] // see [Cluster.ExpectRename]
}

func newWarner(log *zap.Logger) *warner {
	return &warner{log: log, last: make(map[string]time.Time)}
}

// shouldLog reports whether text was not logged about peer within warnEvery, and if so records it as logged now.
func (w *warner) shouldLog(peer, text string) bool {
	key := peer + "\x00" + text
	now := time.Now()
	w.mu.Lock()
	defer w.mu.Unlock()
	if last, ok := w.last[key]; ok && now.Sub(last) < warnEvery {
		return false
	}
	if len(w.last) >= maxWarnings {
		clear(w.last)
	}
	w.last[key] = now
	return true
}

func (w *warner) warn(peer, text string, fields ...zap.Field) {
	if w.shouldLog(peer, text) {
		w.log.Warn(text, append(fields, zap.String("peer", peer))...)
	}
}

func (w *warner) error(peer, text string, fields ...zap.Field) {
	at := w.renamedAt.Load()
	causedByRename := at != nil && time.Since(*at) < renameTakes && strings.Contains(text, neverMerged)
	if !causedByRename && w.shouldLog(peer, text) {
		w.log.Error(text, append(fields, zap.String("peer", peer))...)
	}
}

// logRejection logs a rejection after a prefix, as a warning unless it ends by itself.
func (w *warner) logRejection(peer, prefix string, r *rejection) {
	text := prefix + r.reason
	passes := r.reason == notMemberYet || strings.Contains(r.reason, obsoleteID)
	if !passes {
		w.warn(peer, text)
	} else if w.shouldLog(peer, text) {
		w.log.Info(text, zap.String("peer", peer))
	}
}
