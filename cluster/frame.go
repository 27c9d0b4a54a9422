package cluster

import (
	"encoding/binary"
	"time"
)

// frame is a frame to send.
type frame struct {
	to      frameAddress
	kind    byte
	headLen uint8
	head    [requestHead]byte
	prefix  []byte // follows the head, and precedes the body
	body    []byte
	buffer  *[]byte // the memory of prefix or body, if it is to be recycled; else nil
	call    *call   // the call, if the frame is a request; else nil
}

func (f *frame) size() int {
	return frameHead + f.to.size() + int(f.headLen) + len(f.prefix) + len(f.body)
}

// appendBeforeBody appends all of the frame but its body.
func (f *frame) appendBeforeBody(b []byte) []byte {
	b = f.to.appendHead(b, f.kind, int(f.headLen)+len(f.prefix)+len(f.body))
	b = append(b, f.head[:f.headLen]...)
	return append(b, f.prefix...)
}

// putRequest encodes the head of a REQUEST into f.
func putRequest(f *frame, id uint64, timeout time.Duration, kind byte) {
	f.headLen = requestHead
	binary.LittleEndian.PutUint64(f.head[:], id)
	binary.LittleEndian.PutUint32(f.head[8:], uint32(min(max(timeout.Milliseconds(), 0), 1<<32-1)))
	f.head[12] = kind
}

// putResponse encodes the head of a RESPONSE into f.
func putResponse(f *frame, id uint64, status byte) {
	f.headLen = responseHead
	binary.LittleEndian.PutUint64(f.head[:], id)
	f.head[8] = status
}
