package mux

import (
	"context"
	"crypto/rand"
	"errors"
	"io"
	"sync"
	"time"
)

// On each connection, the side that has dialed first sends a role and the key of its trunk. The other side repeats the role, or
// closes the connection.

// The roles of a connection.
const (
	mainRole = 'M'
	bulkRole = 'B'
)

// handshakeTimeout is how long an [Acceptor] waits for the role and the key.
const handshakeTimeout = 3 * time.Second

// key identifies a trunk. It is a secret, as a connection that joins a trunk can use its streams.
type key [16]byte

var errHandshake = errors.New("the handshake of the trunk has failed")

// Dial makes conn the main lane of a new trunk, and returns its first stream. ctx limits only the handshake. After an error,
// conn is closed. Otherwise the caller must call [Trunk.Wait].
func Dial(ctx context.Context, conn Conn, memory Memory) (*Stream, error) {
	var k key
	rand.Read(k[:])
	if err := introduce(ctx, conn, mainRole, k); err != nil {
		return nil, err
	}
	t, first := newTrunk(conn, k, memory, nil)
	t.greet()
	t.main.start()
	return first, nil
}

// Join makes conn the lane for large writes of a trunk that [Dial] has made. It fails if conn leads to another process or address, as
// it may through a load balancer. After an error, conn is closed.
func (t *Trunk) Join(ctx context.Context, conn Conn) error {
	if err := introduce(ctx, conn, bulkRole, t.key); err != nil {
		return err
	}
	if !t.addBulk(conn) {
		conn.Socket.Close()
		return errHandshake
	}
	return nil
}

// introduce closes conn if it fails.
func introduce(ctx context.Context, conn Conn, role byte, k key) error {
	stop := context.AfterFunc(ctx, func() { conn.Socket.Close() })
	_, _ = conn.Write(append([]byte{role}, k[:]...)) // if it fails, so does the read
	var answer [1]byte
	_, err := io.ReadFull(conn, answer[:])
	switch {
	case !stop():
		err = context.Cause(ctx)
	case err == nil && answer[0] != role:
		err = errHandshake
	}
	if err != nil {
		conn.Socket.Close()
	}
	return err
}

// Acceptor is the other side of [Dial] and [Trunk.Join]. The zero value is ready, and its methods may be called concurrently.
type Acceptor struct {
	mu     sync.Mutex
	trunks map[trunkName]*Trunk
}

// trunkName has the local address, as another one may have other rules, or lack TLS.
type trunkName struct {
	key   key
	local string
}

// Hello is the handshake of a connection, which is yet to be answered.
type Hello struct {
	conn Conn
	role byte
	name trunkName
}

// ReadHello receives the handshake of conn, unless ctx ends first. After an error, conn is closed.
func ReadHello(ctx context.Context, conn Conn) (Hello, error) {
	defer context.AfterFunc(ctx, func() { conn.Socket.Close() })()
	conn.SetDeadline(time.Now().Add(handshakeTimeout))
	defer conn.SetDeadline(time.Time{})
	var hello [1 + len(key{})]byte
	_, err := io.ReadFull(conn, hello[:])
	if err == nil && hello[0] != mainRole && hello[0] != bulkRole {
		err = errHandshake
	}
	if err != nil {
		conn.Socket.Close()
		return Hello{}, err
	}
	return Hello{conn, hello[0], trunkName{key(hello[1:]), conn.LocalAddr().String()}}, nil
}

// Serve takes over the connection of h. If that begins a trunk, Serve returns when the trunk has ended, at the latest with ctx.
// receiver gets all of its streams.
//
// memory counts the bytes that wait in the trunk. reserves counts the allowances, and so limits the input. It must count nothing else.
func (a *Acceptor) Serve(ctx context.Context, h Hello, memory, reserves Memory, receiver Receiver) {
	if h.role == bulkRole {
		a.join(h)
		return
	}
	t, first := newTrunk(h.conn, h.name.key, memory, receiver)
	t.lender.reserves = reserves
	t.greet()
	t.started = make(chan struct{})
	if !a.add(h.name, t) {
		h.conn.Socket.Close()
		return
	}
	defer a.remove(h.name)
	defer context.AfterFunc(ctx, t.Abort)()
	h.answer()
	t.main.start()
	close(t.started)
	receiver.Accept(first)
	t.Wait()
}

func (h Hello) answer() { _, _ = h.conn.Write([]byte{h.role}) } // if it fails, so does the lane

func (a *Acceptor) join(h Hello) {
	a.mu.Lock()
	t := a.trunks[h.name]
	a.mu.Unlock()
	if t != nil {
		<-t.started // or a stream of this lane could flush the main lane during its handshake
		h.answer()
	}
	if t == nil || !t.addBulk(h.conn) {
		h.conn.Socket.Close()
	}
}

// add reports whether the name was free.
func (a *Acceptor) add(name trunkName, t *Trunk) bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.trunks[name] != nil {
		return false
	}
	if a.trunks == nil {
		a.trunks = make(map[trunkName]*Trunk)
	}
	a.trunks[name] = t
	return true
}

func (a *Acceptor) remove(name trunkName) {
	a.mu.Lock()
	defer a.mu.Unlock()
	delete(a.trunks, name)
}
