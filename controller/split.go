package controller

import (
	"context"
	"slices"
	"sync"
	"sync/atomic"
	"time"
	"unsafe"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/internal/prefetch"
	"github.com/attunekv/attune/kvadapter"
	"github.com/attunekv/attune/protocol"
)

// With several shards, a batch is split into one part per shard. The parts run concurrently, each in
// its own session, locally or on a peer. The connection's session waits for all, and responds in the
// order of the commands. If all commands are for one local shard, it executes them itself.

// route returns the shard of key if it is local, and sets the hash of the key if it has none.
func (s *session) route(key *attune.Key) *shard {
	if s.only == nil {
		return s.shards.route(key)
	}
	if key.Hash == (attune.KeyHash{}) {
		key.Hash = s.only.replica.Hash(key.Text)
	}
	return s.only
}

// clock returns the time for responses, in unix milliseconds.
func (s *session) clock() int64 {
	if s.only != nil {
		return s.only.engine.Now()
	}
	return s.shards.now()
}

// groupEnd returns the index after the last command of the batch that the current shard executes.
func (s *session) groupEnd() int {
	if s.placed > 0 {
		return s.placed
	}
	return s.n
}

// place routes the next commands of the batch, up to end or a flush. It returns false if the session
// has to wait for them.
func (s *session) place(rt *router, end int) bool {
	routes := rt.routes.Load()
	number, several, values := 0, s.split != nil, 0 // a split that is left has results of later commands
	for s.placed = s.next; s.placed < end; s.placed++ {
		r := &s.work.batch[s.placed]
		if r.Kind == protocol.Reply || r.Kind == protocol.Noop || r.Kind == protocol.End {
			continue
		}
		if r.Kind != protocol.Op {
			break // such as quit: later commands must not be executed yet
		}
		if r.Op.Verb == attune.Flush {
			if s.placed == s.next {
				s.logFlush(&r.Op)
				s.placed++
				s.split = newSplit(s.call.Done)
				for _, number := range routes.plan.Spaces.Under(r.Op.Key.Text).Numbers() {
					s.partFor(number).add(&r.Op, s.rule(s.next))
				}
				return s.launch()
			}
			break
		}
		if s.hasResult(s.placed) {
			continue
		}
		if returnsValue(&r.Op) {
			values++
		}
		to := routes.number(&r.Op.Key)
		several = several || number != 0 && number != to
		number = to
	}
	if sh, at := routes.local[number], s.position(number); sh != nil && !several && !at.usedAnother(rt.id) {
		s.only, s.barriers = sh, barriers{}
		s.call.Session = at.Session
		s.now = s.clock()
		return true
	}
	if s.split == nil {
		s.split = newSplit(s.call.Done)
	}
	s.divide(routes, values)
	return s.launch()
}

// divide makes the parts of the placed commands that have no result. values of them return a value; it
// lowers s.placed if there is no room for all of these.
func (s *session) divide(routes *routes, values int) {
	admitted, each := s.planResults(values)
	for len(s.work.slots) < s.placed {
		s.work.slots = append(s.work.slots, slot{})
	}
	for i := s.next; i < s.placed; i++ {
		r := &s.work.batch[i]
		if r.Kind != protocol.Op || s.hasResult(i) {
			continue
		}
		bytes := 0
		if returnsValue(&r.Op) {
			if admitted == 0 {
				s.placed = i
				break
			}
			admitted, bytes = admitted-1, each
		}
		p := s.partFor(routes.number(&r.Op.Key))
		p.allowance = allowance{bounded: true, first: p == s.split.parts[0], bytes: p.allowance.bytes + bytes}
		s.work.slots[i] = slot{p, len(p.ops)}
		p.add(&r.Op, s.rule(i))
	}
}

// unplace saves the connection's position and clears the routing state that place set. The split stays if it
// has results of commands that are not answered.
func (s *session) unplace() {
	if s.only != nil && s.part == nil {
		s.setPosition(s.only.number, s.positionHere(s.shards.keeper.Load().id))
		s.only = nil
	}
	if s.split != nil {
		if !s.split.releaseBefore(s.next) {
			clear(s.work.slots)
			s.split, s.work.slots = nil, s.work.slots[:0]
		}
		s.repayResults()
	}
	s.placed = 0
}

// position is what a connection has seen of a shard.
type position struct {
	// Session is that of the engine at linearizable and sequential.
	attune.Session
	// At causal and eventual, holder is the controller whose replica the connection has used last, and until
	// is a time of that replica's clock after which it has not, in unix milliseconds.
	holder uint64
	until  int64
}

// usedAnother reports whether the connection has last used another replica than that of a controller. That
// controller must first catch up, or the connection would miss its own writes.
func (p *position) usedAnother(than uint64) bool { return p.holder != 0 && p.holder != than }

// position returns this connection's position in a shard.
func (s *session) position(shard int) position {
	if shard < len(s.seen) {
		return s.seen[shard]
	}
	return position{}
}

// positionHere returns the position in the local shard that the session has just used. id is that of this
// controller.
func (s *session) positionHere(id uint64) position {
	if s.only.gossips() {
		return position{holder: id, until: s.only.engine.Now()}
	}
	return position{Session: s.call.Session}
}

// prefetchPosition prefetches the memory of position.
func (s *session) prefetchPosition(shard int) {
	if shard < len(s.seen) {
		prefetch.Line(unsafe.Pointer(&s.seen[shard]))
	}
}

// setPosition records this connection's position in a shard.
func (s *session) setPosition(shard int, to position) {
	if to == (position{}) {
		return
	}
	if shard >= len(s.seen) {
		s.seen = append(s.seen, make([]position, shard+1-len(s.seen))...)
	}
	s.seen[shard] = to
}

// launch starts the parts of s.split. It returns false if the session has to wait.
func (s *session) launch() bool {
	s.split.running, s.split.end, s.placed = true, s.placed, 0
	if parts := s.split.parts; s.tracer != nil && len(parts) > 0 {
		ops := 0
		for _, p := range parts {
			ops += len(p.ops)
		}
		s.sample(&parts[0].ops[0], min(ops, s.split.end-s.next)) // a flush is in every part
	}
	s.split.trace = s.call.Trace
	s.shards.keeper.Load().send(s.split)
	return s.await()
}

// await continues the parts of s.split, and returns whether all have ended.
func (s *session) await() bool {
	if !s.split.step(s.turn) {
		s.pending = waitParts
		return false
	}
	s.split.running, s.placed = false, s.split.end
	for i := s.next; i < min(s.split.end, len(s.work.slots)); i++ {
		if at := &s.work.slots[i]; at.part != nil && at.index >= len(at.part.results) {
			*at = slot{} // its part has stopped before it
			s.placed = min(s.placed, i)
		} else if at.part != nil {
			at.part.last = max(at.part.last, i)
		}
	}
	s.measureResults()
	s.repayResults()
	for _, p := range s.split.parts {
		if p.only != nil {
			p.at = p.positionHere(s.shards.keeper.Load().id)
		}
		s.setPosition(p.number, p.at)
		s.closing = s.closing || p.moved
		s.tally.add(getExpired, int(p.tally.n[getExpired]))
	}
	return true
}

// split is a batch whose commands are for several shards, or for a remote one.
type split struct {
	parts   []*part
	earlier []*part // that have ended before parts began, and have results of later commands
	end     int     // index of the first command after the split
	running bool
	trace   *attune.Trace // of all parts; mostly nil
	// waiting counts the parts that must respond before step is called again, plus 1 for the session
	// until step returns. done is called when it reaches 0.
	waiting atomic.Int32
	done    func()
}

func newSplit(done func()) *split {
	sp := &split{done: done}
	sp.waiting.Store(1)
	return sp
}

// slot is the place of a command's result in a split.
type slot struct {
	part  *part
	index int
}

// partFor returns the part of s.split for a shard, which it adds if there is none.
func (s *session) partFor(shard int) *part {
	sp := s.split
	for _, p := range sp.parts {
		if p.number == shard {
			return p
		}
	}
	p := s.shards.keeper.Load().newPart(shard, s.position(shard), sp.answered)
	sp.parts = append(sp.parts, p)
	return p
}

// answered is the Done of all parts.
func (sp *split) answered() {
	if sp.waiting.Add(-1) == 0 {
		sp.done()
	}
}

// step continues the local parts, and reports whether all parts have ended. If not, done signals when
// to call step again.
func (sp *split) step(now time.Time) bool {
	for {
		ended := true
		sp.waiting.CompareAndSwap(0, 1) // already positive in the first call
		for _, p := range sp.parts {
			if p.forwarded.Load() {
				ended = false
				continue
			}
			if p.ended {
				continue
			}
			sp.waiting.Add(1)
			if p.step(now) {
				sp.waiting.Add(-1)
			} else {
				ended = false
			}
		}
		if sp.waiting.Add(-1) > 0 {
			return false
		}
		if ended {
			return true
		}
	}
}

// wait calls step until all parts have ended. The split's done must send to again.
func (sp *split) wait(ctx context.Context, again <-chan struct{}) error {
	for !sp.step(time.Now()) {
		select {
		case <-again:
		case <-ctx.Done():
			return errLate
		}
	}
	return nil
}

// hasResult reports whether a part has executed command i of the batch, which is not answered yet.
func (s *session) hasResult(i int) bool { return i < len(s.work.slots) && s.work.slots[i].part != nil }

// splitResult returns the result of the current command, and sets the time that belongs to it.
func (s *session) splitResult() *attune.Result {
	if s.hasResult(s.next) {
		at := s.work.slots[s.next]
		s.now = at.part.time
		return &at.part.results[at.index]
	}
	sp := s.split
	for _, p := range sp.parts { // a flush fails if a part does
		if p.results[0].Status == attune.Failed {
			return &p.results[0]
		}
	}
	return &sp.parts[0].results[0]
}

// release returns the memory of the parts, which have ended.
func (sp *split) release() {
	for _, p := range sp.parts {
		p.release()
	}
}

// releaseBefore releases the parts whose results are all for commands before index next. It reports whether
// others are left; then the split is ready for new parts.
func (sp *split) releaseBefore(next int) (left bool) {
	answered := func(p *part) bool {
		if p.last >= next {
			return false
		}
		p.release()
		return true
	}
	sp.earlier = append(slices.DeleteFunc(sp.earlier, answered), slices.DeleteFunc(sp.parts, answered)...)
	sp.parts = sp.parts[:0]
	sp.waiting.Store(1)
	return len(sp.earlier) > 0
}

// part executes those commands of a batch that are for one shard, in their order, and keeps the
// results.
type part struct {
	session
	number     int
	gossips    bool     // see shard.gossips
	at         position // of the connection: before the part, or after it if a peer has executed it
	switchesTo uint64   // a holder that is known to have all that the connection has seen
	ops        []attune.Op
	rules      []readRule // of ops
	results    []attune.Result
	allowance  allowance
	bytes      int       // of the values in results, once the part has ended
	last       int       // index in the batch of the last command with a result
	memory     []byte    // backs the values in results
	time       int64     // of the shard, in unix milliseconds, for the responses
	latest     time.Time // deadline of the forwarding controller; zero: none
	ended      bool
	moved      bool        // the connection must end: see errMoved
	forwarded  atomic.Bool // a peer executes it; ended is set before this is cleared
}

var parts = sync.Pool{New: func() any { return &part{session: session{work: new(workspace)}} }}

func (rt *router) newPart(shard int, at position, done func()) *part {
	p := parts.Get().(*part)
	p.number, p.env, p.conf = shard, rt.env, rt.env.inUse()
	if s := rt.routes.Load().plan.Space(shard); s != nil {
		p.gossips = s.Gossips()
	}
	p.session.part = p
	p.at = at
	p.call = attune.Call{Ctx: rt.ctx, Done: done, Session: at.Session}
	return p
}

func (p *part) add(op *attune.Op, rule readRule) {
	p.ops, p.rules = append(p.ops, *op), append(p.rules, rule)
	p.ruled = p.ruled || rule.demands() || rule.flags&ruleAge != 0
}

// step executes the part until it has to wait, and reports whether it has ended.
func (p *part) step(now time.Time) bool {
	p.turn = now
	if p.pending != waitNothing {
		p.answered()
	}
	if p.run() != wantInput {
		return false
	}
	p.ended, p.time = true, max(p.time, p.now) // it may have no result
	return true
}

// begin assigns the part to the local shard sh.
func (p *part) begin(sh *shard) {
	p.only = sh
	p.n = len(p.ops)
	p.work.batch = slices.Grow(p.work.batch[:0], p.n)[:p.n]
	for i := range p.ops {
		p.work.batch[i] = protocol.Request{Kind: protocol.Op, Op: p.ops[i]}
	}
}

// keep copies a result, because its value may point into a buffer that is reused.
func (p *part) keep(res *attune.Result) {
	p.results = append(p.results, *res)
	kept := &p.results[len(p.results)-1]
	if v := res.Item.Value; v != nil && len(v) < kvadapter.Large {
		from := len(p.memory)
		p.memory = append(p.memory, v...)
		kept.Item.Value = p.memory[from:len(p.memory):len(p.memory)]
	}
	if !p.allowance.first || len(p.results) > 1 {
		p.allowance.bytes -= len(res.Item.Value)
	}
	p.time = p.now
}

// fail gives all commands without a result the same error.
func (p *part) fail(err error) {
	for len(p.results) < len(p.ops) {
		p.results = append(p.results, attune.Result{Status: attune.Failed, Err: err})
	}
	p.ended = true
}

// keepPart is the most commands of a part whose memory is reused.
const keepPart = 8 * batchSize

func (p *part) release() {
	if len(p.ops) > keepPart {
		return
	}
	work := p.work
	clear(p.ops)
	clear(p.results)
	ops, results, memory := p.ops[:0], p.results[:0], p.memory[:0]
	if cap(memory) > keepBuffer {
		memory = nil
	}
	*p = part{session: session{work: work}, ops: ops, rules: p.rules[:0], results: results, memory: memory}
	parts.Put(p)
}
