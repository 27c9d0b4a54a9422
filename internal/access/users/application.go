package users

import (
	"crypto/hmac"
	"crypto/rand"
	"crypto/sha256"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/attunekv/attune/internal/access/namespace"
)

// An application has no line in the file. Its user is app/NAME, and its password is the time of its issue, signed with a key of
// the file. So every controller accepts a new application at once, and none has to store it. See docs/design/access.md.

const (
	keyWord, revokeWord = "applications", "revoke"

	issueLayout    = "20060102T150405.000Z" // its texts sort as their times do
	signatureBytes = 16
	minKeyChars    = 32
	maxSignedNames = 10_000
)

// ErrNoKey is returned by [Users.Issue]. The operator must add the line to the files of all controllers.
var ErrNoKey = errors.New("auth-file has no line `applications KEY`: add it as docs/topics/security.md describes")

// applications has the lines of a file that concern applications.
type applications struct {
	keys    []string                    // the first one signs, and all verify
	revoked map[namespace.Prefix]string // the earliest time of issue that is valid
}

// grant is what the password of an application is made from.
type grant struct {
	to          namespace.Prefix
	key, issued string
}

func (g grant) password() string {
	h := hmac.New(sha256.New, []byte(g.key))
	fmt.Fprint(h, g.to.Name(), " ", g.issued)
	return fmt.Sprintf("%s-%x", g.issued, h.Sum(nil)[:signatureBytes])
}

// concernsApplications reports whether the words of a line are for [applications.add], and are not those of a user.
func concernsApplications(words []string) bool {
	if len(words) == 0 || (len(words) > 1 && words[1][0] == ':') {
		return false
	}
	return words[0] == keyWord || words[0] == revokeWord
}

// add adds a line for which concernsApplications is true.
func (a *applications) add(line string) error {
	if strings.Contains(line, ":") { // memcached and earlier releases would read it as a user with all rights
		return errors.New("a line for applications must have no colon, not even in a comment")
	}
	all := words(line)
	if all[0] == revokeWord {
		return a.revoke(all[1:])
	}
	if len(all) != 2 || len(all[1]) < minKeyChars {
		return fmt.Errorf("want %s and a random key of at least %d characters", keyWord, minKeyChars)
	}
	a.keys = append(a.keys, all[1])
	return nil
}

// revoke adds a revocation, whose arguments are a name and a time.
func (a *applications) revoke(args []string) error {
	errInvalid := errors.New("want a line that attune app revoke has printed")
	if len(args) != 2 {
		return errInvalid
	}
	of, err := namespace.Parse(args[0])
	if err != nil {
		return errInvalid
	}
	before, err := time.Parse(issueLayout, args[1])
	if err != nil {
		return errInvalid
	}
	if a.revoked == nil {
		a.revoked = make(map[namespace.Prefix]string)
	}
	a.revoked[of] = max(a.revoked[of], before.Format(issueLayout))
	return nil
}

func revokeLine(of namespace.Prefix, before string) string {
	return revokeWord + " " + of.Name() + " " + before
}

func (a *applications) honours(g grant) bool {
	return slices.Contains(a.keys, g.key) && g.issued >= a.revoked[g.to]
}

// digestLines returns what must be the same on all controllers.
func (a *applications) digestLines() (lines []string) {
	for _, key := range a.keys {
		lines = append(lines, keyWord+" "+grant{key: key}.password())
	}
	for of, before := range a.revoked {
		lines = append(lines, revokeLine(of, before))
	}
	return lines
}

// KeyLine returns a line for the file, with a new key for applications.
func KeyLine() string { return keyWord + " " + rand.Text() + rand.Text() }

// HasApplications reports whether the file has a key for applications.
func (u *Users) HasApplications() bool { return len(u.now.Load().applications.keys) > 0 }

// Application returns the user of an application, or nil unless name and password are a valid login of one. It takes
// microseconds. A signature cannot be guessed, so it needs no throttle.
func (u *Users) Application(name, password []byte) *User {
	l, in := u.now.Load(), namespace.OfUser(string(name))
	if in == "" || len(l.named(name)) > 0 {
		return nil
	}
	issued, _, _ := strings.Cut(string(password), "-")
	for _, key := range l.applications.keys {
		g := grant{in, key, issued}
		if !hmac.Equal(password, []byte(g.password())) {
			continue
		}
		u.signed.add(in)
		if l.applications.honours(g) {
			own := []string{string(in)}
			return &User{Name: in.User(), Namespace: in, Prefixes: own, FlushScope: own, grant: g}
		}
	}
	return nil
}

// signedNames are the applications for which a client has shown a genuine signature, valid or revoked. Only these are known to exist.
type signedNames struct {
	mu    sync.Mutex
	names map[namespace.Prefix]bool
}

func (s *signedNames) add(name namespace.Prefix) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.names == nil {
		s.names = make(map[namespace.Prefix]bool)
	}
	if len(s.names) < maxSignedNames {
		s.names[name] = true
	}
}

func (s *signedNames) has(name namespace.Prefix) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.names[name]
}

// unverified stands for the applications that are not known to exist.
const unverified = "app/*"

// Existing is like [Users.Known], but returns app/* for the name of an application unless [Users.Application] has seen a genuine signature
// for it. So its result is no name that a client has made up.
func (u *Users) Existing(name []byte) string {
	listed, in := u.Listed(name), namespace.OfUser(string(name))
	switch {
	case listed != "" || in == "":
		return listed
	case u.signed.has(in):
		return in.User()
	}
	return unverified
}

// IssuedAt returns when the password of an application was issued, or the zero time for any other user.
func (u *User) IssuedAt() time.Time {
	at, _ := time.Parse(issueLayout, u.grant.issued) // zero if that is empty
	return at
}

// Issued is a new login of an application, with lines for the file.
type Issued struct {
	User     string `json:"user"`
	Password string `json:"password"`
	// RevokeOlder voids the earlier passwords of the application. RevokeAll voids this one, too.
	RevokeOlder string `json:"revoke_older"`
	RevokeAll   string `json:"revoke_all"`
}

// Issue returns a new login for the application with a name. It changes nothing. It fails with [ErrNoKey], or if the name is not
// valid or belongs to a user of the file.
func (u *Users) Issue(name string, now time.Time) (Issued, error) {
	l := u.now.Load()
	in, err := namespace.Parse(name)
	switch {
	case err != nil:
		return Issued{}, err
	case len(l.applications.keys) == 0:
		return Issued{}, ErrNoKey
	case len(l.named([]byte(in.User()))) > 0:
		return Issued{}, fmt.Errorf("auth-file has a user %s: rename that user, or choose another name", in.User())
	}
	now = now.UTC()
	if revoked, err := time.Parse(issueLayout, l.applications.revoked[in]); err == nil && revoked.After(now) { // by a faster clock
		now = revoked
	}
	g := grant{in, l.applications.keys[0], now.Format(issueLayout)}
	next := now.Add(time.Millisecond).Format(issueLayout)
	return Issued{in.User(), g.password(), revokeLine(in, g.issued), revokeLine(in, next)}, nil
}
