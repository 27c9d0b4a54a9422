package protocol

import (
	endian "encoding/binary"

	"github.com/attunekv/attune"
)

// reading is the state of a text read: get, gets, gat or gats. Each key becomes a Request, and the
// line may be longer than any buffer.
type reading struct {
	withCAS bool  // gets, gats
	retime  bool  // gat, gats
	exptime int64 // with retime
	begun   bool  // a key was returned
}

// readCommand recognizes a read by its first bytes, the blank included, and returns the position of
// its arguments, or 0 if it is another command.
func readCommand(buf []byte) (read reading, args int) {
	if len(buf) < 4 || buf[0] != 'g' {
		return reading{}, 0
	}
	switch {
	case string(buf[:4]) == "get ":
		return reading{}, 4
	case string(buf[:4]) == "gat ":
		return reading{retime: true}, 4
	case len(buf) < 5:
		return reading{}, 0
	case string(buf[:5]) == "gets ":
		return reading{withCAS: true}, 5
	case string(buf[:5]) == "gats ":
		return reading{withCAS: true, retime: true}, 5
	}
	return reading{}, 0
}

// scanResult is a result of scan.
type scanResult uint8

const (
	partial scanResult = iota // the buffer ended
	lineEnd
	word
	longWord // longer than max
)

// scan finds the next word of a possibly incomplete line in buf[at:]. The word is buf[start:stop].
// With partial and lineEnd, start is the end of the blanks.
func scan(buf []byte, at, max int) (start, stop int, f scanResult) {
	for at < len(buf) && buf[at] == ' ' {
		at++
	}
	start = at
	// Eight bytes at a time, while none of them is a blank or below.
	for ; at+8 <= len(buf) && at-start+8 <= max; at += 8 {
		const each = 0x0101010101010101
		if w := endian.LittleEndian.Uint64(buf[at:]); (w-(' '+1)*each)&^w&(0x80*each) != 0 {
			break
		}
	}
	// One byte more than max: it may be the CR of the line end.
	for ; at < len(buf) && at-start <= max+1; at++ {
		switch buf[at] {
		case ' ':
			stop, f = at, word
		case '\n':
			stop, f = at, word
			if stop > start && buf[stop-1] == '\r' {
				stop--
			}
			if stop == start {
				return start, stop, lineEnd
			}
		default:
			continue
		}
		if stop-start > max {
			f = longWord
		}
		return start, stop, f
	}
	if at-start > max+1 {
		return start, at, longWord
	}
	return start, at, partial
}

// firstKey parses a read up to and including its first key, so that errors of the command itself
// are found before any key is returned.
func (p *Parser) firstKey(buf []byte, at int, read reading, r *Request) (n int, err error) {
	head := buf[:min(len(buf), MaxLine)] // the command up to its first key must fit into MaxLine
	if read.retime {
		start, stop, f := scan(head, at, MaxLine)
		if f != word {
			return p.noKey(buf, stop, f, r)
		}
		if _, end, f := scan(head, stop, MaxKey); f == partial || f == lineEnd {
			return p.noKey(buf, end, f, r)
		}
		valid := false
		read.exptime, valid = seconds(buf[start:stop])
		if !valid {
			r.setReply(badExptime)
			return p.skipLine(buf, stop), nil
		}
		at = stop
	} else if _, stop, f := scan(head, at, MaxKey); f == partial || f == lineEnd {
		return p.noKey(buf, stop, f, r)
	}
	p.read = read
	return p.nextKey(buf, at, r)
}

// noKey handles a read whose first key is missing, or has not arrived yet.
func (p *Parser) noKey(buf []byte, at int, f scanResult, r *Request) (n int, err error) {
	if f != lineEnd {
		return needMore(buf)
	}
	r.setReply(badFormat)
	return p.skipLine(buf, at), nil
}

// nextKey returns the next key of a read once it is complete, and then the end of the line. The
// byte after a key is left for the next call, which must have something to consume.
func (p *Parser) nextKey(buf []byte, at int, r *Request) (n int, err error) {
	start, stop, f := scan(buf, at, MaxKey)
	switch f {
	case partial:
		// Blanks could fill any buffer: skip them.
		if start-at >= MaxKey {
			p.place = atKeys
			r.Kind = Reply
			return start, nil
		}
		return 0, nil
	case lineEnd:
		r.Kind, r.reply = End, end
		return p.skipLine(buf, start), nil
	case longWord:
		// One error replaces all responses to this command, but not those to earlier commands.
		r.setReply(badFormat)
		r.Undo = p.read.begun
		return p.skipLine(buf, stop), nil
	}
	op := &r.Op
	op.Mode = attune.WantValue
	op.Key.Text = buf[start:stop:stop]
	if p.read.retime {
		op.Mode |= attune.Retime
		op.Exptime = p.read.exptime
	}
	r.withCAS = p.read.withCAS
	r.First = !p.read.begun
	p.read.begun = true
	p.place = atKeys
	return stop, nil
}
