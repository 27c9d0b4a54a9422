package protocol

import (
	"bytes"
	"slices"
)

// A text client logs in with its first set. Where it need not log in, because the controller admits anonymous clients or a
// proxy has a login of its own, that set may just as well be meant as a set. Only the names of the users can tell.

const (
	// maxFirstSet is the longest value that is examined for a login, in bytes.
	maxFirstSet = 1 << 10

	// ownLoginKey is the key with which package client logs in, and so the proxy and attune's commands.
	ownLoginKey = "attune:auth"
	// formerLoginKey is that key in release 0.9.0, whose proxy passes the login of a text client on like any set.
	formerLoginKey = "attune:login"
)

// PeekLogin examines the command with which buf begins, and does not change the parser. If that is a set whose value could be
// a name and a password, it makes r a Kind FirstSet, and returns the size of the command with its data block. If it needs
// more input to tell, it returns a size above len(buf). For any other input it returns 0.
func (p *Parser) PeekLogin(buf []byte, r *Request) (size int) {
	if p.binary || p.place != atLine || !bytes.HasPrefix(buf, []byte("set ")) {
		return 0
	}
	head := bytes.IndexByte(buf[:min(len(buf), maxOpenLine)], '\n') + 1
	if head == 0 {
		return 0
	}
	key, rest := cutWord(trimCR(buf[len("set") : head-1]))
	_, rest = cutWord(rest) // as in any login, the flags and the exptime need not be numbers
	exptime, rest := cutWord(rest)
	word, rest := cutWord(rest)
	body, valid := length(word)
	if !valid || body > maxFirstSet {
		return 0
	}
	size = head + body + len(crlf)
	if size > len(buf) {
		return size
	}
	user, password, _ := bytes.Cut(buf[head:head+body], []byte(" "))
	if string(buf[head+body:size]) != crlf || !couldBeLogin(user, password) {
		return 0
	}
	r.reset(text)
	r.Kind, r.Skip, r.quiet = FirstSet, int64(size), asksNoReply(rest)
	r.Op.Key.Text, r.User, r.Password = key, user, password
	ttl, _ := storeSeconds(exptime)
	looksLikeData := ttl > 0 || r.quiet || bytes.IndexByte(password, ' ') >= 0
	r.mayBeSet = looksLikeData && ttl >= 0
	return size
}

// couldBeLogin reports whether a line of an auth-file could have this name and password.
func couldBeLogin(user, password []byte) bool {
	const endsLine = "\r\n\x00"
	return len(user) > 0 && len(password) > 0 && !bytes.ContainsAny(user, ":"+endsLine) && !bytes.ContainsAny(password, endsLine)
}

// MayBeSet reports whether a Kind FirstSet that names a user, but lacks that user's password, is a set rather than a failed
// login. That is so if it has a TTL, noreply, or more than two words, unless its item would expire at once.
func (r *Request) MayBeSet() bool { return r.mayBeSet }

// HasLoginKey reports whether a Kind FirstSet has a key that attune's own programs use only to log in.
func (r *Request) HasLoginKey() bool {
	return slices.Contains([]string{ownLoginKey, formerLoginKey}, string(r.Op.Key.Text))
}

// HasFormerLoginKey reports whether a Kind Login or FirstSet may come from a proxy of release 0.9.0.
func (r *Request) HasFormerLoginKey() bool { return string(r.Op.Key.Text) == formerLoginKey }
