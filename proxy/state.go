package proxy

import (
	"fmt"
	"slices"
	"time"

	"go.uber.org/zap"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/internal/transport/rawio"
	"github.com/attunekv/attune/protocol"
	"github.com/attunekv/attune/proxy/debt"
	"github.com/attunekv/attune/proxy/reload"
	"github.com/attunekv/attune/proxy/upstream"
)

var _ reload.Proxy = (*Proxy)(nil)

// Controllers implements [reload.Proxy].
func (p *Proxy) Controllers() reload.State {
	state := reload.State{Seed: p.seed}
	for _, pt := range p.ports {
		state.Ports = append(state.Ports, pt.controllers.Save())
	}
	return state
}

// save returns the state of a proxy whose sessions are held.
func (p *Proxy) save(sessions []*session, free []attune.WriteID) reload.State {
	state := p.Controllers()
	awaits, unstored := make([]func(), len(p.ports)), make([]func() debt.Due, len(p.ports))
	for i, pt := range p.ports {
		awaits[i], unstored[i] = pt.debts.HandOver()
	}
	for _, await := range awaits { // all of them first, as a session that is not held may leave a debt meanwhile
		await()
	}
	state.PausedAt = time.Now()
	for i, due := range unstored {
		state.Ports[i].Debtors = saveDebts(due(), state.PausedAt)
	}
	for _, s := range sessions {
		state.Clients = append(state.Clients, s.save(state.PausedAt))
	}
	for _, id := range free {
		state.Slots = append(state.Slots, saveSlot(id))
	}
	return state
}

func saveSlot(id attune.WriteID) reload.Slot { return reload.Slot{ID: id.Slot, Round: id.Round} }

func restoreSlot(s reload.Slot) attune.WriteID { return attune.WriteID{Slot: s.ID, Round: s.Round} }

// saveTime returns how long before a pause something was, which does not depend on the wall clock. Only the zero time gives 0.
func saveTime(at, pausedAt time.Time) time.Duration {
	if at.IsZero() {
		return 0
	}
	return max(pausedAt.Sub(at), 1)
}

// restoreTime is the reverse of saveTime. Its result has a reading of this program's monotonic clock.
func restoreTime(age time.Duration, pausedAt time.Time) time.Time {
	if age == 0 {
		return time.Time{}
	}
	now := time.Now()
	return now.Add(-max(now.Sub(pausedAt), 0)).Add(-age)
}

func saveDebts(due debt.Due, pausedAt time.Time) (saved []reload.Debtor) {
	for as, debts := range due {
		debtor := reload.Debtor{User: []byte(as.User), Password: []byte(as.Password)}
		for _, d := range debts {
			age, lastingAge := saveTime(d.Before, pausedAt), saveTime(d.LastingBefore, pausedAt)
			debtor.Debts = append(debtor.Debts, reload.Debt{Key: []byte(d.Key), Age: age, LastingAge: lastingAge})
		}
		saved = append(saved, debtor)
	}
	return saved
}

// restoreDebts takes over the debts that the former program could not leave in files.
func (p *Proxy) restoreDebts(former reload.State) {
	for _, saved := range former.Ports {
		pt, _ := p.listenerAt(saved.Listener)
		for _, debtor := range saved.Debtors {
			if pt == nil {
				p.counts.debts.Lost.Add(uint64(len(debtor.Debts)))
				p.o.Log.Warn("the old values of failed writes stay, as their address is no longer in listen", zap.String("listen", saved.Listener))
				continue
			}
			pt.restoreDebts(debtor, former.PausedAt)
		}
	}
}

func (pt *port) restoreDebts(debtor reload.Debtor, pausedAt time.Time) {
	as := debt.Login{User: string(debtor.User), Password: string(debtor.Password)}
	for _, d := range debtor.Debts {
		cutoffs := debt.Cutoffs{Before: restoreTime(d.Age, pausedAt), LastingBefore: restoreTime(d.LastingAge, pausedAt)}
		pt.debts.Owe(as, debt.Debt{Key: string(d.Key), Cutoffs: cutoffs})
	}
}

// mustBeReady reports whether a reload needs this port to be ready. During an outage, a reload cannot make a port worse. A port
// at a new address shares the outage only if all former ports have it.
func (pt *port) mustBeReady(former reload.State) bool {
	if saved := pt.stateIn(former); saved != nil {
		return saved.Serves
	}
	return slices.ContainsFunc(former.Ports, func(saved reload.PortState) bool { return saved.Serves })
}

func (s *session) save(pausedAt time.Time) reload.Client {
	return reload.Client{
		Conn: rawio.Unwrap(s.client), Listener: s.listener.Addr().String(),
		Input: s.in.bytes(), Discard: s.discard.bytes, DiscardLine: s.discard.line, Parser: reload.Parser(s.parser.State()),
		User: []byte(s.login.User), Password: []byte(s.login.Password), MayLogIn: !s.hasCommands,
		Served: s.route.served, OwesError: s.owesError, Slot: saveSlot(s.numbering.First),
		UnreadFor: saveTime(s.arrival.unreadSince, pausedAt),
	}
}

// resume makes a new session continue a connection of the former program.
func (s *session) resume(c *reload.Client, pausedAt time.Time) {
	s.in.adopt(c.Input)
	s.discard = discard{bytes: c.Discard, line: c.DiscardLine}
	s.parser.SetState(protocol.ParserState(c.Parser))
	s.login = upstream.Login{User: string(c.User), Password: string(c.Password), Binary: c.Parser.Binary}
	s.hasCommands = c.Served && !c.MayLogIn
	s.owesError = c.OwesError
	s.arrival.unreadSince = restoreTime(c.UnreadFor, pausedAt)
	s.numbering.First, s.numbering.keepsSlot = restoreSlot(c.Slot), c.Slot.ID != 0
	// With shards, a new link may lead to other replicas even at the same controller. So it waits for settleTime, too.
	s.route.served = c.Served
	if c.Served {
		s.route.usedAt = time.Now().Add(-max(time.Since(pausedAt), 0))
	}
}

// Pause implements [reload.Proxy]. A tunnel is not held, and is not in the state. Only one Pause may run at a time.
func (p *Proxy) Pause(insist bool, handOver func(reload.State) error) error {
	p.awaitStart()
	return p.readers.pause(func(held []*session, busy int) error {
		if busy > 0 && !insist {
			return fmt.Errorf("%w: %d", reload.ErrBusy, busy)
		}
		if lost := int(p.counts.open.Load()) - len(held); lost > 0 {
			p.o.Log.Warn("the reload ends connections that are within a command", zap.Int("connections", lost))
		}
		// A session that is not held must not use a slot of the state, or two rounds would have the same number.
		free := p.slots.takeAll()
		defer p.slots.give(free...)
		return handOver(p.save(held, free))
	})
}
