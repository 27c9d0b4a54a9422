package proxy

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"go.uber.org/zap"

	"github.com/attunekv/attune/internal/report/failure"
	"github.com/attunekv/attune/protocol"
	"github.com/attunekv/attune/proxy/retry"
)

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
			s.port.lose(1, "it was sent before the proxy had started, at an unknown time")
			continue
		}
		d := debt{key: string(key), cutoffs: cutoffs{before: sent()}}
		// Nothing else can supply a lasting value. So it is left to a client that learns that its new one was not stored.
		if c.op.deletes() || c.NoReply() {
			d.lastingBefore = d.before
		}
		written, ok := s.port.owe(s.login, d)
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
	if !c.Writes || s.port.debts.count.Load() == 0 || !c.op.isBlind() {
		return
	}
	sent := s.arrival.readSince
	if s.port.debts.end(s.login, debt{key: string(c.op.key), cutoffs: cutoffs{sent, sent}}) {
		s.port.proxy.counts.needless.Add(1)
	}
}

// payFirst pays the debts for the keys of commands, and fails the commands for which it cannot. So no client of the port gets an
// old value, or builds a new one from it.
func (s *session) payFirst(commands []command) {
	pt := s.port
	if pt.debts.count.Load() == 0 {
		return
	}
	keys := pt.keys.Load().(protocol.Keys)
	for i := range commands {
		if keys == protocol.EventualKeys && commands[i].isTextGet() { // that level allows a miss, so nothing is gained by waiting
			commands[i].skipKeys(s.debts().has)
		}
	}
	due := s.debts().of(commands)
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
	pt.pay(ctx, due)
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
	unpaid := slices.Concat(slices.Collect(maps.Values(s.debts().of([]command{*c})))...)
	mayStay := keys == protocol.AnyKeys && slices.ContainsFunc(unpaid, debt.mayLeaveValue)
	switch {
	case len(unpaid) == 0:
	case c.isTextGet() && c.hasSeveralKeys() && !mayStay:
		s.port.proxy.counts.countFailure(oldValue)
		c.skipKeys(s.debts().has)
	default:
		c.Fail(oldValue)
	}
}

// debts returns those that may concern the keys of the session.
func (s *session) debts() debtView {
	own := s.port.proxy.o.Access.User
	return debtView{all: s.port.debts, user: cmp.Or(s.login.user, own), own: own}
}

// of returns the debts for the values that pending commands could return or change. It returns each debt once, however often
// the commands name its key.
func (v debtView) of(commands []command) map[login][]debt {
	found, seen := make(map[login][]debt), make(map[string]bool)
	for i := range commands {
		if !commands[i].Pending() || !commands[i].op.needsValue() {
			continue
		}
		for key := range commands[i].keys {
			if !seen[string(key)] && v.has(key) {
				seen[string(key)] = true
				v.find(key, found)
			}
		}
	}
	return found
}

// owe records a debt, and returns false if it is lost instead. written is the pass that stores it on disk, if any.
func (pt *port) owe(as login, d debt) (written *pass, ok bool) {
	isInMemory := pt.debts.add(as, d)
	written = pt.ledger.add(as, queued{d, isInMemory})
	switch {
	case isInMemory || written != nil:
		return written, true
	case pt.ledger == nil:
		pt.lose(1, "too many writes have failed; set state-dir, or raise memory-limit")
	default:
		pt.lose(1, "too many writes have failed, and the disk of state-dir is too slow for them")
	}
	return nil, false
}

// lose reports debts that will not be paid. It logs at most once in each period of calm.
func (pt *port) lose(count int, why string) {
	pt.proxy.counts.lost.Add(uint64(count))
	last := pt.lostAt.Load()
	isCalm := last == nil || time.Since(*last) > calm
	if count > 0 && isCalm {
		pt.lostAt.Store(new(time.Now()))
		pt.log.Warn("cannot remove the old value of a failed write", zap.String("reason", why))
	}
}
