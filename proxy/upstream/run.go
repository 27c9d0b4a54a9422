package upstream

import (
	"context"
	"slices"
	"sync"

	"github.com/attunekv/attune/protocol"
	"github.com/attunekv/attune/proxy/reload"
)

// NewChooser returns a chooser that follows no controller yet.
func NewChooser(d *Dialer, o ChooserOptions) *Chooser {
	ch := &Chooser{o: o, dialer: d, names: make([]name, len(o.Controllers)), started: make(chan struct{})}
	ch.shortlist.notes = make(map[endpoint]note)
	ch.rosterIsStale, ch.mustRelist, ch.mustStore = make(chan struct{}, 1), make(chan struct{}, 1), make(chan struct{}, 1)
	ch.roster.Store(new(roster))
	ch.restore(o.Former)
	ch.o.Former = nil // it may have many debts
	ch.logins.Store(protocol.OptionalLogins)
	ch.keys.Store(protocol.AnyKeys)
	return ch
}

// Run follows the controllers until ctx ends.
func (ch *Chooser) Run(ctx context.Context) {
	var running sync.WaitGroup
	running.Go(func() { ch.followAll(ctx) })
	running.Go(func() { ch.start(ctx) })
	if ch.o.Learns {
		running.Go(func() { ch.learn(ctx) })
		running.Go(func() { ch.measureMembers(ctx) })
	}
	running.Wait()
}

// Save returns the state for a reload, without the debts.
func (ch *Chooser) Save() reload.PortState {
	saved := reload.PortState{Listener: ch.o.Listen, Roster: ch.saveRoster()}
	for _, c := range ch.All() {
		if !c.isLearned.Load() {
			saved.Controllers = append(saved.Controllers, c.save())
		}
	}
	if c := ch.current.Load(); c != nil {
		saved.Current, saved.Serves = c.save(), c.state().isReady()
	}
	return saved
}

// restore gives a new port the lookups, the members and the choice of the former program, so that its clients neither wait nor move.
// If former is nil, it takes the members from the state directory.
func (ch *Chooser) restore(former *reload.PortState) {
	if former == nil {
		ch.readRoster()
		return
	}
	ch.restoreRoster(former.Roster)
	ch.former = endpoint{former.Current.Address, former.Current.IP}
	for _, c := range former.Controllers {
		if at := slices.Index(ch.o.Controllers, c.Address); at >= 0 {
			ch.names[at].endpoints = append(ch.names[at].endpoints, endpoint{c.Address, c.IP})
		}
	}
}
