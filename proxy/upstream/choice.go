package upstream

import (
	"cmp"
	"context"
	"fmt"
	"math"
	"slices"
	"time"

	"go.uber.org/zap"

	"github.com/attunekv/attune/internal/resource/sleep"
	"github.com/attunekv/attune/proxy/retry"
)

const (
	// calm is the least time between two moves that failed commands cause. Without it, keys that fail at different
	// controllers would move all connections back and forth.
	calm = 5 * time.Second
	// returnAfter is how long a preferred controller must be ready before the port returns to it.
	returnAfter = 30 * time.Second
	// firstStatesWait is how long a new port waits to hear of all controllers before it accepts clients.
	firstStatesWait = 500 * time.Millisecond
)

var _ retry.Chooser[*Controller] = (*Chooser)(nil)

// start lets the port serve clients, after a brief wait for what it needs to make the right first choice.
func (ch *Chooser) start(ctx context.Context) {
	for end := time.Now().Add(firstStatesWait); !ch.canChoose() && time.Now().Before(end); {
		if !sleep.For(ctx, time.Millisecond) {
			break
		}
	}
	ch.reconsider()
	ch.mu.Lock()
	defer ch.mu.Unlock()
	close(ch.started)
	if c := ch.current.Load(); c != nil && c.Responds() {
		ch.o.Log.Info("serving", zap.Stringer("controller", c))
	} else {
		ch.o.Log.Warn("serving, but no controller responds yet", zap.Strings("controllers", ch.o.Controllers))
	}
}

// canChoose reports whether the controller before a reload is ready, or else each candidate is known, and has failed or was probed.
func (ch *Chooser) canChoose() bool {
	ch.mu.Lock()
	defer ch.mu.Unlock()
	unheard := func(c *Controller) bool { return c.state() == unknown || (c.Responds() && c.probed.Load() == nil) }
	switch {
	case ch.formerLocked() != nil:
		return true
	case !slices.ContainsFunc(ch.controllers, func(c *Controller) bool { return !c.isLearned.Load() }):
		return false
	case ch.preferred == nil && (ch.needsLearningLocked() || ch.from != ch.roster.Load()):
		return false
	}
	return !slices.ContainsFunc(ch.candidatesLocked(ready, nil), unheard)
}

// formerLocked returns the controller before a reload if that is in the best possible state, or else nil.
func (ch *Chooser) formerLocked() *Controller {
	for _, c := range ch.controllers {
		if c.endpoint == ch.former && c.state() == ready {
			return c
		}
	}
	return nil
}

func (ch *Chooser) setLineup(l lineup) {
	ch.mu.Lock()
	ch.lineup = l
	ch.mu.Unlock()
	ch.reconsider()
}

// reconsider moves to a controller whose state is better than that of the current one, or to a preferred one. It is
// called after each announcement and probe, and after each change of a state.
func (ch *Chooser) reconsider() {
	ch.mu.Lock()
	defer ch.mu.Unlock()
	if len(ch.controllers) == 0 {
		return
	}
	current, best := ch.current.Load(), ch.bestLocked()
	rank := slices.Index(ch.controllers, current)
	mayReturn := best.Admits() && best.readyFor() >= returnAfter && time.Since(ch.movedAt) >= returnAfter
	switch {
	case !ch.hasStarted() || current == nil:
		ch.current.Store(cmp.Or(ch.formerLocked(), best))
	case rank < 0:
		ch.moveLocked(best, "its address is no longer listed")
	case best.Responds() && best.state() > current.state():
		ch.moveLocked(best, current.why())
	case mayReturn && ch.isFarLocked(current):
		ch.moveLocked(best, fmt.Sprint("its round trip takes ", current.lastProbe().roundTrip, " instead of ", best.lastProbe().roundTrip))
	case mayReturn && slices.Index(ch.controllers, best) < rank:
		ch.moveLocked(best, "a preferred controller is ready again")
	}
	if logins := ch.current.Load().AnnouncedLogins(); logins != "" {
		ch.logins.Store(logins)
	}
	if latest := ch.current.Load().latest(); latest.state.isReady() {
		ch.keys.Store(latest.keys)
	}
	if ch.needsLearningLocked() {
		sleep.Wake(ch.rosterIsStale)
	}
}

// bestLocked returns the controller that a new port would choose.
func (ch *Chooser) bestLocked() *Controller {
	return cmp.Or(ch.bestExceptLocked(ch.bestStateLocked(), nil), ch.controllers[0]) // the states may change meanwhile
}

func (ch *Chooser) bestStateLocked() (best state) {
	for _, c := range ch.controllers {
		best = max(best, c.state())
	}
	return best
}

// candidatesLocked returns the preferred controllers if one of them has a state, admits links, and is not among tried. Otherwise it
// returns all controllers.
func (ch *Chooser) candidatesLocked(s state, tried []*Controller) []*Controller {
	isFit := func(c *Controller) bool { return c.state() >= s && c.Admits() && !slices.Contains(tried, c) }
	if slices.ContainsFunc(ch.preferred, isFit) {
		return ch.preferred
	}
	return ch.controllers
}

// bestExceptLocked chooses among the candidates with a state that are not among tried: the first that admits links and is near
// the nearest, or else the first. It returns nil if there is none.
func (ch *Chooser) bestExceptLocked(s state, tried []*Controller) (best *Controller) {
	shortest := ch.shortestLocked(s, tried)
	for _, c := range ch.candidatesLocked(s, tried) {
		switch {
		case c.state() < s || slices.Contains(tried, c):
		case c.Admits() && c.lastProbe().isWithin(1, shortest):
			return c
		case best == nil:
			best = c
		}
	}
	return best
}

// shortestLocked returns the shortest round trip of the controllers among which bestExceptLocked chooses.
func (ch *Chooser) shortestLocked(s state, tried []*Controller) time.Duration {
	shortest := time.Duration(math.MaxInt64 / 4) // leaves room for margins
	for _, c := range ch.candidatesLocked(s, tried) {
		if p := c.lastProbe(); p.measured && c.Admits() && c.state() >= s && !slices.Contains(tried, c) {
			shortest = min(shortest, p.roundTrip)
		}
	}
	return shortest
}

// isFarLocked reports whether the port should leave c for its distance. That takes twice the margin within which a controller
// is chosen, so that the port does not move back and forth.
func (ch *Chooser) isFarLocked(c *Controller) bool {
	return c.lastProbe().measured && !c.lastProbe().isWithin(2, ch.shortestLocked(c.state(), nil))
}

func (ch *Chooser) moveLocked(to *Controller, why string) {
	if from := ch.current.Swap(to); from != to {
		ch.movedAt = time.Now()
		ch.moves.Add(1)
		ch.o.Log.Info("moved to another controller", zap.Stringer("from", from), zap.Stringer("to", to), zap.String("reason", why))
	}
}

// FailOver is called when a command has failed at one controller, and another one has executed it or is likely to. to may be nil.
func (ch *Chooser) FailOver(from, to *Controller, why string) {
	ch.mu.Lock()
	defer ch.mu.Unlock()
	isAsGood := to != nil && to.state() >= from.state()
	if ch.current.Load() == from && isAsGood && time.Since(ch.failedOver) >= calm {
		ch.failedOver = time.Now()
		ch.moveLocked(to, "a command has failed there: "+why)
	}
}

// Leave moves the port from c to the best other controller, like [Chooser.FailOver].
func (c *Controller) Leave(why string) { c.chooser.FailOver(c, c.chooser.Alternative(c), why) }

// Alternative returns a controller that is as good as any, and is not among tried; or nil. One that is not ready may serve
// old values, so it is used only if none is ready. One whose announcement is late comes last, although it does not count as
// silent yet: it may be the leader whose silence has just failed the command.
func (ch *Chooser) Alternative(tried ...*Controller) *Controller {
	ch.mu.Lock()
	defer ch.mu.Unlock()
	best := ch.bestStateLocked()
	if best < notReady {
		return nil
	}
	avoided := slices.Clip(tried)
	for _, c := range ch.controllers {
		if c.isLate() {
			avoided = append(avoided, c)
		}
	}
	return cmp.Or(ch.bestExceptLocked(best, avoided), ch.bestExceptLocked(best, tried))
}
