package values

import (
	"fmt"
	"sync"
	"time"
)

// Requests count as failing once failures have recurred for failingAfter, until there is none for failingGap. Samples and
// rechecks repeat a request about every pollEvery.
const (
	failingAfter = 5 * pollEvery
	failingGap   = 4 * pollEvery
)

// failures notices that requests keep failing although the servers respond: a server behind a proxy is dead, or Valkey
// rejects all writes. The methods may be called concurrently.
type failures struct {
	mu          sync.Mutex
	first, last time.Time // of the current series
	err         error     // the last one
}

// note records a request that has failed.
func (f *failures) note(err error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	now := time.Now()
	if now.Sub(f.last) > failingGap {
		f.first = now
	}
	f.last, f.err = now, err
}

// reset ends the current series.
func (f *failures) reset() {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.last = time.Time{}
}

// lasting returns why requests keep failing, or nil.
func (f *failures) lasting() error {
	f.mu.Lock()
	defer f.mu.Unlock()
	if time.Since(f.last) > failingGap || f.last.Sub(f.first) < failingAfter {
		return nil
	}
	return fmt.Errorf("requests keep failing: %w", f.err)
}
