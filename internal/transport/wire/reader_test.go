package wire

import (
	"bytes"
	"encoding/binary"
	"math"
	"testing"
)

// message has a field of each kind.
type message struct {
	u8    byte
	u16   uint16
	u64   uint64
	size  uint64
	delta int64
	flag  bool
	text  string
}

func (m message) encode() []byte {
	b := binary.LittleEndian.AppendUint16([]byte{m.u8}, m.u16)
	b = binary.LittleEndian.AppendUint64(b, m.u64)
	b = binary.AppendUvarint(b, m.size)
	b = binary.AppendVarint(b, m.delta)
	return AppendSized(AppendFlag(b, m.flag), m.text)
}

func decode(b []byte) (m message, ok bool) {
	r := Reader{Rest: b}
	m = message{r.U8(), r.U16(), r.U64(), r.Uvarint(), r.Varint(), r.Flag(), string(r.Sized())}
	return m, r.End()
}

var messages = []message{
	{},
	{1, 2, 3, 127, -64, true, "text"},
	{math.MaxUint8, math.MaxUint16, math.MaxUint64, math.MaxUint64, math.MinInt64, false, string(make([]byte, 128))},
}

func TestOnlyAWholeMessageIsRead(t *testing.T) {
	for _, want := range messages {
		b := want.encode()
		if got, ok := decode(b); !ok || got != want {
			t.Errorf("read %+v (%v), want %+v", got, ok, want)
		}
		for n := range b {
			if _, ok := decode(b[:n]); ok {
				t.Errorf("%d of %d bytes are a message", n, len(b))
			}
		}
		if _, ok := decode(append(b, 0)); ok {
			t.Error("a further byte is accepted")
		}
	}
}

func TestInvalidFields(t *testing.T) {
	for name, c := range map[string]struct {
		data string
		read func(*Reader)
	}{
		"a varint that is not the shortest": {"\x81\x00", func(r *Reader) { r.Uvarint() }},
		"a varint of more than 64 bits":     {"\xff\xff\xff\xff\xff\xff\xff\xff\xff\x02", func(r *Reader) { r.Uvarint() }},
		"a flag of 2":                       {"\x02", func(r *Reader) { r.Flag() }},
		"a number above its limit":          {"\x0b", func(r *Reader) { r.Limited(10) }},
		"more elements than bytes":          {"\x02abc", func(r *Reader) { r.Count(2) }},
	} {
		r := Reader{Rest: []byte(c.data)}
		c.read(&r)
		if !r.Bad {
			t.Errorf("accepted: %s", name)
		}
		r.Rest = []byte{1}
		if r.U8() != 0 || r.End() {
			t.Errorf("it reads on after %s", name)
		}
	}
}

func TestAppendingToAFieldKeepsTheRest(t *testing.T) {
	r := Reader{Rest: []byte("\x01ab")}
	field := append(r.Sized(), 'x')
	if string(field) != "ax" || string(r.Rest) != "b" {
		t.Errorf("the field is %q, and the rest %q", field, r.Rest)
	}
}

// A message has one encoding.
func FuzzReader(f *testing.F) {
	for _, m := range messages {
		f.Add(m.encode())
	}
	f.Fuzz(func(t *testing.T, b []byte) {
		if m, ok := decode(b); ok && !bytes.Equal(m.encode(), b) {
			t.Errorf("%x is read as %+v, which is encoded as %x", b, m, m.encode())
		}
	})
}

func TestPrefixSizeEncodesAsAppendSized(t *testing.T) {
	for _, size := range []int{0, 1, 127, 128, 1 << 14} {
		data := bytes.Repeat([]byte{'d'}, size)
		got, want := PrefixSize(append([]byte("head"), data...), len("head")), AppendSized([]byte("head"), data)
		if !bytes.Equal(got, want) {
			t.Errorf("%d bytes: it begins with %q", size, got[:min(len(got), 8)])
		}
	}
}
