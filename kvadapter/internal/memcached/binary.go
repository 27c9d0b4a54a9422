package memcached

import (
	"bufio"
	"bytes"
	"encoding/binary"
	"fmt"
	"io"
	"net"
	"strconv"
	"strings"
)

// Parts of memcached's binary protocol. A request or an answer is
//
//	magic u8 | command u8 | key length u16 | extras length u8 | 0 u8 | status u16 | body length u32 | opaque u32 | cas u64
//
// and then, as the body, extras, key and value.
const (
	binaryHead    = 24
	binaryRequest = 0x80
	binaryAnswer  = 0x81

	binarySet     = 0x01
	binaryAdd     = 0x02
	binaryDelete  = 0x04
	binaryNoop    = 0x0a
	binaryVersion = 0x0b
	binaryGet     = 0x0d // quiet, returns the key
	binaryStat    = 0x10
	binaryTouch   = 0x1c
	binaryAuth    = 0x21

	binaryNotFound = 0x01
	binaryExists   = 0x02
	binaryTooLarge = 0x03
	binaryUnknown  = 0x81
	binaryNoMemory = 0x82
)

func appendBinaryHead(b []byte, command byte, key, extras, value int, opaque uint32) []byte {
	b = append(b, binaryRequest, command)
	b = binary.BigEndian.AppendUint16(b, uint16(key))
	b = append(b, byte(extras), 0, 0, 0)
	b = binary.BigEndian.AppendUint32(b, uint32(key+extras+value))
	b = binary.BigEndian.AppendUint32(b, opaque)
	return binary.BigEndian.AppendUint64(b, 0)
}

// setBinaryCAS sets the cas of the head with which b ends.
func setBinaryCAS(b []byte, decimal string) {
	cas, _ := strconv.ParseUint(decimal, 10, 64) // this package has written it
	binary.BigEndian.PutUint64(b[len(b)-8:], cas)
}

// binaryConn translates the text commands that this package sends to memcached's binary protocol,
// and the responses back. With SASL memcached rejects the text protocol, so keys cannot be listed.
type binaryConn struct {
	net.Conn

	line  []byte // an incomplete command line
	block int    // remaining bytes of the data block being written, line end included

	in    *bufio.Reader
	text  []byte // translated response text that was not read yet
	value int    // bytes of a value that follow text
}

func newBinaryConn(nc net.Conn) *binaryConn {
	return &binaryConn{Conn: nc, in: bufio.NewReaderSize(nc, 16<<10)}
}

// NetConn returns the underlying connection.
func (c *binaryConn) NetConn() net.Conn { return c.Conn }

const (
	lineEnd = "\r\n"
	// notInBinary answers commands that only the text protocol has.
	notInBinary = "CLIENT_ERROR the binary protocol lacks this command"
)

// Write implements net.Conn.
func (c *binaryConn) Write(p []byte) (int, error) {
	out := make([]byte, 0, len(p)+binaryHead)
	for rest := p; len(rest) > 0; {
		if c.block > 0 {
			n := min(c.block, len(rest))
			out = append(out, rest[:min(n, max(c.block-len(lineEnd), 0))]...)
			c.block, rest = c.block-n, rest[n:]
			continue
		}
		end := bytes.IndexByte(rest, '\n') + 1
		if end == 0 {
			c.line = append(c.line, rest...)
			break
		}
		c.line = append(c.line, rest[:end]...)
		out = c.translate(out, strings.Fields(string(c.line)))
		c.line, rest = c.line[:0], rest[end:]
	}
	if _, err := c.Conn.Write(out); err != nil {
		return 0, err
	}
	return len(p), nil
}

// The opaque field of a noop request determines how its response is translated.
const (
	opaqueEnd uint32 = iota // the end of a get
	opaqueUnknown
)

// translate appends the binary form of a text command, without its data block.
func (c *binaryConn) translate(out []byte, words []string) []byte {
	number := func(i int) uint32 {
		n, _ := strconv.ParseInt(words[i], 10, 64) // this package has written it
		return uint32(n)
	}
	switch {
	case words[0] == "gets":
		for _, key := range words[1:] {
			out = append(appendBinaryHead(out, binaryGet, len(key), 0, 0, 0), key...)
		}
		return appendBinaryHead(out, binaryNoop, 0, 0, 0, opaqueEnd)
	case words[0] == "set", words[0] == "add", words[0] == "cas":
		command := byte(binarySet)
		if words[0] == "add" {
			command = binaryAdd
		}
		size := int(number(4))
		c.block = size + len(lineEnd)
		out = appendBinaryHead(out, command, len(words[1]), 8, size, 0)
		if words[0] == "cas" {
			setBinaryCAS(out, words[5])
		}
		out = binary.BigEndian.AppendUint32(out, number(2))
		out = binary.BigEndian.AppendUint32(out, number(3))
		return append(out, words[1]...)
	case words[0] == "delete":
		return append(appendBinaryHead(out, binaryDelete, len(words[1]), 0, 0, 0), words[1]...)
	case words[0] == "md":
		out = appendBinaryHead(out, binaryDelete, len(words[1]), 0, 0, 0)
		setBinaryCAS(out, strings.TrimPrefix(words[2], "C"))
		return append(out, words[1]...)
	case words[0] == "touch":
		out = appendBinaryHead(out, binaryTouch, len(words[1]), 4, 0, 0)
		return append(binary.BigEndian.AppendUint32(out, number(2)), words[1]...)
	case words[0] == "version":
		return appendBinaryHead(out, binaryVersion, 0, 0, 0, 0)
	case words[0] == "stats":
		of := strings.Join(words[1:], " ")
		return append(appendBinaryHead(out, binaryStat, len(of), 0, 0, 0), of...)
	}
	return appendBinaryHead(out, binaryNoop, 0, 0, 0, opaqueUnknown)
}

// Read implements net.Conn.
func (c *binaryConn) Read(p []byte) (int, error) {
	for len(c.text) == 0 && c.value == 0 {
		if err := c.next(); err != nil {
			return 0, err
		}
	}
	if len(c.text) > 0 {
		n := copy(p, c.text)
		c.text = c.text[n:]
		return n, nil
	}
	n, err := c.in.Read(p[:min(len(p), c.value)])
	c.value -= n
	if c.value == 0 && n > 0 {
		c.text = append(c.text[:0], lineEnd...)
	}
	return n, err
}

// next reads a binary response up to its value, and translates it into c.text.
func (c *binaryConn) next() error {
	var head [binaryHead]byte
	if _, err := io.ReadFull(c.in, head[:]); err != nil {
		return err
	}
	command, status := head[1], binary.BigEndian.Uint16(head[6:])
	key, extras, body := int(binary.BigEndian.Uint16(head[2:])), int(head[4]), int(binary.BigEndian.Uint32(head[8:]))
	before := body // bytes before the value
	if command == binaryGet && status == 0 {
		before = key + extras
	}
	if head[0] != binaryAnswer || before > body || before > memcachedLine || key+extras > before {
		return fmt.Errorf("it answered %.24q, which is not memcached's binary protocol", head[:])
	}
	raw := make([]byte, before)
	if _, err := io.ReadFull(c.in, raw); err != nil {
		return err
	}
	name, rest := raw[extras:extras+key], raw[extras+key:]
	switch {
	case command == binaryGet && status == 0 && extras == 4:
		c.value = body - before
		c.text = fmt.Appendf(c.text[:0], "VALUE %s %d %d %d\r\n", name, binary.BigEndian.Uint32(raw), c.value, binary.BigEndian.Uint64(head[16:]))
		if c.value == 0 {
			c.text = append(c.text, lineEnd...)
		}
	case command == binaryGet && status == binaryNotFound:
	case command == binaryNoop && status == 0 && binary.BigEndian.Uint32(head[12:]) == opaqueEnd, command == binaryStat && status == 0 && key == 0:
		c.text = append(c.text[:0], "END\r\n"...)
	case command == binaryNoop && status == 0:
		c.text = append(append(c.text[:0], notInBinary...), lineEnd...)
	case command == binaryStat && status == 0:
		c.text = fmt.Appendf(c.text[:0], "STAT %s %s\r\n", name, rest)
	case command == binaryVersion && status == 0:
		c.text = fmt.Appendf(c.text[:0], "VERSION %s\r\n", rest)
	case status == 0:
		c.text = append(c.text[:0], map[byte]string{binarySet: "STORED\r\n", binaryAdd: "STORED\r\n", binaryDelete: "DELETED\r\n", binaryTouch: "TOUCHED\r\n"}[command]...)
	case status == binaryExists:
		c.text = append(c.text[:0], "EXISTS\r\n"...)
	case status == binaryNotFound:
		c.text = append(c.text[:0], "NOT_FOUND\r\n"...)
	case status == binaryTooLarge:
		c.text = append(c.text[:0], "SERVER_ERROR object too large for cache\r\n"...)
	case status == binaryNoMemory:
		c.text = append(c.text[:0], "SERVER_ERROR out of memory storing object\r\n"...)
	default:
		c.text = fmt.Appendf(c.text[:0], "SERVER_ERROR %s\r\n", printableText(rest))
	}
	return nil
}
