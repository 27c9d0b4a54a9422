package cluster

import (
	"bufio"
	"encoding/binary"
	"fmt"
	"io"
	"sync"
)

// Send queues a frame for a peer, and never blocks. kind is at least [MinKind]. Send takes ownership of body, which has
// at most [MaxFrame] bytes and must not change afterwards. Send returns false if the frame will certainly not be sent:
// the peer is unknown or was unreachable a moment ago, or its queue is full. A result of true does not guarantee
// delivery. Bulk is for streams only.
func (bus *Bus) Send(to uint64, class Class, kind byte, body []byte) bool {
	return bus.SendJoined(to, class, kind, nil, body)
}

// SendJoined is [Bus.Send] of a body that consists of first and second. It copies first, so the caller may reuse
// that memory at once.
func (bus *Bus) SendJoined(to uint64, class Class, kind byte, first, second []byte) bool {
	checkKind(kind)
	if class >= Bulk || len(first)+len(second) > MaxFrame {
		return false
	}
	l := bus.cluster.links.to(bus.controller(to), class)
	if l == nil {
		bus.cluster.stats[class].dropped.Add(1)
		return false
	}
	f := frame{to: bus.address(to), kind: kind, body: second}
	if len(first) > 0 {
		f.buffer = copyToBuffer(first)
		if second == nil {
			f.body = *f.buffer
		} else {
			f.prefix = *f.buffer
		}
	}
	return l.send(f)
}

// Backlog returns the bytes that are queued for a peer, by all shards.
func (bus *Bus) Backlog(to uint64, class Class) int {
	l := bus.cluster.links.to(bus.controller(to), class)
	if l == nil {
		return 0
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.bytes
}

// Congested reports whether frames of class Log wait for the connection to a peer. If so, unacknowledged frames are
// probably late, not lost, and retransmissions would delay all others further.
func (bus *Bus) Congested(to uint64) bool { return bus.Backlog(to, Log) > congestedBytes }

func (bus *Bus) address(to uint64) frameAddress {
	own := bus.ownIncarnation()
	if own == 0 {
		return frameAddress{shard: bus.shard, from: bus.attempt}
	}
	return frameAddress{bus.Shard(), own, bus.incarnationOf(to)}
}

// readAddress reads the address of an ADDRESSED frame of n bytes from a controller. It returns the destination Bus,
// the sender, and the kind and length of the inner frame. If the destination is not open here, the Bus is a closed one
// without handlers.
func (c *Cluster) readAddress(r io.Reader, controller uint64, n int) (bus *Bus, from uint64, kind byte, left int, err error) {
	if n < addressLen {
		return nil, 0, 0, 0, protocolError("truncated address")
	}
	b, err := readFixed(r, addressLen)
	if err != nil {
		return nil, 0, 0, 0, unexpectedEOF(err)
	}
	shard, incarnation, to := binary.LittleEndian.Uint16(b), binary.LittleEndian.Uint16(b[2:]), binary.LittleEndian.Uint16(b[4:])
	if shard == 0 {
		return nil, 0, 0, 0, protocolError("invalid address")
	}
	bus = c.buses.all()[shard]
	if shard == adoptedShard && to == Adopted {
		bus = c.forAdopted(incarnation)
	} else if bus != nil && (bus.incarnation != to || bus.ofAnotherAttempt(incarnation)) {
		bus = nil
	}
	if bus == nil {
		bus = &Bus{cluster: c, shard: shard, incarnation: to, closed: true}
	}
	if to == 0 {
		return bus, controller, b[6], n - len(b), nil
	}
	c.buses.noteID(controller)
	return bus, ReplicaID(controller, incarnation), b[6], n - len(b), nil
}

// ofAnotherAttempt reports whether the sender in an address is in another metadata group than bus. Controllers that
// start in a cluster with shards have no attempt.
func (bus *Bus) ofAnotherAttempt(from uint16) bool {
	return bus.attempt != 0 && from != 0 && from != bus.attempt
}

// MaxBorrowed is the length in bytes up to which [Bus.HandleBorrowed] reuses the memory of a body.
const MaxBorrowed = 64 << 10

var borrowedBodies = sync.Pool{New: func() any { return new([MaxBorrowed]byte) }}

// Handle registers the handler for frames of a kind, which is at least [MinKind]. fn runs
// on the goroutine that reads the connection. So frames of one connection are handled in
// order, and a slow handler delays only the same class of the same sender. After a reconnect
// the last frames of the old connection may be handled concurrently with the first of the
// new one. On Linux the sender closes a connection when fn, or this process, blocks it for
// five seconds.
//
// fn may keep the body, which has its own memory: raft keeps entries without copying them.
// Frames of a kind without handler are dropped and counted, as a newer release may send them.
func (bus *Bus) Handle(kind byte, fn func(from uint64, body []byte), options ...HandleOption) {
	checkKind(kind)
	bus.frames[kind].Store(&frameHandler{limit: limitOf(options), fn: fn})
}

// HandleBorrowed is [Bus.Handle] for a handler that keeps no part of a body of up to [MaxBorrowed] bytes. Such
// frames make no garbage.
func (bus *Bus) HandleBorrowed(kind byte, fn func(from uint64, body []byte), options ...HandleOption) {
	checkKind(kind)
	bus.frames[kind].Store(&frameHandler{limit: limitOf(options), fn: fn, borrows: true})
}

// readFrame reads a body of n bytes, and calls the handler of its kind.
func (bus *Bus) readFrame(r *bufio.Reader, from uint64, kind byte, n int) error {
	handler := bus.frames[kind].Load()
	if handler == nil {
		if n > bus.unknownLimit() {
			return protocolError("frame of unknown kind exceeds the limit")
		}
		bus.cluster.unknown.Add(1)
		_, err := r.Discard(n)
		return unexpectedEOF(err)
	}
	if n > handler.limit {
		return protocolError(fmt.Sprintf("frame of kind %d has %d bytes, limit is %d", kind, n, handler.limit))
	}
	var body []byte
	var err error
	if handler.borrows && n <= MaxBorrowed {
		buf := borrowedBodies.Get().(*[MaxBorrowed]byte)
		defer borrowedBodies.Put(buf)
		body = buf[:n:n]
		_, err = io.ReadFull(r, body)
	} else {
		body, err = readBody(r, n)
	}
	if err != nil {
		return unexpectedEOF(err)
	}
	bus.mu.RLock()
	defer bus.mu.RUnlock()
	if !bus.closed {
		handler.fn(from, body)
	}
	return nil
}
