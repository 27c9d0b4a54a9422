package controller

import (
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/cluster"
	"github.com/attunekv/attune/consistency"
	"github.com/attunekv/attune/consistency/codec"
)

// A controller has the commands for shards that it does not hold executed by one that does. All that
// a batch has for one controller is one request:
//
//	process | deadline
//	for each shard: number | seen | anchored | length | ops (see codec.AppendOps) | their rules
//
// The numbers are varints. seen and anchored are the [attune.Session], and at causal and eventual seen is
// the controller that the connection used before, 0 if that is the same one. The response has the same shards in the same order:
//
//	process | clock | verdict
//	for each shard: time+2 | seen | anchored | length | results
//
// time is that of the shard, in unix milliseconds. If nothing was executed, the shard has three zeros,
// or 1 and two zeros if the connection used another replica before, and this one may lack what that
// one had. The first lines are explained at [holderState].

const (
	// executeLimit bounds a request. A batch has one command of more than its input buffer.
	executeLimit = MaxMaxItemSize + 1<<20
	// againAfter is when commands are sent again that no controller has executed, as their shard
	// moves or begins.
	againAfter = 10 * time.Millisecond
)

var (
	errNobody   = errors.New("no controller that holds this part of the keys can be reached; try again")
	errGone     = errors.New("outcome unknown: the controller that was to carry it out is gone")
	errLate     = errors.New("timed out; the outcome is unknown")
	errMoved    = errors.New("the controller that this connection used for these keys is out of reach: connect again")
	errExecute  = errors.New("malformed request for commands")
	errExecuted = errors.New("a controller sent results that this version cannot decode: run the same release on all controllers")
)

// send begins the parts of a split: here, or on the controllers that hold their shards.
func (k *keeper) send(sp *split) {
	routes := k.routes.Load()
	byHolder := make(map[uint64][]*part)
	for _, p := range sp.parts {
		if sh := routes.local[p.number]; sh != nil && !(p.gossips && usedAnother(p.call.Session, k.id)) {
			p.begin(sh)
			if p.gossips {
				p.call.Session = attune.Session{Seen: k.id}
			}
			continue
		}
		p.away.Store(true)
		sp.waiting.Add(1)
		to := uint64(0)
		if holders := k.holders(p.number); len(holders) > 0 {
			to = holders[0]
		}
		if sp.trace != nil {
			m, _ := k.c.Member(to)
			sp.trace.Note(fmt.Sprintf("forwarded to %s, which holds shard %d", cmp.Or(m.Name, "a controller"), p.number))
		}
		byHolder[to] = append(byHolder[to], p)
	}
	for to, parts := range byHolder {
		k.loops.Go(func() {
			k.executeElsewhere(to, parts)
			for _, p := range parts {
				p.ended = true
				p.away.Store(false)
				sp.answered()
			}
		})
	}
}

// usedAnother reports whether a connection used another replica of a shard before: this one must first have
// what that one had, or the connection would miss its own writes.
func usedAnother(seen attune.Session, to uint64) bool {
	return seen.Seen != 0 && seen.Seen != to
}

// executeElsewhere has parts executed by a controller and, as far as that does not, by others that hold
// their shards.
func (k *keeper) executeElsewhere(to uint64, parts []*part) {
	ctx, cancel := k.ctx, context.CancelFunc(func() {})
	if d := parts[0].conf.OpTimeout; d > 0 {
		ctx, cancel = context.WithTimeoutCause(ctx, d, errNobody)
	}
	defer cancel()
	for _, p := range k.execute(ctx, to, parts) {
		k.retry(ctx, to, p)
	}
}

// retry has a part executed that a controller has not.
func (k *keeper) retry(ctx context.Context, failed uint64, p *part) {
	for {
		for _, to := range k.holders(p.number) {
			if to != failed && len(k.execute(ctx, to, []*part{p})) == 0 {
				return
			}
		}
		failed = 0
		select {
		case <-time.After(againAfter):
		case <-ctx.Done():
			p.fail(fmt.Errorf("not executed: %w", context.Cause(ctx)))
			return
		}
	}
}

// holders returns the controllers that hold a shard: those that are ready first, and this one if it does.
func (k *keeper) holders(shard int) []uint64 {
	routes := k.routes.Load()
	if routes.local[shard] != nil {
		return []uint64{k.id}
	}
	holders := slices.Clone(routes.holders[shard-1])
	dead := func(id uint64) int {
		switch m, _ := k.c.Member(id); {
		case !m.Alive:
			return 2
		case !m.Ready || k.peers.stops(id):
			return 1
		}
		return 0
	}
	slices.SortStableFunc(holders, func(a, b uint64) int { return dead(a) - dead(b) })
	return holders
}

// execute has parts executed by a controller, and returns those of which nothing was.
func (k *keeper) execute(ctx context.Context, to uint64, parts []*part) (left []*part) {
	if to == 0 {
		return parts
	}
	request := k.peers.appendDeadline(ctx, nil, to)
	for _, p := range parts {
		request = binary.AppendUvarint(request, uint64(p.number))
		seen := p.call.Session
		if p.gossips && !usedAnother(seen, to) {
			seen = attune.Session{}
		}
		request = appendSession(request, &seen)
		request = appendSized(request, codec.AppendOps(nil, p.ops))
		for i := range p.rules {
			request = appendRule(request, &p.rules[i])
		}
	}
	var answer []byte
	var err error
	if to == k.id { // a shard has come here meanwhile
		answer, err = k.serveExecute(ctx, to, request)
	} else {
		answer, err = k.c.Call(ctx, to, callExecute, request)
	}
	if errors.Is(err, cluster.ErrNotSent) {
		return parts
	}
	d := decoder{b: answer}
	if err == nil {
		switch verdict := k.peers.note(to, &d); {
		case d.bad:
			err = errExecuted
		case verdict == verdictUnknownClock:
			return k.execute(ctx, to, parts) // it is known now
		case verdict != verdictExecuted:
			return parts
		}
	}
	for _, p := range parts {
		if err == nil {
			now, seen := d.uvarint(), d.session()
			if p.gossips {
				seen = attune.Session{Seen: to}
			}
			if !d.bad && now == 0 {
				left = append(left, p)
				continue
			}
			if p.moved = !d.bad && now == 1; p.moved {
				p.fail(errMoved)
				continue
			}
			p.time, p.call.Session = int64(now)-2, seen
			p.results = slices.Grow(p.results[:0], len(p.ops))[:len(p.ops)]
			if results := d.sized(); d.bad || codec.DecodeResults(results, p.results) != nil {
				err, p.results = errExecuted, p.results[:0]
			}
		}
		if err == nil {
			continue
		}
		if errors.Is(err, cluster.ErrLost) && !slices.ContainsFunc(p.ops, func(op attune.Op) bool {
			return !isRead(&op) || op.Mode.Has(attune.Lease) || op.Mode.Has(attune.Vivify)
		}) {
			left = append(left, p) // reads may be repeated
			continue
		}
		switch {
		case errors.Is(err, cluster.ErrLost):
			err = errGone
		case ctx.Err() != nil:
			err = errLate
		}
		p.fail(err)
	}
	return left
}

// serveExecute executes the commands of another controller for shards that are here.
func (k *keeper) serveExecute(ctx context.Context, _ uint64, request []byte) (answer []byte, err error) {
	k.executing.Add(1)
	defer k.executing.Add(-1)
	d := decoder{b: request}
	deadline, verdict := k.peers.admit(&d)
	switch {
	case d.bad:
		return nil, errExecute
	case k.n.draining.Load():
		return k.peers.appendVerdict(nil, verdictStopping), nil
	case verdict != verdictExecuted:
		return k.peers.appendVerdict(nil, verdict), nil
	}
	routes := k.routes.Load()
	again := make(chan struct{}, 1)
	sp := newSplit(func() { again <- struct{}{} })
	var all []*part // nil: its shard is not here
	for len(d.b) > 0 {
		number, seen := d.uvarint(), d.session()
		ops, err := codec.DecodeOps(d.sized(), nil)
		var rules [batchSize]readRule
		for i := range min(len(ops), batchSize) {
			rules[i] = d.rule()
		}
		if d.bad || err != nil || number == 0 || len(ops) == 0 || len(ops) > batchSize {
			return nil, errExecute
		}
		sh := routes.here(int(number))
		if sh == nil || routes.migrated(sh, ops) {
			all = append(all, nil)
			continue
		}
		if sh.gossips() && seen.Seen != 0 && !k.catchUp(ctx, sh, seen.Seen) {
			all = append(all, unsure)
			continue
		}
		p := k.newPart(int(number), seen, sp.answered)
		for i := range ops {
			p.add(&ops[i], rules[i])
		}
		p.latest = deadline
		p.begin(sh)
		sp.parts, all = append(sp.parts, p), append(all, p)
	}
	if !deadline.IsZero() && time.Now().After(deadline) {
		sp.release()
		return k.peers.appendVerdict(nil, verdictLate), nil
	}
	if err := sp.wait(ctx, again); err != nil {
		return nil, err
	}
	answer = k.peers.appendVerdict(nil, verdictExecuted)
	for _, p := range all {
		if p == nil {
			answer = append(answer, 0, 0, 0)
			continue
		}
		if p == unsure {
			answer = append(answer, 1, 0, 0)
			continue
		}
		answer = binary.AppendUvarint(answer, uint64(p.time)+2)
		answer = appendSession(answer, &p.call.Session)
		answer = appendSized(answer, codec.AppendResults(nil, p.results))
		k.n.stripes[0].n[getExpired].Add(uint64(p.tally.n[getExpired]))
	}
	sp.release()
	return answer, nil
}

// unsure stands for a part whose connection used another replica, which this one cannot ask.
var unsure = new(part)

// catchUp has a replica get what others had, for a connection that used the one of a controller
// before. It returns false if that one cannot be asked.
func (k *keeper) catchUp(ctx context.Context, sh *shard, before uint64) bool {
	alive := func() bool { // or it left, and handed over what it had
		m, ok := k.c.Member(before)
		return ok && (m.Alive || m.Left)
	}
	return alive() && sh.leaver.(consistency.Gossiping).CatchUp(ctx) == nil && alive()
}

func appendSession(b []byte, s *attune.Session) []byte {
	b = binary.AppendUvarint(b, s.Seen)
	if s.Anchored {
		return append(b, 1)
	}
	return append(b, 0)
}

func appendSized(b, data []byte) []byte {
	return append(binary.AppendUvarint(b, uint64(len(data))), data...)
}

// decoder reads a request or response from the front of b. After a field that is not whole, bad is
// set.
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
