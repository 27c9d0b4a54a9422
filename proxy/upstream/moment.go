package upstream

import (
	"sync"
	"time"
)

// moment is a time that goroutines share.
type moment struct {
	mu sync.Mutex
	at time.Time
}

func (m *moment) set(now time.Time) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.at = now
}

func (m *moment) age(now time.Time) time.Duration {
	m.mu.Lock()
	defer m.mu.Unlock()
	return now.Sub(m.at)
}
