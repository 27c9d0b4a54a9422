package proxy

import (
	"sync"
	"time"

	"github.com/attunekv/attune/internal/failure"
)

// futileFor is how long a failure that all controllers have given is passed on without a second attempt.
const futileFor = time.Second

// defeats remembers the failures for which no controller was better than the first. The zero value has none.
type defeats struct {
	mu  sync.Mutex
	all map[*failure.Failure]defeat // nil stands for all failures outside of the catalogue
}

type defeat struct {
	tried time.Time // when the other controllers were last tried in vain
	seen  time.Time // when a command last had this failure
}

// defeatsFor returns the defeats that concern a fault in the session's last attempt. Numbered writes wait longer for a shard than
// other commands can, so they are not discouraged by these.
func (s *session) defeatsFor(f fault) *defeats {
	if s.attempt.numbered() && f.kind.OfShard() {
		return &s.port.numberedDefeats
	}
	return &s.port.defeats
}

// note records that the controllers were tried in vain.
func (d *defeats) note(f fault) {
	d.change(f, func(last *defeat) {
		last.seen = time.Now()
		if time.Since(last.tried) >= futileFor { // else commands that were already under way would prolong that time
			last.tried = last.seen
		}
	})
}

// extend records that a failure goes on. It does not keep other controllers from being tried.
func (d *defeats) extend(f fault) { d.change(f, func(last *defeat) { last.seen = time.Now() }) }

// lasts reports whether a failure has lately outlasted all attempts, so that it is not worth waiting for.
func (d *defeats) lasts(f fault) bool { return time.Since(d.of(f).seen) < calm }

// isFutile reports whether a failure for which a command has waited so long is passed on without another attempt. One that
// comes slowly would come as slowly from the next controller, so its defeat counts for longer.
func (d *defeats) isFutile(f fault, waited time.Duration) bool {
	period := futileFor
	if waited > slowRead {
		period = calm
	}
	return time.Since(d.of(f).tried) < period
}

func (d *defeats) of(f fault) defeat {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.all[f.kind]
}

func (d *defeats) change(f fault, change func(*defeat)) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.all == nil {
		d.all = make(map[*failure.Failure]defeat)
	}
	last := d.all[f.kind]
	change(&last)
	d.all[f.kind] = last
}
