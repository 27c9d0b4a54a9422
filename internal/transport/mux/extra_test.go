package mux

import (
	"io"
	"net"
	"testing"
	"testing/synctest"
	"time"
)

// oldConn is the connection of a proxy that has no protocol number and never asks for an allowance, like one of release 0.10.0.
type oldConn struct{ net.Conn }

func (c oldConn) Write(frames []byte) (int, error) {
	for rest := frames; len(rest) > 0; {
		h, _ := parseHeader(rest)
		rest[headerSize-2] = 0
		rest[headerSize-1] &^= byte(asks)
		rest = rest[headerSize+int(h.size):]
	}
	return c.Conn.Write(frames)
}

// dialOld opens a second trunk, over an oldConn.
func (p *pair) dialOld() *Trunk {
	conn := p.connect(&p.acceptor, &p.main)
	if err := introduce(p.t.Context(), conn, mainRole, key{}); err != nil {
		p.t.Fatal(err)
	}
	trunk, _ := newTrunk(connOf(oldConn{conn}), key{}, &p.near, nil)
	trunk.greet()
	trunk.main.start()
	p.t.Cleanup(trunk.Wait)
	p.t.Cleanup(trunk.Abort)
	synctest.Wait()
	return trunk
}

// readsFirst returns a server that reads so many bytes, and after that nothing for an hour.
func readsFirst(size int, isUpload bool) func(*Stream) {
	return func(s *Stream) {
		if isUpload {
			s.Expect(size)
		}
		_, _ = io.CopyN(io.Discard, s, int64(size)) // the test notices what is missing
		time.Sleep(time.Hour)
	}
}

// send opens a stream, and writes so many bytes unless it stalls.
func (p *pair) send(trunk *Trunk, size int) *Stream {
	s, err := trunk.Open()
	if err != nil {
		p.t.Fatal(err)
	}
	aheadOn(s, size)
	synctest.Wait()
	return s
}

// aheadOn returns how many of so many bytes s sends before it stalls.
func aheadOn(s *Stream, size int) int {
	return writeFor(time.Millisecond, s, size)
}

func TestOldProxySendsItsNextLargeWriteAtOnce(t *testing.T) {
	for name, c := range map[string]struct {
		first, next int
		isUpload    bool
	}{
		"pipeline": {first: 1 << 20, next: 64 << 10},
		"upload":   {first: 1 << 20, next: 1 << 20, isUpload: true},
	} {
		playWith(t, 4*wideWindow, readsFirst(c.first, c.isUpload), func(p *pair) {
			if n := aheadOn(p.send(p.dialOld(), c.first), c.next); n != c.next {
				p.t.Errorf("%s: %d of %d bytes are sent at once", name, n, c.next)
			}
		})
	}
}

func TestExtraWindowsLeaveHalfOfTheReserves(t *testing.T) {
	playWith(t, wideWindow, readsFirst(smallWindow, false), func(p *pair) {
		synctest.Wait()
		before, old := p.reserves.Free(), p.dialOld()
		for range 100 {
			p.send(old, wideWindow)
		}
		time.Sleep(3 * extraIdle) // they are not read, so their memory stays reserved
		unread := p.far.used.Load()
		if reserved := before - p.reserves.Free(); unread == 0 || unread > reserved || reserved > before/2 {
			p.t.Errorf("%d bytes are unread, and %d of %d are reserved for them", unread, reserved, before)
		}
	})
}

func TestIdleExtraWindowIsWithdrawn(t *testing.T) {
	const size = 1 << 20
	for _, isInTransit := range []bool{false, true} {
		playWith(t, 4*wideWindow, readsFirst(size, true), func(p *pair) {
			synctest.Wait()
			before, old := p.reserves.Free(), p.dialOld()
			s, want := p.send(old, size), smallWindow
			time.Sleep(2 * extraIdle)
			if kept := before - p.reserves.Free(); kept != 0 {
				p.t.Errorf("an idle stream keeps %d bytes", kept)
			}
			if isInTransit {
				old.mu.Lock()
				s.awaited, want = size, size
				old.mu.Unlock()
			}
			n := aheadOn(s, size)
			synctest.Wait()
			if _, ended := s.Peek(); n > want || ended {
				p.t.Errorf("%d bytes are sent at once, want %d; the stream has ended: %t", n, want, ended)
			}
		})
	}
}

func TestBusyTrunksLeaveMemoryForTheFirstBytesOfAnOldProxy(t *testing.T) {
	playWith(t, wideWindow, doNotRead, func(p *pair) {
		for range 30 {
			p.ahead(p.dial().Trunk())
		}
		old := p.dialOld()
		old.peerOffer = 0 // as before the first frame
		s := p.send(old, mediumWindow)
		if _, ended := s.Peek(); ended {
			p.t.Error("the trunk has ended")
		}
	})
}
