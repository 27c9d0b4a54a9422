package cluster

import (
	"bufio"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"runtime"
	"sync"
	"time"

	"go.uber.org/zap"

	"github.com/attunekv/attune/internal/rawio"
)

const (
	connectTimeout   = 2 * time.Second
	handshakeTimeout = 2 * time.Second
	// deadAfter is how long a peer may leave bytes unacknowledged before its connection
	// is closed.
	deadAfter = 5 * time.Second
	// stuckAfter is the same for a stream, whose receiver may be busy processing.
	stuckAfter = time.Minute

	minBackoff = 50 * time.Millisecond
	maxBackoff = time.Second
	// steadyAfter is how long a connection must have lasted for the next one to be
	// dialed without a delay of about minBackoff.
	steadyAfter = time.Second

	// copyBelow is the size from which a body is written from its own memory, and not
	// copied into a buffer with other frames.
	copyBelow = 4 << 10
	// tlsRecord is the most that TLS encrypts and writes at a time.
	tlsRecord = 16 << 10
	// congestedBytes is the backlog above which a connection counts as congested.
	congestedBytes = 128 << 10
	// maxYields bounds how often a link yields before it writes, and maxGather for how long.
	maxYields = 4
	maxGather = 5 * time.Millisecond
	// keepScratch is the largest write buffer that a link keeps.
	keepScratch = 256 << 10
)

// queueLimit limits the bytes per link that are queued or being written, by class. A single
// frame is always accepted, even if it is larger.
var queueLimit = [classes]int{Control: 4 << 20, Log: 64 << 20, Calls: 32 << 20}

// frame is a frame to send.
type frame struct {
	to      address
	kind    byte
	headLen uint8
	head    [requestHead]byte
	body    []byte
	call    *call // of a request; else nil
}

func (f *frame) size() int { return frameHead + f.to.size() + int(f.headLen) + len(f.body) }

// link is the sending end of one connection: its queue, and the goroutine that dials on
// demand and writes.
//
// Frames are lost in three ways, and OnDown is called for each. If the peer cannot be
// dialed, the queue is dropped. If a write fails, its batch is dropped. If the connection
// breaks after a write, the outcome is unknown. Frames that are queued while a connection
// breaks are sent over the next one.
type link struct {
	c      *Cluster
	id     uint64
	class  Class
	ctx    context.Context // ends with the link
	cancel context.CancelFunc
	wakeup chan struct{} // capacity 1: there is work

	mu      sync.Mutex
	queue   []frame
	bytes   int // of queue and of what is being written
	conn    net.Conn
	opened  time.Time // when conn was; only the goroutine writes it
	broken  bool      // conn is unusable
	renew   bool      // reconnect, with a new HELLO, before the next frame
	closed  bool
	failed  int       // consecutive failed attempts to connect
	retryAt time.Time // frames are rejected until then; set if failed > 0

	// Used by the goroutine only.
	batch   []frame
	scratch []byte
	parts   net.Buffers
	records *bufio.Writer // nil before the first write with TLS
}

// link returns the link to a peer, or nil if the peer's address is unknown.
func (c *Cluster) link(id uint64, class Class) *link {
	key := linkKey{id, class}
	c.linksMu.RLock()
	l := c.links[key]
	c.linksMu.RUnlock()
	if l != nil {
		return l
	}
	if id == c.o.ID || c.endpoint(id).addr == "" {
		return nil
	}
	c.linksMu.Lock()
	defer c.linksMu.Unlock()
	if l = c.links[key]; l == nil && c.ctx.Err() == nil {
		l = &link{c: c, id: id, class: class, wakeup: make(chan struct{}, 1)}
		l.ctx, l.cancel = context.WithCancel(c.ctx)
		c.links[key] = l
		c.wg.Go(l.run)
	}
	return l
}

type linkKey struct {
	id    uint64
	class Class
}

// send queues a frame. False: it will certainly not be sent.
func (l *link) send(f frame) bool {
	n := f.size()
	l.mu.Lock()
	ok := !l.closed && (l.bytes == 0 || l.bytes+n <= queueLimit[l.class]) &&
		(l.failed == 0 || !time.Now().Before(l.retryAt))
	if ok {
		l.queue = append(l.queue, f)
		l.bytes += n
	}
	l.mu.Unlock()
	if !ok {
		l.c.stats[l.class].dropped.Add(1)
		return false
	}
	l.c.stats[l.class].queued.Add(int64(n))
	l.wake()
	return true
}

func (l *link) wake() {
	select {
	case l.wakeup <- struct{}{}:
	default:
	}
}

// resetBackoff allows frames and a dial at once: the peer has just sent a sign of life.
func (l *link) resetBackoff() {
	l.mu.Lock()
	l.failed = 0
	l.mu.Unlock()
}

// Reconnect has the next frames to a peer use new connections. The existing ones may take
// seconds to notice that the network has recovered. Recent ones are kept: each shard asks for this
// when a peer is slow, and handshakes would delay its frames further.
func (c *Cluster) Reconnect(id uint64) {
	c.linksMu.RLock()
	defer c.linksMu.RUnlock()
	for class := range Bulk {
		if l := c.links[linkKey{id, class}]; l != nil && !l.recent() {
			l.reconnect()
		}
	}
}

// recent reports whether the link has a connection that is younger than deadAfter, or is opening one.
func (l *link) recent() bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.failed == 0 && (l.conn == nil || time.Since(l.opened) < deadAfter)
}

// reconnect has the link send a new HELLO, on a new connection, before the next frame.
// Frames that were already written still arrive.
func (l *link) reconnect() {
	l.mu.Lock()
	l.renew = true
	l.failed = 0
	l.mu.Unlock()
	l.wake()
}

func (l *link) run() {
	for l.ctx.Err() == nil {
		select {
		case <-l.wakeup:
			l.gather()
			l.process()
		case <-l.ctx.Done():
		}
	}
	l.mu.Lock()
	l.closed = true
	l.mu.Unlock()
	l.disconnect()
	l.drop(l.take())
	l.notifyDown()
}

// gather yields while that adds frames to the queue, so that the shards that are about to send share
// one write. On an overloaded controller each yield takes long, and heartbeats must not wait for that.
func (l *link) gather() {
	if l.class == Control || !l.c.Sharded() {
		return
	}
	for had, left, began := 0, maxYields, time.Now(); left > 0 && time.Since(began) < maxGather; left-- {
		l.mu.Lock()
		has := len(l.queue)
		l.mu.Unlock()
		if has == had {
			return
		}
		had = has
		runtime.Gosched()
	}
}

// process does the pending work of the link.
func (l *link) process() {
	l.mu.Lock()
	broken, renew, idle := l.broken, l.renew, len(l.queue) == 0
	l.mu.Unlock()
	if broken {
		l.disconnect()
		l.connBroken()
	}
	if idle {
		if renew {
			l.disconnect() // everything is written: the peer reads it all
		}
		return
	}
	if renew {
		l.disconnect()
	}
	if l.conn == nil && !l.connect() {
		l.backOff()
		return
	}
	batch := l.take()
	if l.c.faults.active.Load() != nil {
		batch = l.applyFaults(batch)
	}
	if err := l.write(batch); err != nil {
		l.disconnect()
		l.lose(batch)
		l.connBroken()
		l.wake()
		return
	}
	n := l.release(batch)
	l.c.stats[l.class].framesOut.Add(uint64(len(batch)))
	l.c.stats[l.class].bytesOut.Add(uint64(n))
	l.batch = batch[:0]
}

// take removes and returns the queue. Its bytes count until release.
func (l *link) take() []frame {
	l.mu.Lock()
	defer l.mu.Unlock()
	batch := l.queue
	l.queue, l.batch = l.batch[:0], nil
	return batch
}

// release frees a batch, and returns its size.
func (l *link) release(batch []frame) int {
	n := 0
	for i := range batch {
		n += batch[i].size()
	}
	clear(batch)
	l.mu.Lock()
	l.bytes -= n
	l.mu.Unlock()
	l.c.stats[l.class].queued.Add(int64(-n))
	return n
}

// drop releases frames that were certainly not written.
func (l *link) drop(batch []frame) {
	var why error // the same for all
	for i := range batch {
		if call := batch[i].call; call != nil {
			if why == nil {
				why = fmt.Errorf("%w: %s cannot be reached", ErrNotSent, l.c.describe(l.id))
			}
			l.c.calls.finish(call, nil, why)
		}
	}
	l.lose(batch)
}

// lose releases frames that may have been written.
func (l *link) lose(batch []frame) {
	l.c.stats[l.class].dropped.Add(uint64(len(batch)))
	l.release(batch)
}

// connBroken reports a broken connection. If it was short, the next one is dialed after a
// delay, as the peer may close that too. Frames sent meanwhile are queued: the peer is alive,
// and if they were rejected, callers would send elsewhere what is meant for this peer.
func (l *link) connBroken() {
	l.notifyDown()
	if time.Since(l.opened) < steadyAfter {
		select {
		case <-time.After(minBackoff/2 + rand.N(minBackoff/2)):
		case <-l.ctx.Done():
		}
	}
}

// backOff drops the queue and rejects frames for a while, and only then calls OnDown, so
// that frames sent by that callback are not dropped with the queue.
func (l *link) backOff() {
	l.mu.Lock()
	wait := min(minBackoff<<min(l.failed, 10), maxBackoff)
	wait = wait/2 + rand.N(wait/2+1) // so that controllers do not retry simultaneously
	l.failed++
	l.retryAt = time.Now().Add(wait)
	l.mu.Unlock()
	l.drop(l.take())
	l.notifyDown()
}

// disconnect closes the connection, if there is one. Written frames still arrive.
func (l *link) disconnect() {
	l.mu.Lock()
	conn := l.conn
	l.conn, l.broken, l.renew = nil, false, false
	l.mu.Unlock()
	if conn != nil {
		conn.Close()
		l.c.stats[l.class].connsOut.Add(-1)
	}
}

// notifyDown reports that frames may be lost.
func (l *link) notifyDown() {
	if l.class == Calls {
		l.c.calls.failSent(l.id)
	}
	l.c.Port.down(l.id, l.class)
	for _, p := range *l.c.ports.Load() {
		p.down(l.id, l.class)
	}
}

func (l *link) connect() bool {
	conn, err := l.c.dial(l.ctx, l.id, l.class)
	if err != nil {
		return false
	}
	l.mu.Lock()
	l.conn, l.opened, l.broken, l.failed = conn, time.Now(), false, 0
	l.mu.Unlock()
	l.c.stats[l.class].connsOut.Add(1)
	l.c.wg.Go(func() {
		// This read notices a write that blocks, or a peer that closes the connection.
		// There is nothing to read: a peer must not send anything here.
		stop := context.AfterFunc(l.ctx, func() { conn.Close() })
		defer stop()
		var b [1]byte
		conn.Read(b[:])
		l.mu.Lock()
		if l.conn == conn {
			l.broken = true
		}
		l.mu.Unlock()
		l.wake()
	})
	return true
}

// write writes a batch with as few system calls as possible. Small bodies are copied into
// one buffer, large ones are written from their own memory.
func (l *link) write(batch []frame) error {
	if s, ok := l.conn.(*socket); ok && s.tls != nil {
		return l.writeRecords(batch)
	}
	need := 0
	for i := range batch {
		need += frameHead + batch[i].to.size() + int(batch[i].headLen)
		if n := len(batch[i].body); n < copyBelow {
			need += n
		}
	}
	b := l.scratch[:0]
	if cap(b) < need {
		b = make([]byte, 0, need) // allocated once, as parts point into it
	}
	parts, from := l.parts[:0], 0
	for i := range batch {
		f := &batch[i]
		if f.call != nil && !f.call.state.CompareAndSwap(callQueued, callSent) {
			continue // its caller has canceled it
		}
		b = f.to.appendHead(b, f.kind, int(f.headLen)+len(f.body))
		b = append(b, f.head[:f.headLen]...)
		if len(f.body) < copyBelow {
			b = append(b, f.body...)
			continue
		}
		parts = append(parts, b[from:], f.body)
		from = len(b)
	}
	if from < len(b) {
		parts = append(parts, b[from:])
	}
	l.parts = parts // WriteTo consumes its receiver, not the array behind it
	rest := parts
	var err error
	if len(parts) == 1 {
		_, err = l.conn.Write(parts[0])
	} else {
		_, err = rest.WriteTo(tcpOf(l.conn)) // uses writev
	}
	clear(l.parts)
	l.scratch = b
	if cap(b) > keepScratch {
		l.scratch = nil
	}
	return err
}

// writeRecords is write for TLS. As TLS copies everything anyway, it copies all frames into
// full records.
func (l *link) writeRecords(batch []frame) error {
	if l.records == nil {
		l.records = bufio.NewWriterSize(nil, tlsRecord)
	}
	l.records.Reset(l.conn)
	defer l.records.Reset(nil)
	for i := range batch {
		f := &batch[i]
		if f.call != nil && !f.call.state.CompareAndSwap(callQueued, callSent) {
			continue // its caller has canceled it
		}
		l.scratch = f.to.appendHead(l.scratch[:0], f.kind, int(f.headLen)+len(f.body))
		l.scratch = append(l.scratch, f.head[:f.headLen]...)
		l.records.Write(l.scratch) // Flush returns the error
		l.records.Write(f.body)
	}
	return l.records.Flush()
}

// dial connects to a peer and completes the handshake.
func (c *Cluster) dial(ctx context.Context, id uint64, class Class) (net.Conn, error) {
	at := c.endpoint(id)
	if at.addr == "" {
		return nil, errors.New("peer address unknown")
	}
	if c.faults.active.Load() != nil && c.partitioned(c.nameOf(id)) {
		return nil, errFault
	}
	conn, _, err := c.handshake(ctx, at, id, class)
	var refused *rejection
	var untrusted *tlsError
	switch {
	case err == nil:
		return conn, nil
	case errors.As(err, &refused):
		c.warnings.warn(at.addr, "a peer rejects this controller: "+refused.reason)
	case errors.As(err, &untrusted):
		c.warnings.warn(at.addr, "no connection to a peer: "+untrusted.Error())
	case ctx.Err() == nil:
		c.log.Debug("no connection to a peer", zap.String("peer", at.addr), zap.Stringer("class", class), zap.Error(err))
	}
	return nil, err
}

// rejection is the text of a peer's REFUSED.
type rejection struct{ reason string }

func (r *rejection) Error() string { return "rejected: " + r.reason }

// handshake opens a connection to an address. With id 0 it asks for the peer's identity.
func (c *Cluster) handshake(ctx context.Context, at endpoint, id uint64, class Class) (_ net.Conn, w welcome, err error) {
	if c.o.TLS.Required && !at.tls {
		return nil, w, &tlsError{"its peer port has no TLS, which this controller requires: set peer-tls there"}
	}
	dialer := net.Dialer{Timeout: connectTimeout, KeepAliveConfig: keepAlive}
	tcp, err := dialer.DialContext(ctx, "tcp", at.addr)
	if err != nil {
		return nil, w, err
	}
	conn := &socket{Conn: rawio.Conn(tcp)}
	stop := context.AfterFunc(ctx, func() { conn.Close() })
	defer func() {
		if !stop() && err == nil {
			err = context.Cause(ctx)
		}
		if err != nil {
			conn.Close()
		}
	}()
	timeout := deadAfter
	if class == Bulk {
		timeout = stuckAfter
	}
	setUserTimeout(tcp.(*net.TCPConn), timeout)
	if class == Log {
		limitUnsent(tcp.(*net.TCPConn), congestedBytes)
	}
	conn.SetDeadline(time.Now().Add(handshakeTimeout))
	if at.tls && c.o.TLS.Files != nil {
		if err = c.startTLS(ctx, conn); err != nil {
			return nil, w, err
		}
	}
	h := hello{
		class: class, cluster: c.hash.Load(), from: c.o.ID, to: id,
		name: c.o.Name, kind: c.kind(), peer: c.advertised.Load().peer,
	}
	if _, err = conn.Write(appendFrame([]byte{byte(class)}, kindHello, nil, h.append(nil))); err != nil {
		return nil, w, explainTLS(err)
	}
	kind, body, err := readSmall(conn)
	switch {
	case err != nil:
		return nil, w, explainTLS(unexpectedEOF(err))
	case kind == kindRefused:
		return nil, w, &rejection{printable(body)}
	case kind != kindWelcome:
		return nil, w, protocolError("invalid response to HELLO")
	}
	if w, err = parseWelcome(body); err != nil {
		return nil, w, err
	}
	if conn.tls != nil {
		if err = verifyCert(conn.tls, w.name, at.addr); err != nil {
			return nil, w, err
		}
	}
	if id != 0 && w.id != id {
		return nil, w, fmt.Errorf("the controller at that address has id %016x, not %016x", w.id, id)
	}
	return conn, w, conn.SetDeadline(time.Time{})
}

// keepAlive detects a dead peer on an idle connection.
var keepAlive = net.KeepAliveConfig{Enable: true, Idle: 2 * time.Second, Interval: time.Second, Count: 3}

// printable makes text from a peer fit for a log.
func printable(b []byte) string {
	b = b[:min(len(b), maxReason)]
	text := make([]rune, 0, len(b))
	for _, r := range string(b) {
		if r < ' ' || r == 0x7f {
			r = ' '
		}
		text = append(text, r)
	}
	return string(text)
}

func putRequest(f *frame, id uint64, timeout time.Duration, kind byte) {
	f.headLen = requestHead
	binary.LittleEndian.PutUint64(f.head[:], id)
	binary.LittleEndian.PutUint32(f.head[8:], uint32(min(max(timeout.Milliseconds(), 0), 1<<32-1)))
	f.head[12] = kind
}

func putResponse(f *frame, id uint64, status byte) {
	f.headLen = responseHead
	binary.LittleEndian.PutUint64(f.head[:], id)
	f.head[8] = status
}
