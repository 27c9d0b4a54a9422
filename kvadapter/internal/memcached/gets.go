package memcached

import (
	"bytes"
	"errors"
	"time"

	"github.com/attunekv/attune/kvadapter/internal/base"
	"github.com/attunekv/attune/kvadapter/internal/fleet"
)

// Receiver takes the outcome of [LoopReader.Get]. Exactly one of its methods is called, by a method of that reader,
// with the number that was passed to Get. It must neither block nor call the LoopReader.
type Receiver interface {
	// Receive takes what Get of the backend would return. It may keep the Value.
	Receive(number int, rec base.Record, err error)
	// Retry means that the record must be read with GetMulti after all.
	Retry(number int)
}

const (
	// maxPendingGets and maxPendingBytes bound the unanswered keys of a connection, and the bytes of their names. That
	// much fits the buffer of a socket.
	maxPendingGets  = 512
	maxPendingBytes = 16 << 10
	// maxReplyLine is above the length of the line before a value, and maxSmallItem above the size of a record whose
	// value is not Large.
	maxReplyLine = 512
	maxSmallItem = base.Large + 1024
)

var errOutOfStep = errors.New("the server's response does not fit the request")

// pipelinedGets is the protocol of a connection on which gets do not wait for the responses to earlier ones. It does no I/O.
// The keys that are added between two requests share a line.
type pipelinedGets struct {
	server *memcachedServer
	gets   []pendingGet // those of lines, and then the unsent ones
	lines  []sentLine   // oldest first
	unsent int
	bytes  int // of the names in gets
}

// pendingGet is a key whose line has not been answered in full.
type pendingGet struct {
	name    string
	backend *Store
	lists   *fleet.State[*memcachedFleet] // those of backend by which the server was chosen
	to      Receiver
	number  int
	item    []byte // nil until the server has sent it
}

// sentLine is a command that waits for its response.
type sentLine struct {
	keys int
	at   time.Time
}

// add queues a get for the next request, unless too many are pending.
func (p *pipelinedGets) add(g pendingGet) bool {
	if len(p.gets) == maxPendingGets || p.bytes+len(g.name) > maxPendingBytes {
		return false
	}
	p.gets = append(p.gets, g)
	p.bytes += len(g.name)
	p.unsent++
	return true
}

// appendRequest appends the commands for the unsent gets, which then count as sent.
func (p *pipelinedGets) appendRequest(dst []byte, now time.Time) []byte {
	for p.unsent > 0 {
		keys := min(p.unsent, p.server.keysPerLine())
		dst = append(dst, "gets"...)
		for _, g := range p.gets[len(p.gets)-p.unsent:][:keys] {
			dst = append(append(dst, ' '), g.name...)
		}
		dst = append(dst, lineEnd...)
		p.lines = append(p.lines, sentLine{keys, now})
		p.unsent -= keys
	}
	return dst
}

// deadline returns when the oldest line times out, or the zero time if none waits.
func (p *pipelinedGets) deadline() time.Time {
	if len(p.lines) == 0 {
		return time.Time{}
	}
	return p.lines[0].at.Add(p.server.timeout)
}

// parse consumes responses, and returns the incomplete rest of input, which is shorter than a line and a small item. Anything
// but small values of the requested keys, or the keyError of a single one, is errOutOfStep.
func (p *pipelinedGets) parse(input []byte) (rest []byte, err error) {
	for len(input) > 0 {
		head := input[:bytes.IndexByte(input[:min(len(input), maxReplyLine)], '\n')+1]
		switch {
		case len(p.lines) == 0, len(head) == 0 && len(input) >= maxReplyLine:
			return nil, errOutOfStep
		case len(head) == 0:
			return input, nil
		case string(head) == valuesEnd:
			p.endLine(nil)
			input = input[len(head):]
			continue
		}
		name, size, _ := parseValueLine(head)
		if name == nil && p.lines[0].keys == 1 && isKeyError(unexpectedLine(head)) {
			p.server.readApart()
			p.endLine(unexpectedLine(head))
			input = input[len(head):]
			continue
		}
		if name == nil || size > maxSmallItem {
			return nil, errOutOfStep
		}
		body := input[len(head):]
		if len(body) < size+len(lineEnd) {
			return input, nil
		}
		if !bytes.HasPrefix(body[size:], []byte(lineEnd)) || !p.keep(name, body[:size]) {
			return nil, errOutOfStep
		}
		input = body[size+len(lineEnd):]
	}
	return nil, nil
}

// keep gives a copy of an item to the gets of the oldest line that ask for it, and reports whether there is one. A proxy
// may send the values in any order, and that of a repeated key only once.
func (p *pipelinedGets) keep(name, item []byte) (asked bool) {
	item = bytes.Clone(item)
	for i := range p.lines[0].keys {
		if g := &p.gets[i]; g.name == string(name) {
			g.item, asked = item, true
		}
	}
	return asked
}

// endLine delivers the outcomes of the oldest line. failure is why its response is incomplete, or nil.
func (p *pipelinedGets) endLine(failure error) {
	line := p.lines[0]
	p.server.Gets.Add(int64(line.keys))
	failure = p.server.finish(line.at, 1, failure)
	for _, g := range p.gets[:line.keys] {
		p.bytes -= len(g.name)
		switch {
		case g.backend.State() != g.lists: // the record may have moved
			g.to.Retry(g.number)
		case g.item != nil:
			rec, err := p.server.record(g.item)
			g.to.Receive(g.number, rec, err)
		case failure != nil:
			g.to.Receive(g.number, base.Record{}, failure)
		default:
			g.to.Receive(g.number, base.Record{}, base.ErrNotFound)
		}
	}
	p.gets = withoutFirst(p.gets, line.keys)
	p.lines = withoutFirst(p.lines, 1)
}

// retryAll gives all gets back, as their connection has ended.
func (p *pipelinedGets) retryAll() {
	for _, g := range p.gets {
		g.to.Retry(g.number)
	}
	*p = pipelinedGets{server: p.server}
}

// withoutFirst removes n elements from the head of a queue. A queue that becomes empty keeps its memory.
func withoutFirst[T any](queue []T, n int) []T {
	clear(queue[:n])
	if n == len(queue) {
		return queue[:0]
	}
	return queue[n:]
}
