package oldfleet

import (
	"bufio"
	"bytes"
	"fmt"

	"github.com/attunekv/attune"
)

// Each mg of an invalidated item can win the right to renew it, and no flag prevents that. A client of the text or the binary
// protocol would never use that right. So its reads are passed as the classic commands gets, gats and touch.

// Dialect is the protocol in which a client has sent a passed command.
type Dialect uint8

const (
	Meta Dialect = iota
	Text
	Binary
)

// isClassic reports whether a [Pass] is sent as a classic command.
func (r *Request) isClassic() bool {
	reads := r.Op.Verb == attune.Get || r.Op.Verb == attune.Touch
	return reads && r.Dialect != Meta && !needsBase64(r.Key)
}

// appendClassic appends the command of a request for which isClassic is true.
func (r *Request) appendClassic(dst []byte, v release) []byte {
	switch op := r.Op; {
	case op.Verb == attune.Touch && r.Dialect == Text:
		return fmt.Appendf(dst, "touch %s %d\r\n", r.Key, v.exptime(op.Exptime))
	case op.Verb == attune.Touch, op.Mode.Has(attune.Retime): // the response to a binary touch has flags and cas
		return fmt.Appendf(dst, "gats %d %s\r\n", v.exptime(op.Exptime), r.Key)
	}
	return fmt.Appendf(dst, "gets %s\r\n", r.Key)
}

// readClassic is like [Reply.read] for a classic command. p becomes the meta response with the same meaning.
func (p *Reply) readClassic(in *bufio.Reader, line []byte) (size int, err error) {
	words := bytes.Split(line, []byte{' '}) // a key may contain other white space
	switch string(words[0]) {
	case "END", "NOT_FOUND":
		*p = Reply{code: "EN"}
		return len(line), nil
	case "TOUCHED":
		*p = Reply{code: "HD"}
		return len(line), nil
	case "SERVER_ERROR", "CLIENT_ERROR":
		return p.read(in, line)
	}
	if len(words) != 5 || string(words[0]) != "VALUE" {
		return 0, fmt.Errorf("unexpected response %.80q", line)
	}
	flags, length, cas := words[2], words[3], words[4]
	value, err := readBlock(in, length)
	if err != nil {
		return 0, err
	}
	end, err := in.ReadSlice('\n')
	if err != nil {
		return 0, err
	}
	if string(end) != "END\r\n" {
		return 0, fmt.Errorf("unexpected response %.80q", end)
	}
	*p = Reply{code: "VA", value: value, flags: bytes.Fields(fmt.Appendf(nil, "f%s s%s c%s", flags, length, cas))}
	return len(value), nil
}
