package cluster

import (
	"bufio"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"net"
	"sync"
	"sync/atomic"
	"time"
)

const (
	// maxStreams limits the concurrent streams that a controller serves.
	maxStreams = 64
	// chunkSize is the size of a chunk, which has one checksum.
	chunkSize = 64 << 10
	// maxChunk is the largest accepted chunk.
	maxChunk = 1 << 20
)

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// streams is the state that the sending and receiving ends of all streams share.
type streams struct {
	life    *lifetime
	conns   *conns
	faults  *faults
	stats   *classCounters
	serving atomic.Int64
}

// stream is the receiving end of a stream.
type stream struct {
	streams     *streams
	ctx         context.Context // the context of the caller of Stream
	from        uint64
	hop         uint64 // the controller whose faults apply: from, or its relay
	conn        net.Conn
	r           *bufio.Reader
	idleTimeout time.Duration // how long to wait for a sender that neither sends nor disconnects
	close       func()

	buf   []byte // holds the current chunk; reused for the next
	chunk []byte // the unread part of the current chunk, in buf
	total uint64
	err   error // returned by all further reads
}

// open returns a stream that reads from r until ctx ends. r is conn, except in tests.
func (ss *streams) open(ctx context.Context, from uint64, conn net.Conn, r io.Reader) *stream {
	ss.stats.connsOut.Add(1)
	stop := context.AfterFunc(ctx, func() { conn.Close() })
	return &stream{
		streams: ss, ctx: ctx, from: from, hop: from, conn: conn, r: bufio.NewReaderSize(r, readSize), idleTimeout: stuckAfter,
		close: sync.OnceFunc(func() {
			stop()
			ss.conns.remove(conn)
			ss.stats.connsOut.Add(-1)
		}),
	}
}

func (s *stream) Read(p []byte) (int, error) {
	for len(s.chunk) == 0 && s.err == nil {
		s.err = s.next()
	}
	if len(s.chunk) == 0 {
		return 0, s.err
	}
	n := copy(p, s.chunk)
	s.chunk = s.chunk[n:]
	return n, nil
}

// next reads a chunk, or returns io.EOF at the end.
func (s *stream) next() error {
	s.conn.SetReadDeadline(time.Now().Add(s.idleTimeout))
	kind, n, err := readHead(s.r)
	if err == nil {
		err = s.streams.faults.apply(s.hop)
	}
	if err != nil {
		return s.endError(err)
	}
	switch {
	case kind == kindChunk && n > chunkHead && n <= chunkHead+maxChunk,
		kind == kindEnd && n == 8,
		kind == kindFailed && n <= maxHandshake:
	default:
		return protocolError(fmt.Sprintf("invalid frame in a stream: kind %d, %d bytes", kind, n))
	}
	if cap(s.buf) < n {
		s.buf = make([]byte, max(n, chunkHead+chunkSize))
	}
	b := s.buf[:n]
	if _, err := io.ReadFull(s.r, b); err != nil {
		return s.endError(err)
	}
	st := s.streams.stats
	st.framesIn.Add(1)
	st.bytesIn.Add(uint64(frameHead + n))
	switch kind {
	case kindEnd:
		if total := binary.LittleEndian.Uint64(b); total != s.total {
			return protocolError(fmt.Sprintf("a stream has %d bytes, and its end frame says %d", s.total, total))
		}
		return io.EOF
	case kindFailed:
		return &RemoteError{From: s.from, Text: string(b)}
	}
	if data := b[chunkHead:]; crc32.Checksum(data, castagnoli) == binary.LittleEndian.Uint32(b) {
		s.chunk = data
		s.total += uint64(len(data))
		return nil
	}
	return protocolError("wrong checksum of a chunk")
}

// endError returns the error of a connection that ended too early.
func (s *stream) endError(err error) error {
	switch {
	case s.ctx.Err() != nil:
		return context.Cause(s.ctx)
	case s.streams.life.ctx.Err() != nil:
		return ErrClosed
	case err == io.EOF || errors.Is(err, io.ErrUnexpectedEOF):
		return io.ErrUnexpectedEOF
	}
	return fmt.Errorf("%w: %w", io.ErrUnexpectedEOF, err)
}

func (s *stream) Close() error {
	s.close()
	return nil
}

// chunkWriter buffers the output of a handler in chunks.
type chunkWriter struct {
	streams *streams
	to      uint64
	conn    net.Conn
	buf     []byte // the current frame, with its head
	total   uint64
	err     error // the first error of the connection; nothing is written after it
}

func (w *chunkWriter) Write(p []byte) (int, error) {
	if w.buf == nil {
		w.buf = make([]byte, frameHead+chunkHead, frameHead+chunkHead+chunkSize)
	}
	n := 0
	for len(p) > 0 && w.err == nil {
		k := min(len(p), cap(w.buf)-len(w.buf))
		w.buf = append(w.buf, p[:k]...)
		n, p = n+k, p[k:]
		if len(w.buf) == cap(w.buf) {
			w.flush()
		}
	}
	return n, w.err
}

// Flush sends the buffered data. It is for a handler whose receiver waits for each part.
func (w *chunkWriter) Flush() error {
	w.flush()
	return w.err
}

func (w *chunkWriter) flush() {
	const head = frameHead + chunkHead
	if len(w.buf) <= head {
		return
	}
	data := w.buf[head:]
	binary.LittleEndian.PutUint32(w.buf[frameHead:], crc32.Checksum(data, castagnoli))
	appendHead(w.buf[:0], kindChunk, chunkHead+len(data))
	w.total += uint64(len(data))
	w.send(w.buf)
	w.buf = w.buf[:head]
}

func (w *chunkWriter) send(b []byte) {
	if w.err != nil {
		return
	}
	w.err = w.streams.faults.apply(w.to)
	if w.err != nil {
		return
	}
	w.conn.SetWriteDeadline(time.Now().Add(stuckAfter))
	_, w.err = w.conn.Write(b)
	if w.err != nil {
		return
	}
	st := w.streams.stats
	st.framesOut.Add(1)
	st.bytesOut.Add(uint64(len(b)))
}

func (w *chunkWriter) end() error {
	w.flush()
	w.send(appendFrame(nil, kindEnd, nil, binary.LittleEndian.AppendUint64(nil, w.total)))
	return w.err
}

// fail sends the receiver the reason why the stream is incomplete.
func (w *chunkWriter) fail(err error) error {
	text := err.Error()
	w.send(appendFrame(nil, kindFailed, nil, []byte(text[:min(len(text), maxReason)])))
	return err
}
