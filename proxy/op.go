package proxy

import (
	"bytes"
	"time"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/protocol"
)

// op is what the cache, the debts and mixed rounds need of a command's [attune.Op], so that the command is parsed only once. The zero
// value is for a command without items.
type op struct {
	verb attune.Verb
	mode attune.Mode
	// isList is set for a text get or gat that has named several keys. These stay in its line: there can be millions, so an
	// index of them would take many times the memory that the line is granted.
	isList  bool
	exptime int64
	key     []byte // the only one; in a list the first, until the line is changed
}

func opOf(parsed *attune.Op) op {
	return op{verb: parsed.Verb, mode: parsed.Mode, exptime: parsed.Exptime, key: parsed.Key.Text}
}

// parsedOp returns the op of a request, which is all of wire. The parser has consumed head bytes of that. The key is valid for as long as r is.
func parsedOp(r *protocol.Request, wire []byte, head int) op {
	if r.Kind != protocol.Op {
		return op{}
	}
	o := opOf(&r.Op)
	if r.OfRead() { // the parser has stopped after the first key, and the input may have moved since
		rest := bytes.TrimLeft(wire[head:], " ")
		o.isList = string(rest) != "\r\n" && string(rest) != "\n"
		o.key = wire[head-len(o.key) : head]
	}
	return o
}

// isBlind reports whether o has done away with the old value once it is executed. Other commands depend on the item, and may leave it.
func (o *op) isBlind() bool {
	isSetOrDelete := o.verb == attune.Set || o.verb == attune.Delete
	return isSetOrDelete && o.discards() && !o.mode.Has(attune.Invalidate)
}

// discards reports whether o is to do away with the value of its key, whatever that is.
func (o *op) discards() bool {
	overwrites := o.verb == attune.Set || o.verb == attune.Replace
	return (overwrites || o.deletes()) && !o.mode.Has(attune.IfCAS)
}

// deletes reports whether o is to leave its key without a value. Any command does that which sets an expiry in the past.
func (o *op) deletes() bool {
	switch o.verb {
	case attune.Delete:
		return true
	case attune.Set, attune.Replace, attune.Touch:
		return hasPassed(o.exptime)
	case attune.Get:
		return o.mode.Has(attune.Retime) && hasPassed(o.exptime)
	}
	return false
}

func hasPassed(exptime int64) bool {
	now := time.Now().UnixMilli()
	return exptime != 0 && attune.Deadline(exptime, now) <= now
}

// needsValue reports whether o could return the value of its key, or build a new one from it.
func (o *op) needsValue() bool {
	return o.verb == attune.Get || (o.verb != attune.Flush && !o.discards())
}
