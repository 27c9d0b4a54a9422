package warmfrom

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"go.uber.org/zap"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/cluster"
	"github.com/attunekv/attune/cluster/members"
	"github.com/attunekv/attune/controller/peers"
	"github.com/attunekv/attune/internal/report/status"
	"github.com/attunekv/attune/internal/servers/oldfleet"
	"github.com/attunekv/attune/internal/transport/wire"
)

// The takeover ends the first phase of a move for good. No controller may fetch a key while another one still passes a write
// of it: an increment would be lost, or a deleted key would return. So all controllers hold their commands before any of them
// goes on. The controller that gets the command coordinates the steps.

const (
	// holdLimit is how long a controller waits for its release. It then finishes the takeover itself.
	holdLimit = 2 * time.Second
	// stepTimeout bounds each step during which commands are held.
	stepTimeout = holdLimit / 3
	// askTimeout bounds a step that only asks.
	askTimeout = 3 * time.Second
)

// action is what a step of a takeover does at each controller.
type action string

const (
	ask     action = "ask"
	empty   action = "empty" // see Fleet.removeHidden
	hold    action = "hold"
	release action = "release"
)

// step is the request of wire.CallOldFleet.
type step struct {
	List   string `json:"list"`
	Layout uint32 `json:"layout"`
	Do     action `json:"do"`
}

// progress is the response to a step.
type progress struct {
	TakesOver   bool                            `json:"takes_over"`  // it holds its commands, or has released them
	Waits       bool                            `json:"waits"`       // see [Fleet.Waits]
	Connections map[string]oldfleet.Connections `json:"connections"` // by the address of the old server
}

// AnswerPeers registers the handler of the steps of a takeover. current returns the old fleet, or nil.
func AnswerPeers(c *cluster.Cluster, current func() *Fleet) {
	peers.HandleJSON(c, wire.CallOldFleet, func(ctx context.Context, q step) (progress, error) { return current().answer(ctx, q) })
}

// answer executes a step of a takeover. o may be nil.
func (o *Fleet) answer(ctx context.Context, q step) (p progress, err error) {
	if o == nil || !o.isOwn(attune.Item{Value: []byte(q.List), Flags: q.Layout}) {
		return p, errors.New("it is starting, or has another warm-from")
	}
	if o.waits && q.Do != ask {
		return p, errors.New("it does not pass commands yet")
	}
	switch q.Do {
	case empty:
		err = o.removeHidden(ctx)
	case hold:
		o.hold()
	case release:
		o.release()
	}
	p = progress{TakesOver: o.passage.isEnding(), Waits: o.waits, Connections: make(map[string]oldfleet.Connections)}
	for _, s := range o.fleet.Servers {
		p.Connections[s.Addr] = s.Connections()
	}
	return p, err
}

// tell has all controllers execute a step, and returns the responses of those that did.
func (o *Fleet) tell(ctx context.Context, do action, timeout time.Duration) ([]progress, error) {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	q := step{List: o.list, Layout: o.layout, Do: do}
	c := o.env.Cluster.Load()
	if c == nil {
		own, err := o.answer(ctx, q)
		return []progress{own}, err
	}
	members := slices.DeleteFunc(c.Members(), func(m members.Member) bool { return m.Left || m.Cluster != c.Hash() })
	all, err := peers.CallAll(ctx, c, members, wire.CallOldFleet, o.answer, q)
	return slices.Collect(maps.Values(all)), err
}

func anyTakesOver(all []progress) bool {
	return slices.ContainsFunc(all, func(p progress) bool { return p.TakesOver })
}

// TakeOver ends the first phase in the whole cluster, in the background, and calls done. After an error commands are still
// passed. force skips the checks of the old servers, except that some import must be possible.
func (o *Fleet) TakeOver(force bool, done func(error)) {
	o.background(func() {
		err := o.prepareTakeover(force)
		if err != nil {
			done(fmt.Errorf("not executed: %s", status.Printable(strings.ReplaceAll(err.Error(), "\n", "; "))))
			return
		}
		o.completeTakeover()
		done(nil)
	})
}

// prepareTakeover executes the steps after which there is still a way back.
func (o *Fleet) prepareTakeover(force bool) error {
	all, err := o.tell(o.ctx, ask, askTimeout)
	if anyTakesOver(all) {
		return nil
	}
	if err != nil {
		return fmt.Errorf("all controllers must run, with the same warm-from: %w", err)
	}
	err = o.fleet.ProveImport(o.ctx, force)
	if !force { // the operator must see all that force would skip
		err = errors.Join(err, o.checkBeforeTakeover())
	}
	if err != nil {
		return err
	}
	_, err = o.tell(o.ctx, empty, removeTimeout)
	return err
}

// completeTakeover executes the other steps. Several controllers may do that at the same time.
func (o *Fleet) completeTakeover() {
	_, notHeld := o.tell(o.ctx, hold, stepTimeout)
	o.tryToBind(o.ctx)
	_, notReleased := o.tell(o.ctx, release, stepTimeout)
	if err := cmp.Or(notHeld, notReleased); err != nil {
		o.env.Log.Warn("not all controllers have confirmed the takeover: if one still runs, commands that it passes meanwhile may be lost", zap.Error(err))
	}
}

// hold returns when no passed command is in flight. Further commands wait for release.
func (o *Fleet) hold() {
	if o.passage.hold() {
		o.env.Log.Info("commands are held for the takeover")
		o.background(o.awaitRelease)
	}
	o.passage.inFlight.Wait()
}

// awaitRelease stands in for a coordinator that has failed. That may not have told all controllers to hold.
func (o *Fleet) awaitRelease() {
	select {
	case <-o.passage.released:
	case <-o.ctx.Done():
		o.release()
	case <-time.After(holdLimit):
		o.env.Log.Warn("the controller that has begun the takeover has not finished it; this one does")
		o.completeTakeover()
	}
}

// release ends the first phase on this controller.
func (o *Fleet) release() {
	if o.passage.release() {
		o.env.Log.Info("the cluster takes over from the old servers", zap.String("servers", o.list))
		o.Announce()
	}
}

// Announce tells the peers whether this controller passes commands, unless a reload has replaced o.
func (o *Fleet) Announce() {
	o.mu.Lock()
	defer o.mu.Unlock()
	if c := o.env.Cluster.Load(); c != nil && o.ctx.Err() == nil {
		c.SetMove(o.announcement())
	}
}
