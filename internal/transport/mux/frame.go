package mux

import (
	"encoding/binary"
	"errors"
)

// A frame is a header and data. The numbers are big endian:
//
//	stream u32 | credit u32 | size u16 | allowance u8 | flags u8 | size bytes of data
//
// The first frame on the main lane has the protocol number of its sender in place of an allowance. Release 0.10.0 ignores that
// byte, and sends 0.

const (
	headerSize = 12
	// maxData limits the data of a frame, in bytes.
	maxData = 32 << 10
)

// flags are those of a frame. Unknown ones are ignored.
type flags uint8

const (
	opens       flags = 1 << iota // it is the first frame of its stream
	ends                          // it is the last one, and its sender reads no further
	lacksMemory                   // its sender offers small windows; this counts only on the main lane
	hasMemory                     // it offers wide ones; likewise
	expects                       // its credit is none, but the position up to which its sender will read: see Stream.Expect
	borrows                       // its data is paid from the allowance
	asks                          // its sender has use for a further allowance
	recalls                       // its sender wants the allowance back, unless that is in use
)

// offerOf returns the flag for the windows that memory allows, or none for medium ones.
func offerOf(memory Memory) flags {
	switch free := memory.Free(); {
	case free < 0:
		return lacksMemory
	case free > memory.Limit()/2:
		return hasMemory
	}
	return 0
}

// window returns the size of the windows that f offers, in bytes.
func (f flags) window() int {
	switch {
	case f&lacksMemory != 0:
		return smallWindow
	case f&hasMemory != 0:
		return wideWindow
	}
	return mediumWindow
}

var errFrame = errors.New("an invalid frame has arrived")

type header struct {
	stream uint32
	credit uint32 // how many further bytes of the stream the sender has read
	size   uint16
	// allowance is in units of allowanceUnit. The side that has accepted the trunk grants so much, and the other one returns it.
	allowance uint8
	flags     flags
}

func (h header) has(f flags) bool { return h.flags&f != 0 }

func (h header) appendTo(b []byte) []byte {
	b = binary.BigEndian.AppendUint32(b, h.stream)
	b = binary.BigEndian.AppendUint32(b, h.credit)
	b = binary.BigEndian.AppendUint16(b, h.size)
	return append(b, h.allowance, byte(h.flags))
}

// parseHeader parses the first headerSize bytes of b.
func parseHeader(b []byte) (header, error) {
	h := header{
		stream: binary.BigEndian.Uint32(b), credit: binary.BigEndian.Uint32(b[4:]),
		size: binary.BigEndian.Uint16(b[8:]), allowance: b[10], flags: flags(b[11]),
	}
	if h.size > maxData {
		return h, errFrame
	}
	return h, nil
}
