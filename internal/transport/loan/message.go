package loan

import (
	"bufio"
	"encoding/binary"
	"errors"
	"io"
	"math"
	"time"

	"github.com/attunekv/attune/internal/transport/wire"
)

// Kind is the kind of a Message. Its number is sent on the wire.
type Kind uint8

// The kinds of messages, with their fields. A Want gets no answer if its item is not worth lending.
const (
	// A proxy sends these.
	Want    Kind = iota // lend Key as ID, unless it has changed within Quiet. Asked, Hops
	Renew               // grant a sublease for Shard. Asked
	Confirm             // the next Count messages that were awaited have been obeyed

	// A controller sends these. An answer repeats the fields of its request.
	Hello     // the first message, with the name of the Controller
	Copy      // answers Want: the Item of Shard may be kept for Lasts from Asked on
	Elsewhere // answers Want: another controller leads the key's shard. Controller names it, if it is known
	Refusal   // answers Want if no controller lends such keys, or precedes a Grant of no time. Reason
	Grant     // answers Renew: the copies from Shard may be used for Lasts from Asked on
	Drop      // the copy with an ID is void. Awaited
	DropAll   // all copies from Shard are void. Awaited
)

// Message is what a Pipe carries.
type Message struct {
	Kind  Kind
	Shard uint32
	Key   []byte // as clients know it
	ID    uint64 // the proxy's name for Key

	Asked        time.Duration // by the proxy's clock
	Quiet, Lasts time.Duration
	Hops         uint32 // so many controllers were asked before
	Count        uint32
	Awaited      bool // the leader waits for a Confirm

	Item               Item
	Controller, Reason string
}

// Item is what a copy has of an item. The zero value stands for a key without one.
type Item struct {
	Exists bool
	Flags  uint32
	CAS    uint64
	Value  []byte
}

// maxFields is more than the size of a message without its value, in bytes.
const maxFields = 2 << 10

var errMalformed = errors.New("the other side has sent a malformed message")

// append appends the size of m in four bytes, and all of its fields. Those that its kind does not use take a byte each.
func (m *Message) append(b []byte) []byte {
	start := len(b)
	b = append(b, 0, 0, 0, 0, byte(m.Kind), flag(m.Awaited), flag(m.Item.Exists))
	for _, n := range [...]uint64{uint64(m.Shard), m.ID, uint64(m.Asked), uint64(m.Quiet), uint64(m.Lasts), uint64(m.Hops), uint64(m.Count), uint64(m.Item.Flags), m.Item.CAS} {
		b = binary.AppendUvarint(b, n)
	}
	for _, text := range [...][]byte{m.Key, m.Item.Value, []byte(m.Controller), []byte(m.Reason)} {
		b = append(binary.AppendUvarint(b, uint64(len(text))), text...)
	}
	binary.LittleEndian.PutUint32(b[start:], uint32(len(b)-start-4))
	return b
}

func flag(set bool) byte {
	if set {
		return 1
	}
	return 0
}

// readMessage returns a message with memory of its own. It fails with errMalformed if that has more than limit bytes.
func readMessage(from *bufio.Reader, limit uint32) (*Message, error) {
	var size [4]byte
	if _, err := io.ReadFull(from, size[:]); err != nil {
		return nil, err
	}
	if binary.LittleEndian.Uint32(size[:]) > limit {
		return nil, errMalformed
	}
	body := make([]byte, binary.LittleEndian.Uint32(size[:]))
	if _, err := io.ReadFull(from, body); err != nil {
		return nil, err
	}
	r, m := wire.Reader{Rest: body}, new(Message)
	small := func() uint32 { return uint32(r.Limited(math.MaxUint32)) }
	duration := func() time.Duration { return time.Duration(r.Uvarint()) }
	m.Kind, m.Awaited, m.Item.Exists = Kind(r.U8()), r.Flag(), r.Flag()
	m.Shard, m.ID, m.Asked, m.Quiet, m.Lasts = small(), r.Uvarint(), duration(), duration(), duration()
	m.Hops, m.Count, m.Item.Flags, m.Item.CAS = small(), small(), small(), r.Uvarint()
	m.Key, m.Item.Value, m.Controller, m.Reason = r.Sized(), r.Sized(), string(r.Sized()), string(r.Sized())
	if !r.End() {
		return nil, errMalformed
	}
	return m, nil
}
