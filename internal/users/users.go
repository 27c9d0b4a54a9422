// Package users checks the logins of memcache clients against a file with a line for each user:
//
//	name:password
//	name:$2a$10$ri9z...cO [read-only] [prefix=TEXT]...
//
// The first form is that of memcached. The second has a bcrypt hash, as made by [Line] and
// htpasswd -B, and optional restrictions. A name may have several lines while its password is
// being replaced. The line
//
//	anonymous
//
// admits clients without a login while logins are introduced, and the line
//
//	http
//
// admits the users to the HTTP gateway. The file is reloaded when it changes.
package users

import (
	"bytes"
	"crypto/hmac"
	"crypto/rand"
	"crypto/sha256"
	"errors"
	"fmt"
	"regexp"
	"strings"
	"sync/atomic"

	"golang.org/x/crypto/bcrypt"

	"github.com/attunekv/attune/internal/reread"
	"github.com/attunekv/attune/internal/typed"
)

// maxCost is the largest accepted cost of a hash. Each increment doubles the time of a login,
// which is a second or two at this cost.
const maxCost = 15

// Users are the users in a file. The methods may be called concurrently.
type Users struct {
	files *reread.Files
	now   atomic.Pointer[list]
	key   [sha256.Size]byte // random: sums are useless outside of this process
}

// list is the content at one time.
type list struct {
	byName map[string][]*User
	// inRealm has the users with a realm, as name@realm, by their name alone.
	inRealm map[string][]*User
	hashed  *User // any user whose password is hashed, or nil

	anonymous bool // clients need not log in
	http      bool // users may log in over HTTP
}

// named returns the users that a client may mean by name. With memcached's SASL all names have a
// realm, by default that of the server, which differs between controllers. So a realm that the
// client or the file leaves out is not compared.
func (l *list) named(name []byte) []*User {
	all := l.byName[string(name)]
	if len(all) > 0 {
		return all
	}
	if i := bytes.LastIndexByte(name, '@'); i >= 0 {
		return l.byName[string(name[:i])]
	}
	return l.inRealm[string(name)]
}

// User is a line of the file. Its exported fields are never modified.
type User struct {
	Name     string
	ReadOnly bool     // must not change anything
	Prefixes []string // key prefixes that it may use; empty: all keys

	hash []byte // empty: the password is in plain text
	// sum is the keyed hash of the correct password. For a bcrypt hash it is set at the first
	// login, so that later ones are fast.
	sum atomic.Pointer[[sha256.Size]byte]
}

// Operator is a client that was admitted by other means than the file. It has no restrictions.
var Operator = new(User)

// Limited reports whether u has any restriction.
func (u *User) Limited() bool { return u.ReadOnly || len(u.Prefixes) > 0 }

// MayUse reports whether u may use key.
func (u *User) MayUse(key []byte) bool {
	for _, p := range u.Prefixes {
		if len(key) >= len(p) && string(key[:len(p)]) == p {
			return true
		}
	}
	return len(u.Prefixes) == 0
}

// Open reads a file, and reloads it when it changes, until Close. report is called after each
// later change: with nil if it is in use, else with the reason why the previous users stay.
func Open(file string, report func(error)) (*Users, error) {
	u := new(Users)
	if _, err := rand.Read(u.key[:]); err != nil {
		return nil, err
	}
	var err error
	u.files, err = reread.Open(func(raw [][]byte) error {
		if err := u.load(typed.Text(raw[0])); err != nil {
			return fmt.Errorf("%s: %w", file, err)
		}
		return nil
	}, report, file)
	if err != nil {
		return nil, err
	}
	return u, nil
}

// Close stops the checks for changes.
func (u *Users) Close() { u.files.Close() }

// Err returns why the newest content of the file is not in use, or nil.
func (u *Users) Err() error { return u.files.Err() }

// Anonymous reports whether clients need not log in.
func (u *Users) Anonymous() bool { return u.now.Load().anonymous }

// HTTP reports whether users may log in over HTTP.
func (u *Users) HTTP() bool { return u.now.Load().http }

// Known returns how the file spells the name of a user, "" if there is none of that name.
func (u *Users) Known(name []byte) string {
	if all := u.now.Load().named(name); len(all) > 0 {
		return all[0].Name
	}
	return ""
}

// Now returns the current entry of a user that logged in earlier; nil if the name no longer
// exists.
func (u *Users) Now(earlier *User) *User {
	if earlier == Operator {
		return Operator
	}
	all := u.now.Load().byName[earlier.Name]
	for _, user := range all {
		if user == earlier || string(user.hash) == string(earlier.hash) && same(user.sum.Load(), earlier.sum.Load()) {
			return user
		}
	}
	if len(all) > 0 { // with a new password
		return all[0]
	}
	return nil
}

// Quick checks a password without bcrypt, in microseconds. If the result is not certain, sure
// is false: call Slow.
func (u *Users) Quick(name, password []byte) (user *User, sure bool) {
	l, sum := u.now.Load(), u.sum(password)
	all := l.named(name)
	sure = len(all) > 0 || l.hashed == nil
	for _, one := range all {
		if same(one.sum.Load(), sum) {
			user = one
		}
		sure = sure && len(one.hash) == 0
	}
	return user, sure || user != nil
}

// Slow checks a password with bcrypt, and returns nil if it is wrong. An unknown name takes as
// long.
func (u *Users) Slow(name, password []byte) *User {
	user, sure := u.Quick(name, password)
	if sure {
		return user
	}
	l := u.now.Load()
	all := l.named(name)
	if len(all) == 0 && l.hashed != nil {
		_ = bcrypt.CompareHashAndPassword(l.hashed.hash, password)
		return nil
	}
	for _, one := range all {
		if len(one.hash) > 0 && bcrypt.CompareHashAndPassword(one.hash, password) == nil {
			one.sum.Store(u.sum(password))
			return one
		}
	}
	return nil
}

// sum returns the keyed hash of a password, for comparison in constant time.
func (u *Users) sum(password []byte) *[sha256.Size]byte {
	h := hmac.New(sha256.New, u.key[:])
	h.Write(password)
	return (*[sha256.Size]byte)(h.Sum(nil))
}

// same compares two sums. nil, an unknown sum, differs from every other.
func same(a, b *[sha256.Size]byte) bool {
	return a != nil && b != nil && hmac.Equal(a[:], b[:])
}

// hashes matches lines whose password is a bcrypt hash; foreign matches unsupported hashes,
// which would otherwise count as the password itself.
var (
	hashes  = regexp.MustCompile(`^(\$2[abxy]?\$[0-9]{2}\$[./A-Za-z0-9]{53})( .*)?$`)
	foreign = regexp.MustCompile(`^(\$(1|2[abxy]?|5|6|7|y|gy|apr1|argon2[a-z]*|scrypt|pbkdf2[a-z0-9-]*)\$|\{SHA\})`)
)

// load parses the lines of text. Errors have the line number, but not its content.
func (u *Users) load(text string) error {
	before := u.now.Load()
	l := &list{byName: make(map[string][]*User), inRealm: make(map[string][]*User)}
	for i, line := range strings.Split(text, "\n") {
		if line == "" || line[0] == '#' {
			continue
		}
		if line == "anonymous" {
			l.anonymous = true
			continue
		}
		if line == "http" {
			l.http = true
			continue
		}
		user, err := u.parse(line)
		if err != nil {
			return fmt.Errorf("line %d: %w", i+1, err)
		}
		if len(user.hash) > 0 {
			l.hashed = user
			if before != nil {
				for _, was := range before.byName[user.Name] {
					if string(was.hash) == string(user.hash) {
						user.sum.Store(was.sum.Load())
					}
				}
			}
		}
		l.byName[user.Name] = append(l.byName[user.Name], user)
		if i := strings.LastIndexByte(user.Name, '@'); i >= 0 {
			l.inRealm[user.Name[:i]] = append(l.inRealm[user.Name[:i]], user)
		}
	}
	if len(l.byName) == 0 {
		return errors.New("it has no users")
	}
	u.now.Store(l)
	return nil
}

func (u *Users) parse(line string) (*User, error) {
	name, secret, found := strings.Cut(line, ":")
	if !found || name == "" {
		return nil, errors.New("want name:password")
	}
	user := &User{Name: name}
	m := hashes.FindStringSubmatch(secret)
	if m == nil {
		if foreign.MatchString(secret) {
			return nil, errors.New("the hash of the password is damaged or not supported: create the line with attune passwd")
		}
		user.sum.Store(u.sum([]byte(secret)))
		return user, nil
	}
	user.hash = []byte(m[1])
	if cost, err := bcrypt.Cost(user.hash); err != nil {
		return nil, errors.New("the hash of the password is damaged")
	} else if cost > maxCost {
		return nil, fmt.Errorf("the cost of the hash is %d, and each login would take seconds: want up to %d", cost, maxCost)
	}
	for _, option := range strings.Fields(m[2]) {
		prefix, is := strings.CutPrefix(option, "prefix=")
		switch {
		case is && prefix != "":
			user.Prefixes = append(user.Prefixes, prefix)
		case option == "read-only":
			user.ReadOnly = true
		default:
			return nil, errors.New("want read-only or prefix=TEXT after the hash")
		}
	}
	return user, nil
}

// Line returns a line for the file, with a hashed password.
func Line(name, password string, readOnly bool, prefixes []string) (string, error) {
	switch {
	case name == "" || name[0] == '#' || strings.ContainsAny(name, ": \t\r\n\x00"):
		return "", errors.New("want a name without colons and blanks that does not begin with #")
	case password == "" || strings.ContainsAny(password, "\r\n\x00"):
		return "", errors.New("want a password of one line")
	case len(password) > 72:
		return "", errors.New("the password is longer than 72 bytes, of which bcrypt would ignore the rest")
	}
	hash, err := bcrypt.GenerateFromPassword([]byte(password), bcrypt.DefaultCost)
	if err != nil {
		return "", err
	}
	line := name + ":" + string(hash)
	if readOnly {
		line += " read-only"
	}
	for _, p := range prefixes {
		if p == "" || strings.ContainsAny(p, " \t\r\n") {
			return "", errors.New("want prefixes without blanks")
		}
		line += " prefix=" + p
	}
	return line, nil
}
