package bench

import (
	"errors"
	"fmt"
	"time"
)

const (
	startBuffer = 16 << 10
	// outLimit is the number of unsent bytes at which a connection stops generating requests: a
	// deep pipeline of large values must not need the memory for all of them.
	outLimit = 256 << 10
)

// errLost is the error of a connection that was closed by the server.
var errLost = errors.New("the server closed the connection")

// started is the origin of clock.
var started = time.Now()

// clock returns monotonic nanoseconds.
func clock() int64 { return int64(time.Since(started)) }

// A request is a request in flight.
type request struct {
	at   int64 // when it was sent, or in an open loop scheduled
	key  int64
	verb verb
}

// A stream is one connection without its I/O. Its driver reads into readBuffer and then calls
// received; it sends the result of pending and then calls sent. A stream belongs to one worker
// at a time.
type stream struct {
	id   int  // among the target's, from 0
	slot int  // among the worker's, from 0
	link link // nil without a connection; owned by the driver
	t    *target
	w    *worker // of the current pass
	mix  *mix

	// flight is a ring with at least the depth of the pass: flying requests from head on,
	// oldest first. Requests are numbered in order, and the newest has the number serial-1.
	flight []request
	head   int
	flying int
	serial uint32

	in       []byte // read but not parsed: in[:inLen]
	inLen    int
	out      []byte // to send: out[outFrom:]
	outFrom  int
	wantsOut bool // the driver waits until the socket is writable

	// next is the number of the stream's next request in the pass.
	next int64
	left int64 // requests of a closed loop's batch that have not started
}

// prepare prepares the stream for a pass.
func (s *stream) prepare(w *worker, slot int) {
	s.w, s.slot = w, slot
	if len(s.flight) < w.p.depth {
		s.flight = make([]request, w.p.depth)
	}
	s.head, s.flying, s.left = 0, 0, 0
	s.inLen, s.out, s.outFrom, s.wantsOut = 0, s.out[:0], 0, false
	s.next = int64(s.id)
	if s.in == nil {
		s.in = make([]byte, startBuffer)
	}
}

// generate generates the requests that may start at now.
func (s *stream) generate(now int64) {
	p := s.w.p
	if p.interval > 0 {
		end := p.end.Load()
		for s.flying < p.depth && s.next < p.limit && len(s.out)-s.outFrom < outLimit {
			due := p.due(s.next)
			if due > now || due >= end {
				return
			}
			s.start(due, now)
			s.next += int64(len(s.t.streams))
		}
		return
	}
	if s.left == 0 && s.flying == 0 && now < p.end.Load() {
		s.next, s.left = p.take(int64(p.depth))
	}
	for s.left > 0 && len(s.out)-s.outFrom < outLimit {
		s.start(now, now)
		s.next++
		s.left--
	}
}

// start generates one request, whose latency begins at at.
func (s *stream) start(at, now int64) {
	w := s.w
	r := request{at: at, verb: verbSet}
	if w.p.prefill {
		r.key = s.mix.keyAt(s.next)
	} else {
		r.verb, r.key = s.mix.draw()
	}
	key := s.mix.text(r.key)
	switch r.verb {
	case verbGet:
		s.out = s.t.dialect.get(s.out, key, s.serial)
	case verbSet:
		s.out = s.t.dialect.set(s.out, key, s.mix.value(key, s.t.fill), s.serial)
	case verbIncr:
		s.out = s.t.dialect.incr(s.out, key, s.serial)
	}
	s.serial++
	i := s.head + s.flying
	if i >= len(s.flight) {
		i -= len(s.flight)
	}
	s.flight[i] = r
	s.flying++
	w.flying++
	if w.flying == 1 {
		w.moved = now
	}
}

// unanswered returns the number of requests that the schedule of the pass has for this stream, and
// that got no response.
func (s *stream) unanswered() int64 {
	p := s.w.p
	n := int64(s.flying) + s.left
	if p.interval > 0 {
		end := p.end.Load()
		for next := s.next; next < p.limit && p.due(next) < end; next += int64(len(s.t.streams)) {
			n++
		}
	}
	return n
}

// finished reports whether no request is in flight or left to start.
func (s *stream) finished(now int64) bool {
	p := s.w.p
	switch {
	case s.flying > 0 || s.left > 0:
		return false
	case p.interval > 0:
		return s.next >= p.limit || p.due(s.next) >= p.end.Load()
	default:
		return now >= p.end.Load() || p.exhausted()
	}
}

// pending returns the bytes to send.
func (s *stream) pending() []byte { return s.out[s.outFrom:] }

// sent records that the first n pending bytes were sent.
func (s *stream) sent(n int) {
	s.outFrom += n
	if s.outFrom == len(s.out) {
		s.out, s.outFrom = s.out[:0], 0
	}
}

// readBuffer returns the buffer for the next read. It is never empty.
func (s *stream) readBuffer() []byte {
	if s.inLen == len(s.in) {
		s.in = append(s.in, make([]byte, len(s.in))...)
	}
	return s.in[s.inLen:]
}

// received records that n bytes were read into readBuffer, and counts the complete responses as
// received at now. After an error the connection cannot be used any more.
func (s *stream) received(n int, now int64) error {
	s.inLen += n
	in := s.in[:s.inLen]
	for s.flying > 0 && len(in) > 0 {
		r := &s.flight[s.head]
		key := s.mix.text(r.key)
		n, a, err := s.t.dialect.reply(in, key, r.verb, s.serial-uint32(s.flying))
		if err != nil {
			return err
		}
		if n == 0 {
			break
		}
		if a.kind == hit && s.t.o.Verify && !s.correct(a.text, key) {
			a = answer{refused, fmt.Appendf(nil, "the value of %s was not stored by this load: %q", key, clip(a.text))}
		}
		s.w.count(r, a, now)
		in = in[n:]
		s.head++
		if s.head == len(s.flight) {
			s.head = 0
		}
		s.flying--
	}
	if s.flying == 0 && len(in) > 0 {
		return fmt.Errorf("data without a request: %q", clip(in))
	}
	if len(in) < s.inLen {
		s.inLen = copy(s.in, in)
	}
	return nil
}

// correct reports whether this load may have stored value under key.
func (s *stream) correct(value, key []byte) bool {
	z := s.t.o.Values
	return len(value) >= z.Min && len(value) <= z.Max && isValue(value, key, s.t.fill)
}
