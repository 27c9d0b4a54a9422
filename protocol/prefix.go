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

// DeletePrefix turns r, a delete, into a flush if its key begins with [attune.FlushKey]. A condition or an invalidation
// has no meaning for a flush, and is rejected. Next calls it, so only a caller that replaces the key has to.
func (p *Parser) DeletePrefix(r *Request) {
	prefix, found := bytes.CutPrefix(r.Op.Key.Text, []byte(attune.FlushKey))
	if found && r.Kind == Op {
		r.asDelete = true
		p.setPrefix(r, prefix, r.Op.Mode == 0)
	}
}

// FlushesByDelete reports whether r is a flush that the client has sent as a delete.
func (r *Request) FlushesByDelete() bool { return r.asDelete && r.Kind == Op }

// RejectFlushByDelete rejects such a flush, with an error that names the missing option.
func (r *Request) RejectFlushByDelete() {
	if r.dialect == binary {
		r.rejectBinary(binAuthError, 0)
		r.reply = noFlushByDelete
		return
	}
	r.setReply("CLIENT_ERROR " + noFlushByDelete)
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
