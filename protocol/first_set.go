package protocol

import (
	"bytes"
	"slices"
)

// A text client logs in with its first set. Where it need not log in, because the controller admits anonymous clients or a
// proxy has a login of its own, that set may just as well be meant as a set. Only the users can tell: a set with a user's name
// and password is a login. Any other is stored, unless it has a user's name and a key with which clients log in.

const (
	// maxFirstSet is the longest value that is examined for a login, in bytes. It fits into the line of a [Request.UserQuestion].
	maxFirstSet = 1 << 10

	// ownLoginKey is the key with which package client logs in, and so the proxy and attune's commands.
	ownLoginKey = "attune:auth"
	// formerLoginKey is that key in release 0.9.0, whose proxy passes the login of a text client on like any set.
	formerLoginKey = "attune:login"
)

// loginKeys are the keys with which clients are known to log in. Folsom uses ASCII_AUTH, and most others use auth.
var loginKeys = []string{ownLoginKey, formerLoginKey, "auth", "ASCII_AUTH"}

// PeekLogin examines the command with which buf begins, and does not change the parser. If that is a set whose value could be
// a name and a password, and which has a login key or no TTL, it makes r a Kind FirstSet, and returns the size of the command
// with its data block. If it needs more input to tell, it returns a size above len(buf). For any other input it returns 0.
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
	ttl, _ := storeSeconds(exptime)
	isData := ttl > 0 && !slices.Contains(loginKeys, string(key))
	if !valid || body > maxFirstSet || isData {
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
	return size
}

// couldBeLogin reports whether a line of an auth-file could have this name and password.
func couldBeLogin(user, password []byte) bool {
	const endsLine = "\r\n\x00"
	return len(user) > 0 && len(password) > 0 && !bytes.ContainsAny(user, ":"+endsLine) && !bytes.ContainsAny(password, endsLine)
}

// HasLoginKey reports whether a Kind FirstSet has a key with which clients are known to log in. If it also names a user, it is a
// login even with a wrong password.
func (r *Request) HasLoginKey() bool { return slices.Contains(loginKeys, string(r.Op.Key.Text)) }

// HasOwnLoginKey reports whether a Kind FirstSet has a key that attune's own programs use only to log in.
func (r *Request) HasOwnLoginKey() bool {
	return string(r.Op.Key.Text) == ownLoginKey || r.HasFormerLoginKey()
}

// HasFormerLoginKey reports whether a Kind Login or FirstSet may come from a proxy of release 0.9.0.
func (r *Request) HasFormerLoginKey() bool { return string(r.Op.Key.Text) == formerLoginKey }
