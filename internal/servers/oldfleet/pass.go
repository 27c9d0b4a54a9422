package oldfleet

import (
	"bufio"
	"bytes"
	"encoding/base64"
	"errors"
	"fmt"
	"io"
	"math"
	"strconv"

	"github.com/attunekv/attune"
)

// Reply is a server's response to a [Pass].
type Reply struct {
	code  string
	flags [][]byte // of a meta response, or the words of an error
	value []byte
}

// maxKey is the length of the longest key in a command, in bytes. After a longer one, memcached would take a value for commands.
const maxKey = 250

var (
	errLongKey    = fmt.Errorf("%w: a key with blanks or line ends may have at most 186 bytes", ErrRefused)
	errBlankInKey = fmt.Errorf("%w: a key with blanks or line ends needs memcached %v", ErrRefused, firstWithBase64)
)

// canBeNamed reports whether a meta command can name a key.
func canBeNamed(key []byte) bool {
	if needsBase64(key) {
		return base64.StdEncoding.EncodedLen(len(key)) <= maxKey
	}
	return len(key) <= maxKey
}

// changes reports whether executing r twice may differ from executing it once.
func (r *Request) changes() bool {
	return r.Verb == Pass && (r.Op.Verb != attune.Get || r.Op.Mode&(attune.Vivify|attune.Recache) != 0)
}

// appendPass appends the command of a [Pass].
func (r *Request) appendPass(dst []byte, v release) []byte {
	op := r.Op
	removesByCAS := op.Verb == attune.Delete && op.Mode&(attune.IfCAS|attune.Invalidate|attune.Clear) == attune.IfCAS && op.Compare != 0
	switch {
	case r.isClassic():
		return r.appendClassic(dst, v)
	case removesByCAS && v < firstWithDeleteByCAS: // an item that has expired takes its place, with the same responses
		op = &attune.Op{Verb: attune.Set, Mode: attune.IfCAS, Compare: op.Compare, Exptime: -1}
	}
	return appendOp(dst, r.Key, op, v)
}

// onlyLooks reports whether op is a delete with a cas that no item has. Proxies begin the payment of a debt with it.
func onlyLooks(op *attune.Op) bool {
	matchesNone := op.Compare == 0 || op.Compare == math.MaxUint64
	return op.Verb == attune.Delete && op.Mode.Has(attune.IfCAS) && matchesNone
}

// appendOp appends the meta command that does what op does. The flag t comes first, so it tells the former expiry.
func appendOp(dst, key []byte, op *attune.Op, v release) []byte {
	name, mode := "ms ", op.Mode
	switch op.Verb {
	case attune.Get:
		name = "mg "
	case attune.Touch:
		name, mode = "mg ", attune.Retime
	case attune.Delete:
		name = "md "
	case attune.Incr, attune.Decr:
		name = "ma "
	}
	dst = append(dst, name...)
	encoded := needsBase64(key)
	if encoded {
		dst = base64.StdEncoding.AppendEncode(dst, key)
	} else {
		dst = append(dst, key...)
	}
	add := func(wanted bool, format string, args ...any) {
		if wanted {
			dst = fmt.Appendf(dst, format, args...)
		}
	}
	switch name {
	case "mg ":
		add(true, " t f c s h l")
		add(mode.Has(attune.WantValue), " v")
		add(mode.Has(attune.NoBump), " u")
		add(mode.Has(attune.Recache), " R%d", v.exptime(op.RecacheTTL))
	case "ms ":
		modes := [...]byte{attune.Set: 'S', attune.Add: 'E', attune.Replace: 'R', attune.Append: 'A', attune.Prepend: 'P'}
		add(true, "%s%d c s F%d T%d M%c", v.sizePrefix(), len(op.Value), op.Flags, v.exptime(op.Exptime), modes[op.Verb])
	case "md ":
		add(mode.Has(attune.Clear), " x F%d", op.Flags)
	case "ma ":
		add(true, " t c v D%d", op.Delta)
		add(op.Verb == attune.Decr, " MD")
		add(mode.Has(attune.Vivify), " J%d", op.Initial)
	}
	compares := op.Compare != 0 || op.Verb == attune.Set || op.Verb == attune.Replace || op.Verb == attune.Delete
	add(mode.Has(attune.IfCAS) && op.Verb != attune.Add && compares, " C%d", op.Compare)
	add(mode.Has(attune.ChooseCAS), " E%d", op.CAS)
	add(mode.Has(attune.Invalidate), " I")
	add(mode.Has(attune.Retime) && name != "ms ", " T%d", v.exptime(op.Exptime))
	add(mode.Has(attune.Vivify), " N%d", v.exptime(op.VivifyTTL))
	add(encoded, " b")
	if name == "ms " {
		dst = append(append(dst, "\r\n"...), op.Value...)
	}
	return append(dst, "\r\n"...)
}

// read reads a response whose first line is known, and returns its size. p keeps parts of line.
func (p *Reply) read(in *bufio.Reader, line []byte) (size int, err error) {
	words := bytes.Fields(line)
	if len(words) == 0 {
		return 0, errors.New("empty response")
	}
	*p = Reply{code: string(words[0]), flags: words[1:]}
	switch p.code {
	case "HD", "OK", "EN", "NF", "NS", "EX", "SERVER_ERROR", "CLIENT_ERROR":
		return len(line), nil
	case "VA":
		if len(words) > 1 {
			p.value, err = readBlock(in, words[1])
			p.flags = words[2:]
			return len(p.value), err
		}
	}
	return 0, fmt.Errorf("unexpected response %.80q", line)
}

// readBlock reads a value, whose size is given in decimal, and its line end.
func readBlock(in *bufio.Reader, digits []byte) ([]byte, error) {
	size, err := strconv.ParseUint(string(digits), 10, 31)
	if err != nil || size > maxValue {
		return nil, fmt.Errorf("invalid value size %.20q", digits)
	}
	value := make([]byte, size+2)
	if _, err := io.ReadFull(in, value); err != nil {
		return nil, err
	}
	if !bytes.HasSuffix(value, []byte("\r\n")) {
		return nil, errors.New("value without line end")
	}
	return value[:size:size], nil
}

// Result returns the result of a [Pass] at the time now, in Unix milliseconds. A read of a server that has failed is a
// miss, as an error would also replace the values of the other servers.
func (r *Request) Result(now int64) (res attune.Result) {
	op, p := r.Op, &r.Reply
	switch {
	case r.Err != nil && op.Verb == attune.Get:
		return attune.Result{Status: attune.Miss}
	case errors.Is(r.Err, ErrDown) && onlyLooks(op): // a proxy would otherwise refuse the key until the server returns
		return attune.Result{Status: attune.NotFound}
	case errors.Is(r.Err, ErrDown), errors.Is(r.Err, ErrRefused), errors.Is(r.Err, ErrTooOld):
		return attune.Result{Status: attune.Failed, Err: fmt.Errorf("not executed: old server %s: %w", r.Server.Addr, r.Err)}
	case r.Err != nil:
		return attune.Result{Status: attune.Failed, Err: fmt.Errorf("backend: old server %w", r.Err)}
	}
	switch p.code {
	case "SERVER_ERROR", "CLIENT_ERROR":
		return p.failure()
	case "EN", "NF":
		if op.Verb == attune.Get {
			return attune.Result{Status: attune.Miss}
		}
		return attune.Result{Status: attune.NotFound}
	case "NS":
		return attune.Result{Status: attune.NotStored}
	case "EX":
		return attune.Result{Status: attune.Exists}
	}
	p.describe(&res, now)
	switch op.Verb {
	case attune.Get:
		res.Status, res.Item.Value = attune.Hit, p.value
		res.Absent = op.Mode.Has(attune.Vivify) && res.Won && !res.Stale && res.Item.Size == 0
		if op.Mode.Has(attune.IfMatch) && op.Compare == res.Item.CAS {
			res.Item.Value = nil
		}
	case attune.Touch:
		res.Status = attune.Touched
	case attune.Delete:
		res.Status = attune.Deleted
	case attune.Incr, attune.Decr:
		res.Status = attune.Counted
		res.Number, _ = strconv.ParseUint(string(bytes.TrimSpace(p.value)), 10, 64)
	default:
		res.Status = attune.Stored
	}
	switch {
	case op.Mode.Has(attune.Retime):
		res.Item.Expires = attune.Deadline(op.Exptime, now)
	case res.Absent:
		res.Item.Expires = attune.Deadline(op.VivifyTTL, now)
	}
	return res
}

// describe stores the flags of a meta response in res.
func (p *Reply) describe(res *attune.Result, now int64) {
	it := &res.Item
	it.Stored = attune.VersionAt(now)
	for _, f := range p.flags {
		n, _ := strconv.ParseUint(string(f[1:]), 10, 64) // 0 for a ttl of -1
		switch f[0] {
		case 'f':
			it.Flags = uint32(n)
		case 'c':
			it.CAS = n
		case 's':
			it.Size = int(n)
		case 't':
			if string(f) != "t-1" {
				it.Expires = now + int64(n)*1000
			}
		case 'h':
			it.Fetched = n == 1
		case 'l':
			it.Accessed = now/1000 - int64(n)
			// The value was written at its last access or before, and the clock of memcached counts whole seconds. So a
			// proxy that asks for the age never takes a value for older than it is.
			it.Stored = attune.VersionAt(now - max(int64(n)-1, 0)*1000)
		case 'W':
			res.Won = true
		case 'X':
			res.Stale, it.Stale = true, true
		case 'Z':
			res.Taken, it.Leased = true, true
		}
	}
	res.Before = it.Expires
}

// failure returns the result for an error line.
func (p *Reply) failure() attune.Result {
	switch text := bytes.Join(p.flags, []byte(" ")); {
	case bytes.Contains(text, []byte("non-numeric")):
		return attune.Result{Status: attune.NonNumeric}
	case bytes.Contains(text, []byte("too large")):
		return attune.Result{Status: attune.TooLarge}
	case bytes.Contains(text, []byte("out of memory")):
		return attune.Result{Status: attune.OutOfMemory}
	default:
		return attune.Result{Status: attune.Failed, Err: fmt.Errorf("not executed: %w: %.80q", ErrRefused, text)}
	}
}
