package retry

import (
	"sync"
	"sync/atomic"
	"time"

	"github.com/attunekv/attune/internal/report/failure"
)

const (
	// futileFor is how long a failure that all controllers have given is passed on without a second attempt.
	futileFor = time.Second
	// Remembered is how long a failure that has outlasted all attempts, or a read that was slow everywhere, discourages later rounds.
	Remembered = 5 * time.Second
	// NumberingPause is how long a port sends no numbers after a controller has refused new ones. If the receipts lack memory,
	// each round would otherwise be sent twice.
	NumberingPause = 250 * time.Millisecond
)

// History is what the rounds of a port have learned of failures. They may use it at the same time. The zero value knows of none.
type History struct {
	defeats defeats
	// Numbered writes wait longer for a shard than other commands can, so the defeats of these do not discourage them.
	numberedDefeats defeats
	allSlow         mark // a read was slow at a second controller, too
	numbersRefused  mark
}

// MayReach reports whether a new link to a controller with the given status could work. That may be so before its standing
// connection is back.
func (h *History) MayReach(s Status, now time.Time) bool {
	return s.Responds || !h.defeats.lasts(Alone, now)
}

// mark is the last time at which something has happened, if any.
type mark struct{ at atomic.Pointer[time.Time] }

func (m *mark) set(now time.Time) { m.at.Store(&now) }

func (m *mark) isWithin(period time.Duration, now time.Time) bool {
	at := m.at.Load()
	return at != nil && now.Sub(*at) < period
}

// defeats remembers the failures for which no controller was better than the first.
type defeats struct {
	mu  sync.Mutex
	all map[*failure.Failure]defeat // nil stands for all failures outside of the catalogue
}

type defeat struct {
	tried time.Time // when the other controllers were last tried in vain
	seen  time.Time // when a command last had this failure
}

// note records that the controllers were tried in vain.
func (d *defeats) note(f Fault, now time.Time) {
	d.change(f, func(last *defeat) {
		last.seen = now
		if now.Sub(last.tried) >= futileFor { // else commands that were already under way would prolong that time
			last.tried = now
		}
	})
}

// extend records that a failure goes on. It does not keep other controllers from being tried.
func (d *defeats) extend(f Fault, now time.Time) { d.change(f, func(last *defeat) { last.seen = now }) }

// lasts reports whether a failure has lately outlasted all attempts, so that it is not worth waiting for.
func (d *defeats) lasts(f Fault, now time.Time) bool { return now.Sub(d.of(f).seen) < Remembered }

// isFutile reports whether a failure of a command that began at the given time is passed on without another attempt. One that
// comes slowly would come as slowly from the next controller, so its defeat counts for longer.
func (d *defeats) isFutile(f Fault, began, now time.Time) bool {
	period := futileFor
	if now.Sub(began) > SlowRead {
		period = Remembered
	}
	return now.Sub(d.of(f).tried) < period
}

func (d *defeats) of(f Fault) defeat {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.all[f.Kind]
}

func (d *defeats) change(f Fault, change func(*defeat)) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.all == nil {
		d.all = make(map[*failure.Failure]defeat)
	}
	last := d.all[f.Kind]
	change(&last)
	d.all[f.Kind] = last
}
