package proxy

import (
	"bytes"
	"context"
	"net"
	"time"

	"github.com/attunekv/attune/internal/resource/sleep"
	"github.com/attunekv/attune/protocol"
	"github.com/attunekv/attune/proxy/retry"
)

const (
	// maxRead limits the line of a multi-get, in bytes.
	maxRead = 8 << 20
	// memoryPause is the time between two attempts to get memory for a request.
	memoryPause = 5 * time.Millisecond
)

// run serves the client until its connection ends.
func (s *session) run() {
	defer s.in.release()
	defer s.returnSlot()
	defer s.stopWatchingForClose()
	defer context.AfterFunc(s.serving, func() { s.client.SetReadDeadline(time.Now().Add(lastRead)) })()
	defer context.AfterFunc(s.running, func() { s.client.SetWriteDeadline(time.Now()) })()
	defer s.releaseClock()
	defer s.leaveMeter()
	if s.login.User != "" { // after a reload
		s.joinMeter()
		s.awaitEarlierDebts()
	}
	s.restartClock()
	if !s.parser.State().Begun && s.receive() {
		s.expectLogins()
	}
	for !s.ended {
		if !s.parse() {
			s.receive()
		}
	}
	s.out.flush()
}

// end ends the session after the commands so far.
func (s *session) end() {
	s.finishRound()
	s.ended = true
}

// parse takes one command from the input, and returns false if that has no whole one.
func (s *session) parse() bool {
	if s.discard != (discard{}) {
		return s.dropRefused()
	}
	input, r := s.in.bytes(), &s.request
	if s.examinesFirstSet() {
		switch size := s.parser.PeekLogin(input, r); {
		case size > len(input):
			return false
		case size > 0 && s.answerFirstSet(input[:size]):
			s.in.take(size)
			return true
		}
	}
	head, err := s.parser.Next(input, r)
	switch {
	case err != nil || (head > 0 && r.Kind == protocol.Quit):
		s.answer(r.AppendReply(nil))
		s.end()
	case head == 0 && !s.in.wasFull() && s.parser.Endless(input):
		s.end()
	case head == 0:
		return false
	case r.OfRead():
		s.parser.EndRead()
		s.takeRead(head)
	case needsTunnel(r):
		s.tunnel()
	default:
		return s.take(head)
	}
	return true
}

// take takes the parsed command from the input, or returns false if its data block is incomplete.
func (s *session) take(head int) bool {
	r, size := &s.request, head
	if r.Body >= 0 {
		size += r.Body + r.Trailer
		if len(s.in.bytes()) < size {
			return !s.awaitBlock(head, size)
		}
		input := s.in.bytes()
		s.parser.SetBody(r, input[head:head+r.Body], input[head+r.Body:size])
	}
	wire := s.in.take(size)
	switch r.Kind {
	case protocol.Reply:
		s.answer(r.AppendReply(nil))
	case protocol.Noop:
		s.answerNoop()
	case protocol.Config: // a client that has discovered the controllers would go around the proxy
		s.answer(r.AppendConfig(nil, time.Now().Unix(), s.ownAddress()))
	case protocol.Readiness, protocol.Trunk, protocol.Borrow: // these would occupy the link for ever
		s.answer(r.AppendText(nil, "ERROR"))
	case protocol.Members, protocol.Report: // these are only for proxies
		s.answer(r.AppendText(nil, "ERROR"))
	case protocol.Login:
		s.logIn()
	case protocol.Dump: // keys with line ends could make the listing look like several responses
		s.finishRound()
		s.pass(wire, head)
		s.finishRound()
		s.route.closeAll()
	default:
		s.pass(wire, head)
	}
	s.discard.bytes = r.Skip
	return true
}

// awaitBlock makes room for the parsed command, which has size bytes with its data block. If the memory is lacking, it
// refuses the command, and returns false.
func (s *session) awaitBlock(head, size int) bool {
	s.finishRound()
	// A client gets memory for what it has sent, and not for what it has announced.
	present := len(s.in.bytes())
	if present < cap(s.in.data) {
		return true
	}
	// In a burst of large requests, memory is soon free again.
	mayFit := int64(size) <= s.in.limit
	for began := time.Now(); mayFit && time.Since(began) < retry.Patience; mayFit = sleep.For(s.ctx, memoryPause) {
		if s.in.reserve(min(size, max(4*present, ownBuffer))) {
			return true
		}
	}
	c := command{op: parsedOp(&s.request, s.in.bytes(), head)}
	c.request, c.Relay = s.request.MakeLoud(s.in.bytes(), head)
	s.refuse(c, noMemory)
	s.discard.bytes = int64(size)
	return false
}

// takeRead takes the line of a text read from the input, and waits for its end if necessary. Its first key ends at head.
func (s *session) takeRead(head int) {
	_, relay := s.request.MakeLoud(nil, 0) // it has no quiet form
	for searched := 0; ; {
		input := s.in.bytes()
		if i := bytes.IndexByte(input[searched:], '\n'); i >= 0 {
			s.pass(s.in.take(searched+i+1), head)
			return
		}
		searched = len(input)
		s.finishRound()
		full := searched == cap(s.in.data)
		if searched >= maxRead || (full && !s.in.reserve(min(2*searched, maxRead))) {
			s.refuse(command{Relay: relay}, noMemory)
			s.discard.line = true
			return
		}
		parsed := s.request // receive forgets it
		if !s.receive() {
			return
		}
		s.request = parsed
	}
}

// dropRefused drops the input that is to be discarded, and returns false if more of it is to come.
func (s *session) dropRefused() bool {
	d, size := &s.discard, len(s.in.bytes())
	if !d.line {
		size = int(min(d.bytes, int64(size)))
		d.bytes -= int64(size)
	} else if i := bytes.IndexByte(s.in.bytes(), '\n'); i >= 0 {
		size, d.line = i+1, false
	}
	s.in.take(size)
	return *d == (discard{})
}

// answerNoop answers mn, or its binary equivalent. Its response confirms earlier writes, and has no place for an error. So
// after a write with noreply has failed, the session ends instead, as it does at a controller.
func (s *session) answerNoop() {
	if s.round.noReply || (s.round.writes && !s.mayShare()) {
		s.finishRound()
	}
	if s.owesError {
		s.finishRound()
		s.breakOff()
		return
	}
	s.answer(s.request.AppendReply(nil))
}

func (s *session) ownAddress() []protocol.Server {
	host, port, err := net.SplitHostPort(s.client.LocalAddr().String())
	if err != nil { // a unix socket
		return nil
	}
	return []protocol.Server{{Host: host, Port: port}}
}
