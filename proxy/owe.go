package proxy

import (
	"cmp"
	"context"
	"iter"
	"strings"
	"sync"
	"time"

	"github.com/attunekv/attune/internal/report/failure"
	"github.com/attunekv/attune/protocol"
	"github.com/attunekv/attune/proxy/debt"
	"github.com/attunekv/attune/proxy/retry"
)

// If a write fails that was to discard the value of its key, the port owes the removal of that value. This file connects these debts with
// the commands of clients. See docs/design/proxy.md.

// paymentWait is how long commands wait for the debts of their keys.
const paymentWait = time.Second

// owe records the debts of a command that has failed. It returns the fault for the client, which must not say that the command
// has no effect if it leaves a debt.
func (s *session) owe(c *command, why retry.Fault) retry.Fault {
	if failure.TookEffect(why) || !c.op.discards() {
		return why
	}
	owes, sent := false, sync.OnceValue(s.sentAt)
	for key := range c.keys {
		if !sent().After(time.Time{}) {
			s.port.debts.Lose("it was sent before the proxy had started, at an unknown time")
			continue
		}
		d := debt.Debt{Key: string(key), Before: sent()}
		// Nothing else can supply a lasting value. So it is left to a client that learns that its new one was not stored.
		if c.op.deletes() || c.NoReply() {
			d.LastingBefore = d.Before
		}
		written, ok := s.port.debts.Owe(s.debtor(), d)
		owes = owes || ok
		s.out.debts = cmp.Or(written, s.out.debts)
	}
	if !owes || why.LeavesDoubt() {
		return why
	}
	return retry.ParseFault(failure.RemovalOwed.Error() + ": " + strings.TrimPrefix(why.Text, "not executed: "))
}

// forgive ends the debt for the key of an executed write, if that write has done away with the old value.
func (s *session) forgive(c *command) {
	if c.Writes && s.port.debts.Count() > 0 && c.op.isBlind() {
		s.port.debts.Forgive(s.debtor(), c.op.key, s.arrival.readSince)
	}
}

// payFirst pays the debts for the keys of commands, and fails the commands for which it cannot. So no client of the port gets an
// old value, or builds a new one from it.
func (s *session) payFirst(commands []command) {
	pt := s.port
	if pt.debts.Count() == 0 {
		return
	}
	keys := pt.controllers.Keys()
	for i := range commands {
		if keys == protocol.EventualKeys && commands[i].isTextGet() { // that level allows a miss, so nothing is gained by waiting
			commands[i].skipKeys(s.debts().Has)
		}
	}
	due := s.debts().Due(neededKeys(commands))
	if len(due) == 0 {
		return
	}
	wait := paymentWait
	if s.timeout > 0 { // the commands need time, too
		wait = min(wait, s.timeout/2)
	}
	ctx, cancel := context.WithTimeout(s.ctx, wait)
	defer cancel()
	began := time.Now()
	pt.debts.Pay(ctx, due)
	if time.Since(began) > noticeableDelay {
		s.delay.note()
	}
	for i := range commands {
		s.withholdOldValues(&commands[i], keys)
	}
}

// withholdOldValues fails a command if it needs a value that the port has yet to remove. In a text multi-get, only such keys fail, and
// look like misses, as in the other dialects. At an error, python-memcached would lose all keys, and then stay away for 30 s. But a
// value that may stay for good must not look missing.
func (s *session) withholdOldValues(c *command, keys protocol.Keys) {
	unpaid := s.debts().Due(neededKeys([]command{*c}))
	mayStay := keys == protocol.AnyKeys && unpaid.MayLeaveValue()
	switch {
	case len(unpaid) == 0:
	case c.isTextGet() && c.hasSeveralKeys() && !mayStay:
		s.port.proxy.counts.countFailure(oldValue)
		c.skipKeys(s.debts().Has)
	default:
		c.Fail(oldValue)
	}
}

// neededKeys yields the keys whose values pending commands could return or change.
func neededKeys(commands []command) iter.Seq[[]byte] {
	return func(yield func([]byte) bool) {
		for i := range commands {
			if !commands[i].Pending() || !commands[i].op.needsValue() {
				continue
			}
			for key := range commands[i].keys {
				if !yield(key) {
					return
				}
			}
		}
	}
}

// debts returns those that may concern the keys of the session.
func (s *session) debts() debt.View { return s.port.debts.ViewOf(s.login.User) }

// debtor returns the login that pays the debts of the session.
func (s *session) debtor() debt.Login {
	return debt.Login{User: s.login.User, Password: s.login.Password}
}
