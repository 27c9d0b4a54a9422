package namespace

import (
	"bytes"
	"regexp"
	"strings"
)

// userMark begins the name of an application's user.
const userMark = "app/"

// User returns the name with which the application of the namespace p logs in, such as app/shop.
func (p Prefix) User() string { return userMark + p.Name() }

// OfUser returns the namespace that a user's name asks for, which is empty unless it is that of an application. It ignores the
// realm that SASL may add.
func OfUser(user string) Prefix {
	name, isApplication := strings.CutPrefix(user, userMark)
	if !isApplication {
		return ""
	}
	name, _, _ = strings.Cut(name, "@")
	p, _ := Parse(name) // empty if it is not valid
	return p
}

// signedPassword matches the beginning of an application's password, which is the time of its issue. The rest may be mistyped.
var signedPassword = regexp.MustCompile(`^\d{8}T\d{6}\.\d{3}Z-`)

// IsLogin reports whether a user and a password have the form of an application's login, valid or not.
func IsLogin(user, password []byte) bool {
	return bytes.HasPrefix(user, []byte(userMark)) && signedPassword.Match(password)
}
