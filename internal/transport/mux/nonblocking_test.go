package mux

import (
	"bytes"
	"errors"
	"io"
	"math/rand/v2"
	"net"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

// await returns when a notification of s has come.
func await(s *Stream, toWrite bool) {
	ready := make(chan struct{})
	s.Notify(toWrite, func(bool) { close(ready) })
	<-ready
}

// echoWithoutBlocking is echo as an event loop would do it.
func echoWithoutBlocking(s *Stream) {
	for buffer := make([]byte, 100_000); ; {
		await(s, false)
		n, err := s.TryRead(buffer)
		if n == 0 { // after a notification without cause, the test misses its bytes
			return
		}
		for rest := [][]byte{buffer[:n]}; len(rest[0]) > 0 && err == nil; s.trunk.Flush() {
			await(s, true)
			_, err = s.TryWrite(rest)
		}
	}
}

func TestNotificationsCarryAllBytes(t *testing.T) {
	for _, percent := range []int64{0, 110} {
		play(t, echoWithoutBlocking, func(p *pair) {
			p.bulk.Store(hundredMbit)
			used := p.near.limit * percent / 100
			p.near.Add(used)
			defer p.near.Add(-used)
			random := rand.New(rand.NewPCG(1, 2))
			var all sync.WaitGroup
			for range 20 {
				s, size, piece := p.open(), 1+random.IntN(300_000), 1+random.IntN(100_000)
				all.Go(func() { p.exchange(s, size, piece) })
			}
			all.Wait()
		})
	}
}

func TestTryWritesOfSeveralStreamsShareAWrite(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		near, far := net.Pipe()
		socket := &wire{Conn: near, perByte: new(atomic.Int64)}
		trunk, _ := newTrunk(connOf(socket), key{}, &account{limit: mediumWindow}, nil)
		trunk.main.start()
		defer trunk.Wait()
		defer trunk.Abort()
		go io.Copy(io.Discard, far)
		for range 10 {
			s, _ := trunk.Open()
			if n, err := s.TryWrite([][]byte{[]byte("x")}); n != 1 {
				t.Fatal(n, err)
			}
			synctest.Wait()
		}
		before := socket.writes.Load()
		trunk.Flush()
		synctest.Wait()
		if after := socket.writes.Load(); before != 0 || after != 1 {
			t.Errorf("there are %d writes before the flush, and %d after it", before, after)
		}
	})
}

// With the notification, an idle stream could get to the head of the line, and block the large writes of all others.
func TestCompleteWriteEndsTheWaitForRoom(t *testing.T) {
	playOnOneLane(t, func(s *Stream) {
		await(s, false)
		memory, output := s.trunk.memory, make([]byte, 1000)
		all := memory.Limit() + 1
		memory.Add(all) // the queue of the lane is short now
		for n := len(output); n == len(output); synctest.Wait() {
			n, _ = s.TryWrite([][]byte{output})
		}
		s.Notify(true, func(bool) { t.Error("a stream without output is told of room") })
		memory.Add(-all) // this makes room, but notifies no stream
		if n, err := s.TryWrite([][]byte{output}); n != len(output) {
			t.Errorf("the write takes %d bytes: %v", n, err)
		}
		s.trunk.Flush()
		time.Sleep(time.Second)
	}, func(p *pair) {
		p.exchange(p.first, 1, 1)
		p.main.Store(hundredMbit)
		_, _ = p.open().Write([]byte("x"))
		time.Sleep(time.Minute)
	})
}

// TLS answers a change of keys while it reads. If that waited for the socket, so would an event loop that flushes.
func TestWritesOfTLSItselfNeitherWaitNorGrow(t *testing.T) {
	near, far := net.Pipe() // it is never read
	defer near.Close()
	defer far.Close()
	socket := NewSocket(near)
	conn := Conn{struct{ net.Conn }{socket}, socket}
	conn.holdCiphertext()
	if _, err := socket.Write([]byte("control ")); err != nil {
		t.Fatal(err)
	}
	if out, err := conn.encode(bytes.NewBufferString("frames")); err != nil || out.String() != "control frames" {
		t.Errorf("the socket is to get %q, %v", out, err)
	}
	_, _ = socket.Write(make([]byte, maxControl+1))
	if _, err := socket.Write([]byte("more")); !errors.Is(err, errControl) {
		t.Errorf("a write beyond the limit gets %v", err)
	}
}

// heldUp stands for TLS. Its first write returns only a second after its bytes have arrived, as if its thread did not run.
type heldUp struct {
	net.Conn
	hasWritten atomic.Bool
}

func (c *heldUp) Write(b []byte) (int, error) {
	n, err := c.Conn.Write(b)
	if !c.hasWritten.Swap(true) {
		time.Sleep(time.Second)
	}
	return n, err
}

// A stream of the bulk lane would flush the main lane, whose TLS still writes to the socket itself.
func TestBulkLaneWaitsForTheMainLaneToStart(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := &pair{t: t, serve: echoWithoutBlocking}
		p.near.limit, p.far.limit, p.reserves.limit = 1<<30, 1<<30, 1<<30
		defer p.served.Wait()
		near, far := net.Pipe()
		p.served.Go(func() {
			socket := NewSocket(far)
			if hello, err := ReadHello(t.Context(), Conn{&heldUp{Conn: socket}, socket}); err == nil {
				p.acceptor.Serve(t.Context(), hello, &p.far, &p.reserves, acceptFunc(p.accept))
			}
		})
		first, err := Dial(t.Context(), connOf(near), &p.near)
		if err != nil {
			t.Fatal(err)
		}
		p.trunk = first.Trunk()
		defer p.trunk.Wait()
		defer p.trunk.Abort()
		if err := p.trunk.Join(t.Context(), p.connect(&p.acceptor, &p.bulk)); err != nil {
			t.Fatal(err)
		}
		p.exchange(p.open(), 2*SmallWrite, 2*SmallWrite)
	})
}
