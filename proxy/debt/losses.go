package debt

import (
	"sync/atomic"
	"time"

	"go.uber.org/zap"
)

// logPause is the least time between two log lines about lost debts.
const logPause = 5 * time.Second

// losses reports the debts that will not be paid.
type losses struct {
	count    *atomic.Uint64
	log      *zap.Logger
	loggedAt atomic.Pointer[time.Time]
}

func (l *losses) add(count int, why string) {
	l.count.Add(uint64(count))
	last := l.loggedAt.Load()
	mayLog := last == nil || time.Since(*last) > logPause
	if count > 0 && mayLog {
		l.loggedAt.Store(new(time.Now()))
		l.log.Warn("cannot remove the old value of a failed write", zap.String("reason", why))
	}
}
