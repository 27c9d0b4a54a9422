package controller

import (
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"math"
	"slices"
	"time"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/cluster"
	"github.com/attunekv/attune/consistency/codec"
	"github.com/attunekv/attune/internal/failure"
)

// A controller forwards commands for shards that it does not hold to a peer that does. All commands
// of a batch for one peer form one request:
//
//	process | deadline
//	for each shard: number | seen | anchored | length | ops (see codec.AppendOps) | their rules
//
// The numbers are varints. seen and anchored are the [attune.Session]. At causal and eventual, seen
// is the controller that the connection used before, or 0 if the receiver has all that it has seen there
// (remote_switch.go). The response has the same shards in the same order:
//
//	process | clock | verdict
//	for each shard: time+2 | seen | anchored | length | results
//
// time is the shard's clock, in unix milliseconds. A shard that executed nothing has three zeros, or
// 1 and two zeros if this replica may lack writes of the one that the connection used before.
// [holderState] explains the first line of both messages.
//
// A request whose parts have more than batchSize ops, or an [allowance] that matters, is a bounded one. It
// has a 0 before the first shard, and the allowance after the rules of each. In its response, the number of
// results precedes their length. The first releases reject it as malformed, and execute nothing.

const (
	// executeLimit bounds a request. A command that exceeds the input buffer is a batch of its own.
	executeLimit = MaxMaxItemSize + 1<<20
	// retryInterval is the delay before resending commands that no controller executed because their
	// shard is moving or starting.
	retryInterval = 10 * time.Millisecond
)

var (
	errNoHolder    = failure.NoHolder
	errHolderLost  = failure.ExecutorLost
	errLate        = failure.Timeout
	errMoved       = failure.HolderChanged
	errBadRequest  = errors.New("malformed request for commands")
	errBadResponse = errors.New("a controller sent results that this version cannot decode: run the same release on all controllers")
)

// send starts the parts of a split, locally or on the controllers that hold their shards.
func (rt *router) send(sp *split) {
	routes := rt.routes.Load()
	byHolder := make(map[uint64][]*part)
	for _, p := range sp.parts {
		if sh := routes.local[p.number]; sh != nil && !p.at.usedAnother(rt.id) {
			p.begin(sh)
			p.call.Trace = sp.trace
			continue
		}
		p.forwarded.Store(true)
		sp.waiting.Add(1)
		to := uint64(0)
		if holders := rt.holders(p.number); len(holders) > 0 {
			to = holders[0]
		}
		byHolder[to] = append(byHolder[to], p)
	}
	for to, parts := range byHolder {
		rt.forwarding.Go(func() {
			rt.forward(to, parts, sp.trace)
			for _, p := range parts {
				p.ended = true
				p.forwarded.Store(false)
				sp.answered()
			}
		})
	}
}

// forward sends parts to a controller, and retries those not executed on other holders of their
// shards. trace may be nil.
func (rt *router) forward(to uint64, parts []*part, trace *attune.Trace) {
	if trace != nil {
		m, _ := rt.c.Member(to)
		span := trace.NewSpan().Span
		trace.Left(span, "hop", fmt.Sprintf("forwarded to %s, which holds shard %d", cmp.Or(m.Name, "a controller"), parts[0].number))
		defer trace.Back(span, fmt.Sprint("result of shard ", parts[0].number))
	}
	ctx, cancel := rt.ctx, context.CancelFunc(func() {})
	if d := parts[0].conf.OpTimeout; d > 0 {
		ctx, cancel = context.WithTimeout(ctx, d)
	}
	defer cancel()
	for _, p := range rt.execute(ctx, to, parts) {
		rt.retry(ctx, to, p)
	}
}

// retry sends a part to the holders of its shard, until one executes it or ctx ends. failed is the
// controller that has just not executed it, and is skipped in the first round.
func (rt *router) retry(ctx context.Context, failed uint64, p *part) {
	for {
		for _, to := range rt.holders(p.number) {
			if to != failed && len(rt.execute(ctx, to, []*part{p})) == 0 {
				return
			}
		}
		failed = 0
		select {
		case <-time.After(retryInterval):
		case <-ctx.Done():
			p.fail(errNoHolder)
			return
		}
	}
}

// holders returns the controllers that hold a shard, ready ones first; for a local shard, only this
// controller.
func (rt *router) holders(shard int) []uint64 {
	routes := rt.routes.Load()
	if routes.local[shard] != nil {
		return []uint64{rt.id}
	}
	holders := slices.Clone(routes.holders[shard-1])
	rank := func(id uint64) int {
		switch m, _ := rt.c.Member(id); {
		case !rt.c.Responds(id):
			return 2
		case !m.Ready || rt.peers.stops(id):
			return 1
		}
		return 0
	}
	slices.SortStableFunc(holders, func(a, b uint64) int { return rank(a) - rank(b) })
	return holders
}

// execute sends parts to a controller, and returns those that are safe to retry.
func (rt *router) execute(ctx context.Context, to uint64, parts []*part) (left []*part) {
	if to == 0 {
		return parts
	}
	parts, left = rt.switchHolder(ctx, to, parts)
	if len(parts) == 0 {
		return left
	}
	bounded := needBounds(parts) && !rt.unbounded.has(to)
	request := rt.peers.appendDeadline(ctx, nil, to)
	if bounded {
		request = append(request, 0)
	}
	for _, p := range parts {
		request = p.appendRequest(request, to, bounded)
	}
	var answer []byte
	var err error
	sent := time.Now()
	if to == rt.id { // the shard became local meanwhile
		answer, err = rt.serveExecute(ctx, to, request)
	} else {
		answer, err = rt.call(ctx, to, request, parts)
	}
	if errors.Is(err, cluster.ErrNotSent) {
		return append(left, parts...)
	}
	if remote, ok := errors.AsType[*cluster.RemoteError](err); ok && bounded && remote.Text == errBadRequest.Error() {
		rt.unbounded.add(to)
		return append(left, rt.execute(ctx, to, parts)...)
	}
	d := decoder{b: answer}
	if err == nil {
		switch verdict := rt.peers.note(to, &d); {
		case d.bad:
			err = errBadResponse
		case verdict == verdictUnknownClock:
			return append(left, rt.execute(ctx, to, parts)...) // it is known now
		case verdict != verdictExecuted:
			return append(left, parts...)
		}
	}
	for _, p := range parts {
		if err == nil {
			now, seen := d.uvarint(), d.session()
			if !d.bad && now == 0 {
				left = append(left, p)
				continue
			}
			if p.moved = !d.bad && now == 1; p.moved {
				p.fail(errMoved)
				continue
			}
			p.time, p.at = int64(now)-2, position{Session: seen}
			if p.gossips {
				p.at = position{holder: to, until: p.time + time.Since(sent).Milliseconds() + 1}
			}
			if !p.decodeResults(&d, bounded) {
				err, p.results = errBadResponse, p.results[:0]
			}
		}
		if err == nil {
			continue
		}
		switch lost := errors.Is(err, cluster.ErrLost); {
		case lost && p.repeatable():
			p.forgoLeases()
			left = append(left, p)
		case lost:
			p.fail(errHolderLost)
		case ctx.Err() != nil:
			p.fail(errLate)
		default:
			p.fail(err)
		}
	}
	return left
}

// needBounds reports whether parts need a bounded request.
func needBounds(parts []*part) bool {
	return slices.ContainsFunc(parts, func(p *part) bool {
		counted := p.ops
		if p.allowance.first {
			counted = p.ops[1:]
		}
		return len(p.ops) > batchSize || p.allowance.bounded && slices.ContainsFunc(counted, func(op attune.Op) bool { return returnsValue(&op) })
	})
}

// sendable returns how many ops of the part a request has. The session splits the others again.
func (p *part) sendable(bounded bool) int {
	if bounded {
		return len(p.ops)
	}
	return min(len(p.ops), batchSize)
}

// appendRequest appends the part to a request for a controller.
func (p *part) appendRequest(request []byte, to uint64, bounded bool) []byte {
	request = binary.AppendUvarint(request, uint64(p.number))
	seen := p.at.Session
	if p.at.usedAnother(to) && p.switchesTo != to {
		seen.Seen = p.at.holder
	}
	request = appendSession(request, &seen)
	n := p.sendable(bounded)
	request = appendSized(request, codec.AppendOps(nil, p.ops[:n]))
	for i := range n {
		request = appendRule(request, &p.rules[i])
	}
	if bounded {
		request = appendAllowance(request, p.allowance)
	}
	return request
}

// decodeResults reads the results of the part from a response, and reports whether they are well-formed.
func (p *part) decodeResults(d *decoder, bounded bool) bool {
	n := uint64(p.sendable(bounded))
	if bounded {
		n = d.uvarint()
	}
	if n > uint64(len(p.ops)) || n == 0 && p.allowance.first {
		return false
	}
	p.results = slices.Grow(p.results[:0], int(n))[:n]
	results := d.sized()
	return !d.bad && codec.DecodeResults(results, p.results) == nil
}

// call sends a request for parts to a peer, and waits for the response. It stops waiting for a peer that has
// fallen silent: at once if the parts may be repeated elsewhere, else as soon as the peer would not begin to
// execute them any more.
func (rt *router) call(ctx context.Context, to uint64, request []byte, parts []*part) ([]byte, error) {
	deadline, bounded := ctx.Deadline()
	repeatable := !slices.ContainsFunc(parts, func(p *part) bool { return !p.repeatable() })
	if !repeatable && !bounded {
		return rt.c.Call(ctx, to, callExecute, request)
	}
	var notBefore time.Time
	if !repeatable {
		notBefore = holderDeadline(deadline)
	}
	return rt.c.CallWhileResponding(ctx, to, callExecute, request, notBefore)
}

// repeatable reports whether a part has only reads, and none that creates an item.
func (p *part) repeatable() bool {
	return !slices.ContainsFunc(p.ops, func(op attune.Op) bool { return !onlyReads(&op) })
}

// forgoLeases prepares reads that may have been executed for a second attempt, which must change nothing.
// Every mg may win a lease; if the first attempt has not, a later command does.
func (p *part) forgoLeases() {
	for i := range p.ops {
		p.ops[i].Mode &^= attune.Lease | attune.Recache
	}
}

// serveExecute executes commands that a peer forwarded for local shards.
func (rt *router) serveExecute(ctx context.Context, _ uint64, request []byte) (answer []byte, err error) {
	rt.executing.Add(1)
	defer rt.executing.Add(-1)
	d := decoder{b: request}
	deadline, verdict := rt.peers.admit(&d)
	switch {
	case d.bad:
		return nil, errBadRequest
	case rt.env.draining.Load():
		return rt.peers.appendVerdict(nil, verdictStopping), nil
	case verdict != verdictExecuted:
		return rt.peers.appendVerdict(nil, verdict), nil
	}
	routes := rt.routes.Load()
	again := make(chan struct{}, 1)
	sp := newSplit(func() { again <- struct{}{} })
	var all []*part // nil: its shard is not local
	bounded, most := len(d.b) > 0 && d.b[0] == 0, batchSize
	if bounded {
		d.b, most = d.b[1:], longBatch
	}
	rules := make([]readRule, 0, batchSize)
	for len(d.b) > 0 {
		number, seen := d.uvarint(), d.session()
		ops, err := codec.DecodeOps(d.sized(), nil)
		rules = rules[:0]
		for range min(len(ops), most) {
			rules = append(rules, d.rule())
		}
		var allowed allowance
		if bounded {
			allowed = d.allowance()
		}
		if d.bad || err != nil || number == 0 || len(ops) == 0 || len(ops) > most {
			return nil, errBadRequest
		}
		sh := routes.here(int(number))
		if sh == nil || routes.migrated(sh, ops) {
			all = append(all, nil)
			continue
		}
		if sh.gossips() && seen.Seen != 0 && !rt.catchUp(ctx, sh, seen.Seen, math.MaxInt64) {
			all = append(all, notCaughtUp)
			continue
		}
		p := rt.newPart(int(number), position{Session: seen}, sp.answered)
		for i := range ops {
			p.add(&ops[i], rules[i])
		}
		p.latest, p.allowance = deadline, allowed
		p.begin(sh)
		sp.parts, all = append(sp.parts, p), append(all, p)
	}
	if !deadline.IsZero() && time.Now().After(deadline) {
		sp.release()
		return rt.peers.appendVerdict(nil, verdictLate), nil
	}
	if err := sp.wait(ctx, again); err != nil {
		return nil, err
	}
	answer = rt.peers.appendVerdict(nil, verdictExecuted)
	for _, p := range all {
		if p == nil {
			answer = append(answer, 0, 0, 0)
			continue
		}
		if p == notCaughtUp {
			answer = append(answer, 1, 0, 0)
			continue
		}
		answer = binary.AppendUvarint(answer, uint64(p.time)+2)
		answer = appendSession(answer, &p.call.Session)
		if bounded {
			answer = binary.AppendUvarint(answer, uint64(len(p.results)))
		}
		answer = appendSized(answer, codec.AppendResults(nil, p.results))
		rt.env.stripes[0].n[getExpired].Add(uint64(p.tally.n[getExpired]))
	}
	sp.release()
	return answer, nil
}

// notCaughtUp marks a part whose connection last used a replica that is unreachable from this one.
var notCaughtUp = new(part)

func appendSession(b []byte, s *attune.Session) []byte {
	b = binary.AppendUvarint(b, s.Seen)
	if s.Anchored {
		return append(b, 1)
	}
	return append(b, 0)
}

func appendAllowance(b []byte, a allowance) []byte {
	b = binary.AppendUvarint(b, uint64(a.bytes))
	if a.first {
		return append(b, 1)
	}
	return append(b, 0)
}

func appendSized(b, data []byte) []byte {
	return append(binary.AppendUvarint(b, uint64(len(data))), data...)
}

// decoder reads a request or response from the front of b. A truncated field sets bad.
type decoder struct {
	b   []byte
	bad bool
}

func (d *decoder) uvarint() uint64 {
	v, n := binary.Uvarint(d.b)
	if d.bad = d.bad || n <= 0; d.bad {
		d.b = nil
		return 0
	}
	d.b = d.b[n:]
	return v
}

func (d *decoder) sized() []byte {
	n := d.uvarint()
	if d.bad = d.bad || n > uint64(len(d.b)); d.bad {
		d.b = nil
		return nil
	}
	data := d.b[:n:n]
	d.b = d.b[n:]
	return data
}

func (d *decoder) session() attune.Session {
	return attune.Session{Seen: d.uvarint(), Anchored: d.uvarint() == 1}
}

func (d *decoder) allowance() allowance {
	return allowance{bounded: true, bytes: int(min(d.uvarint(), 2*maxResults)), first: d.uvarint() == 1}
}
