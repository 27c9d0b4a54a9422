package protocol

import (
	"bytes"

	"github.com/attunekv/attune"
)

// flushPrefix parses <prefix> [noreply].
func (p *Parser) flushPrefix(args []byte, r *Request) {
	prefix, rest := cutWord(args)
	r.quiet = asksNoReply(rest)
	words := len(splitWords(rest))
	p.setPrefix(r, prefix, words == 0 || (words == 1 && r.quiet))
}

// deletePrefix turns a client's delete of a key that begins with [attune.FlushKey] into a flush. A condition or an
// invalidation has no meaning for a flush, and is rejected.
func (p *Parser) deletePrefix(r *Request) {
	prefix, found := bytes.CutPrefix(r.Op.Key.Text, []byte(attune.FlushKey))
	if found && r.Kind == Op {
		r.asDelete = true
		p.setPrefix(r, prefix, r.Op.Mode == 0)
	}
}

// setPrefix makes r the flush of a prefix, or rejects it. The empty prefix would be flush_all, and
// is most likely a variable that the client has not set.
func (p *Parser) setPrefix(r *Request, prefix []byte, valid bool) {
	reply, status := badFormat, uint16(binInvalid)
	switch {
	case p.NoFlush:
		reply, status = noFlushPrefix, binAuthError
	case valid && len(prefix) > 0 && len(prefix) <= attune.MaxPrefix:
		r.Op = attune.Op{Verb: attune.Flush, Key: attune.Key{Text: prefix}}
		return
	}
	if r.dialect == binary {
		r.rejectBinary(status, 0)
	} else {
		r.setReply(reply)
	}
}
