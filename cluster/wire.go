package cluster

import (
	"bufio"
	"encoding/binary"
	"errors"
	"fmt"
	"io"

	"github.com/attunekv/attune/internal/resource/budget"
	"github.com/attunekv/attune/internal/transport/wire"
)

// Class is the class of traffic on a connection. Each class has its own connection, queue and
// goroutines.
type Class uint8

const (
	Control Class = iota // small and urgent: heartbeats, votes, read indexes
	Log                  // log entries
	Calls                // requests and responses
	Bulk                 // streams: one connection each

	classes
)

// String returns the name used in logs and metrics.
func (c Class) String() string {
	if c < classes {
		return [classes]string{"control", "log", "calls", "bulk"}[c]
	}
	return fmt.Sprintf("class %d", uint8(c))
}

const (
	protoVersion = 2
	magic        = "attn"

	// MinKind is the lowest kind of a frame, call or stream that users of this package may
	// define; lower ones are reserved.
	MinKind = 16
	// MaxFrame is the longest body that can be sent, in bytes: a value of 128 MiB with its
	// metadata, and as much again.
	MaxFrame = 256 << 20
	// DefaultLimit is the longest accepted body of a kind whose handler was registered
	// without [Limit], in bytes.
	DefaultLimit = 1<<20 + 64<<10

	maxHandshake = 1 << 10 // the longest body of HELLO, WELCOME and REFUSED, in bytes
	maxReason    = 512     // the longest text of REFUSED, so that it fits maxHandshake

	// The lengths of the heads, in bytes.
	frameHead    = 5  // len, kind
	requestHead  = 13 // call, timeout, kind
	responseHead = 9  // call, status
	chunkHead    = 4  // crc
)

// Kinds of frames.
const (
	kindHello byte = iota
	kindWelcome
	kindRefused
	kindRequest
	kindResponse
	kindStream
	kindChunk
	kindEnd
	kindFailed
	kindAddressed
	kindTunnel
	kindReroute
)

// Statuses of a response.
const (
	statusDone        byte = iota
	statusFailed           // executed, at least partly
	statusNotExecuted      // not executed, and never will be
)

// protocolError reports data that violates the peer protocol, and that attune never sends.
type protocolError string

func (g protocolError) Error() string { return string(g) }

// hello is the first frame of a connection.
type hello struct {
	class             Class
	cluster, from, to uint64
	name, kind, peer  string
}

func (h *hello) append(b []byte) []byte {
	b = append(b, magic...)
	b = append(b, protoVersion, byte(h.class))
	b = binary.LittleEndian.AppendUint64(b, h.cluster)
	b = binary.LittleEndian.AppendUint64(b, h.from)
	b = binary.LittleEndian.AppendUint64(b, h.to)
	b = wire.AppendText(b, h.name)
	b = wire.AppendText(b, h.kind)
	return wire.AppendText(b, h.peer)
}

// errVersion is returned by parseHello for a peer with another protocol version, in which the
// fields after the version may differ.
var errVersion = errors.New("it uses another version of the peer protocol: run the same release on all controllers")

func parseHello(b []byte) (hello, error) {
	c := wire.Reader{Rest: b}
	if string(c.Take(uint64(len(magic)))) != magic {
		return hello{}, protocolError("first frame is not from attune")
	}
	if v := c.U8(); !c.Bad && v != protoVersion {
		return hello{}, errVersion
	}
	h := hello{class: Class(c.U8()), cluster: c.U64(), from: c.U64(), to: c.U64()}
	h.name, h.kind, h.peer = c.Text(), c.Text(), c.Text()
	switch {
	case c.Bad:
		return hello{}, protocolError("truncated HELLO")
	case h.class >= classes:
		return hello{}, protocolError("unknown connection class")
	case h.from == 0:
		return hello{}, protocolError("HELLO without an id")
	}
	return h, nil
}

// welcome is the response to a hello.
type welcome struct {
	id, nonce, age uint64 // age in ms
	name           string
}

func (w *welcome) append(b []byte) []byte {
	b = binary.LittleEndian.AppendUint64(b, w.id)
	b = binary.LittleEndian.AppendUint64(b, w.nonce)
	b = binary.LittleEndian.AppendUint64(b, w.age)
	return wire.AppendText(b, w.name)
}

func parseWelcome(b []byte) (welcome, error) {
	c := wire.Reader{Rest: b}
	w := welcome{id: c.U64(), nonce: c.U64(), age: c.U64(), name: c.Text()}
	if c.Bad {
		return welcome{}, protocolError("truncated WELCOME")
	}
	return w, nil
}

// appendFrame appends a frame, whose body is head followed by body.
func appendFrame(b []byte, kind byte, head, body []byte) []byte {
	b = appendHead(b, kind, len(head)+len(body))
	b = append(b, head...)
	return append(b, body...)
}

// appendHead appends the head of a frame with a body of n bytes.
func appendHead(b []byte, kind byte, n int) []byte {
	return append(binary.LittleEndian.AppendUint32(b, uint32(n+1)), kind)
}

// readHead reads the head of a frame: its kind and the length of its body, at most MaxFrame.
// The error is io.EOF if the input ends before the frame.
func readHead(r io.Reader) (kind byte, n int, err error) {
	b, err := readFixed(r, frameHead)
	if err != nil {
		return 0, 0, err
	}
	size := binary.LittleEndian.Uint32(b)
	if size == 0 || size > 1+addressLen+MaxFrame {
		return 0, 0, protocolError("invalid frame length")
	}
	return b[4], int(size) - 1, nil
}

// readFixed is [io.ReadFull] of a few bytes, which are valid until the next read. It allocates nothing if
// r has a buffer.
func readFixed(r io.Reader, n int) ([]byte, error) {
	if r, ok := r.(*bufio.Reader); ok {
		b, err := r.Peek(n)
		if len(b) > 0 {
			err = unexpectedEOF(err)
		}
		_, _ = r.Discard(len(b)) // they are buffered
		return b, err
	}
	b := make([]byte, n)
	_, err := io.ReadFull(r, b)
	return b, err
}

// bodyStep is how much memory is allocated for a body in advance. For a longer one it is doubled as the bytes arrive,
// so that a peer cannot make this controller allocate much more memory than it sends.
const bodyStep = DefaultLimit

// readBody reads n bytes into new memory. The caller has compared n with a limit.
func readBody(r io.Reader, n int) ([]byte, error) {
	b := budget.Uncleared(min(n, bodyStep))
	for have := 0; ; {
		if _, err := io.ReadFull(r, b[have:]); err != nil {
			return nil, unexpectedEOF(err)
		}
		have = len(b)
		if have == n {
			return b, nil
		}
		grown := budget.Uncleared(min(n, 2*have))
		copy(grown, b)
		b = grown
	}
}

// readSmall reads a frame of the handshake.
func readSmall(r io.Reader) (kind byte, body []byte, err error) {
	kind, n, err := readHead(r)
	if err != nil {
		return 0, nil, err
	}
	if n > maxHandshake {
		return 0, nil, protocolError("handshake frame exceeds the limit")
	}
	body, err = readBody(r, n)
	return kind, body, err
}

// unexpectedEOF turns io.EOF within a frame into io.ErrUnexpectedEOF.
func unexpectedEOF(err error) error {
	if err == io.EOF {
		return io.ErrUnexpectedEOF
	}
	return err
}

// needsMembership reports whether only members of a cluster may have connections of a class.
func (c Class) needsMembership() bool { return c == Control || c == Log }

// Kinds of the calls within this package.
const (
	callPromise = 1
	callLeave   = 2
	callPing    = 3
)

// frameAddress identifies the sending and the receiving replica of a frame. On the Bus of shard 0 it is
// zero, and not sent.
type frameAddress struct {
	shard uint16
	// from and to are incarnations. The metadata group has none: there from is the attempt, and to is 0.
	from, to uint16
}

// addressLen is the length of an address on the wire, with the kind that follows it.
const addressLen = 2 + 2 + 2 + 1

// appendHead appends the head of a frame whose body has n bytes, with its address if it has one.
func (a frameAddress) appendHead(b []byte, kind byte, n int) []byte {
	if a.shard == 0 {
		return appendHead(b, kind, n)
	}
	b = appendHead(b, kindAddressed, addressLen+n)
	b = binary.LittleEndian.AppendUint16(b, a.shard)
	b = binary.LittleEndian.AppendUint16(b, a.from)
	b = binary.LittleEndian.AppendUint16(b, a.to)
	return append(b, kind)
}

func (a frameAddress) size() int {
	if a.shard == 0 {
		return 0
	}
	return addressLen
}
