package serverurl

import (
	"errors"
	"fmt"
	"regexp"
	"strings"
)

// A URL with a password is refused, and the message must not repeat the password. Such a URL is often malformed, as
// a password may have any character, so this file finds passwords with patterns and not with a URL parser.

var errPassword = errors.New("a password there could be read by others: write it to a file, and add password_file=FILE")

var (
	// urlScheme matches the scheme, and the blanks before it.
	urlScheme = regexp.MustCompile(`^\s*[A-Za-z][A-Za-z0-9+.-]*://`)
	// passwordOption matches the name of an option that other programs take a password in.
	passwordOption = regexp.MustCompile(`(?i)[?&,;][a-z_.-]*(password|passwd|pass|pwd|auth|secret|token)=`)
	// plainServers matches a user without a password, a list of servers and a database. Only after
	// these can an @ be part of an option.
	plainServers = regexp.MustCompile(`^([^:@]*@)?(([\w.-]+|\[[^\]]*\])(:\d+)?,?)+(/\d*)?$`)
	// freeOption matches an option in whose value an @ is ordinary.
	freeOption = regexp.MustCompile(`[?&](password_file|sentinel_password_file|sentinel_user|ca|cert|key|master|prefix)=[^&]*`)
)

// WithoutPassword returns a URL for messages: dots replace its login, and all that follows an option
// such as password=. A URL that has neither is returned as it is.
func WithoutPassword(spec string) string {
	scheme, login, rest := cutLogin(spec)
	if passwordOption.MatchString(login) {
		return scheme + "..." // the @ may belong to the password of that option
	}
	if login != "" {
		scheme += "...@"
	}
	if option := passwordOption.FindStringIndex(rest); option != nil {
		rest = rest[:option[1]] + "..."
	}
	return scheme + rest
}

// cutLogin splits a URL around its login. login ends with its @, and is empty if there is none.
func cutLogin(spec string) (scheme, login, rest string) {
	scheme = urlScheme.FindString(spec)
	rest = spec[len(scheme):]
	if strings.HasPrefix(rest, "/") { // a path, which may have an @
		return scheme, "", rest
	}
	masked := rest
	if servers, _, _ := strings.Cut(rest, "?"); plainServers.MatchString(servers) {
		masked = freeOption.ReplaceAllStringFunc(rest, func(option string) string {
			return strings.ReplaceAll(option, "@", "_")
		})
		if option := passwordOption.FindStringIndex(masked); option != nil {
			masked = masked[:option[1]]
		}
	}
	end := strings.LastIndexByte(masked, '@') + 1
	return scheme, rest[:end], rest[end:]
}

// Refusal returns the error for a URL that was refused with err. If the URL seems to contain a password, the error
// reports that instead of err, because err may quote parts of the password as a server or an option.
func Refusal(spec string, err error) error {
	_, login, rest := cutLogin(spec)
	if strings.ContainsAny(login, ":/?#%") || passwordOption.MatchString(rest) {
		return fmt.Errorf("backend %s: %w", WithoutPassword(spec), errPassword)
	}
	return err
}
