package proxy

import (
	"context"
	"maps"
	"slices"
	"strings"
	"time"

	"go.uber.org/zap"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/internal/report/failure"
	"github.com/attunekv/attune/protocol"
	"github.com/attunekv/attune/proxy/retry"
)

// paymentWait is how long commands wait for the debts of their keys.
const paymentWait = time.Second

// discards reports whether op is to do away with the value of its key, whatever that is.
func discards(op *attune.Op) bool {
	overwrites := op.Verb == attune.Set || op.Verb == attune.Replace
	return (overwrites || op.Verb == attune.Delete) && !op.Mode.Has(attune.IfCAS)
}

// discarding returns the op of a command if that discards a value, or else nil.
func (c *command) discarding() *attune.Op {
	for op := range protocol.OpsOf(c.request) {
		if discards(op) {
			return op
		}
		break
	}
	return nil
}

// owe records the debt of a command that has failed, if it leaves one. It returns the fault for the client, which must not say
// that the command has no effect.
func (s *session) owe(c *command) retry.Fault {
	op := c.discarding()
	if op == nil || failure.TookEffect(c.Fault()) {
		return c.Fault()
	}
	d := debt{key: string(op.Key.Text), cutoffs: cutoffs{before: s.sentAt()}}
	if !d.before.After(time.Time{}) {
		s.port.lose("it was sent before the proxy had started, at an unknown time")
		return c.Fault()
	}
	// Nothing else can supply a lasting value. So it is left to a client that learns that its new one was not stored.
	if op.Verb == attune.Delete || c.NoReply() {
		d.lastingBefore = d.before
	}
	if !s.port.owe(s.login, d) || c.Fault().LeavesDoubt() {
		return c.Fault()
	}
	return retry.ParseFault(failure.RemovalOwed.Error() + ": " + strings.TrimPrefix(c.Fault().Text, "not executed: "))
}

// forgive ends the debt for the key of an executed write, if that write has done away with the old value.
func (s *session) forgive(c *command) {
	if !c.Writes || s.port.debts.count.Load() == 0 {
		return
	}
	op := c.discarding()
	if op == nil || op.Verb == attune.Replace || op.Mode.Has(attune.Invalidate) { // these depend on the item, and may leave it
		return
	}
	sent := s.arrival.readSince
	if s.port.debts.end(s.login, debt{key: string(op.Key.Text), cutoffs: cutoffs{sent, sent}}) {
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
			commands[i].skipKeys(pt.debts.has)
		}
	}
	due := pt.debtsOf(commands)
	if len(due) == 0 {
		return
	}
	ctx, cancel := context.WithTimeout(s.ctx, paymentWait)
	defer cancel()
	began := time.Now()
	pt.pay(ctx, due)
	if time.Since(began) > noticeableDelay {
		s.delay.note()
	}
	for i := range commands {
		pt.withholdOldValues(&commands[i], keys)
	}
}

// withholdOldValues fails a command if it needs a value that the port has yet to remove. In a text multi-get, only such keys fail, and
// look like misses, as in the other dialects. At an error, python-memcached would lose all keys, and then stay away for 30 s. But a
// value that may stay for good must not look missing.
func (pt *port) withholdOldValues(c *command, keys protocol.Keys) {
	unpaid := slices.Concat(slices.Collect(maps.Values(pt.debtsOf([]command{*c})))...)
	mayStay := keys == protocol.AnyKeys && slices.ContainsFunc(unpaid, debt.mayLeaveValue)
	switch {
	case len(unpaid) == 0:
	case c.isTextGet() && c.hasSeveralKeys() && !mayStay:
		pt.proxy.counts.countFailure(oldValue)
		c.skipKeys(pt.debts.has)
	default:
		c.Fail(oldValue)
	}
}

// debtsOf returns the debts for the values that pending commands could return or change.
func (pt *port) debtsOf(commands []command) map[login][]debt {
	found := make(map[login][]debt)
	for i := range commands {
		for op := range protocol.OpsOf(commands[i].request) {
			if commands[i].Pending() && op.Verb != attune.Flush && !discards(op) {
				pt.debts.find(op.Key.Text, found)
			}
		}
	}
	return found
}

// owe records a debt, and returns false if it is lost instead.
func (pt *port) owe(as login, d debt) bool {
	added := pt.debts.add(as, d)
	if !added {
		pt.lose("too many writes have failed; raise memory-limit")
	}
	return added
}

// lose reports a debt that will not be paid. It logs at most one in each period of calm.
func (pt *port) lose(why string) {
	pt.proxy.counts.lost.Add(1)
	last := pt.lostAt.Load()
	if last == nil || time.Since(*last) > calm {
		pt.lostAt.Store(new(time.Now()))
		pt.log.Warn("cannot remove the old value of a failed write", zap.String("reason", why))
	}
}
