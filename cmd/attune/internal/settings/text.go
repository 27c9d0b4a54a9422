package settings

import (
	"errors"
	"fmt"
	"net"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"unicode"
	"unicode/utf8"

	"github.com/attunekv/attune/controller/config"
	"github.com/attunekv/attune/internal/transport/address"
)

// This file turns the text of a setting, as people write it, into its value.

// quotePairs are the opening and closing quotation marks around a value.
var quotePairs = [][2]string{{`"`, `"`}, {"'", "'"}, {"`", "`"}, {"“", "”"}, {"‘", "’"}}

// listSettings are the settings whose values are lists. In an environment variable, a list may span several lines.
var listSettings = []string{"listen", "join", "keyspaces", "keyspace-backends", "backend", "warm-from", "client-hashing", "controllers"}

var (
	// commentMark matches the beginning of a comment. It is applied to text that follows a blank.
	commentMark = regexp.MustCompile(`^(#|;|//(\s|$))`)
	// numberSign matches a word such as #1, which is part of a value such as rack #1.
	numberSign = regexp.MustCompile(`^#[0-9]+(\s|$)`)
	// nextElement matches a semicolon in front of an address, a URL or a prefix.
	nextElement = regexp.MustCompile(`^;\s*(\S*[:=]|\S+\s+\S+=)`)
	// variable matches $NAME, ${NAME} and $(NAME).
	variable = regexp.MustCompile(`\$[A-Za-z_{(]`)
)

// withoutComment removes the comment that follows a value in a file. Environment variables are treated alike,
// because the environment files of Docker and systemd leave such comments in the value.
func (st *setting) withoutComment(text string) (string, error) {
	value, comment := cutComment(text)
	hasValue := strings.TrimSpace(value) != ""
	if hasValue && slices.Contains(listSettings, st.key) && nextElement.MatchString(comment) {
		return "", errors.New("a semicolon begins a comment: write commas between several, or # before a comment")
	}
	return value, nil
}

// cutComment splits text at the first comment outside of quotes.
func cutComment(text string) (value, comment string) {
	wordBegins := true
	for i := 0; i < len(text); {
		rest := text[i:]
		// A variable has no blank in front of its value, which may begin with #.
		beginsValue := i == 0 && !strings.HasPrefix(rest, "# ")
		if wordBegins && !beginsValue && commentMark.MatchString(rest) && !numberSign.MatchString(rest) {
			return text[:i], rest
		}
		if n := quotedLength(rest); wordBegins && n > 0 {
			i += n
			continue
		}
		r, size := utf8.DecodeRuneInString(rest)
		wordBegins = unicode.IsSpace(r)
		i += size
	}
	return text, ""
}

// quotedLength returns the length of the quoted text at the beginning of s, with its quotes, or 0.
func quotedLength(s string) int {
	for _, q := range quotePairs {
		rest, opened := strings.CutPrefix(s, q[0])
		if end := strings.Index(rest, q[1]); opened && end >= 0 {
			return len(q[0]) + end + len(q[1])
		}
	}
	return 0
}

// checkCharacters rejects control characters, which would reach terminals and the lines of stats
// settings. The error does not repeat the value, which may have a password.
func (st *setting) checkCharacters(value string) error {
	isList := slices.Contains(listSettings, st.key)
	for _, r := range value {
		separates := isList && unicode.IsSpace(r)
		if unicode.IsControl(r) && !separates {
			return fmt.Errorf("the value has the control character %q: remove it", r)
		}
	}
	return nil
}

// boolean parses the value of a setting that is on or off.
func boolean(v string) (bool, error) {
	switch strings.ToLower(v) {
	case "yes", "y", "on":
		return true, nil
	case "no", "n", "off":
		return false, nil
	}
	b, err := strconv.ParseBool(v)
	if err != nil {
		return false, fmt.Errorf("want true or false, have %q", v)
	}
	return b, nil
}

// boolFlag is a flag that takes the same words as a file does.
type boolFlag bool

func (b *boolFlag) String() string   { return strconv.FormatBool(bool(*b)) }
func (b *boolFlag) Type() string     { return "bool" }
func (b *boolFlag) IsBoolFlag() bool { return true }

func (b *boolFlag) Set(text string) error {
	on, err := boolean(text)
	*b = boolFlag(on)
	return err
}

// List splits a list of addresses or hosts at commas and blanks, unquotes its elements, and drops the empty ones.
func List(v string) []string {
	var out []string
	for rest := range strings.SplitSeq(v, ",") {
		for rest != "" {
			var element string
			element, rest = cutAddress(unquote(rest))
			if element != "" {
				out = append(out, element)
			}
		}
	}
	return out
}

// cutAddress splits text after its first address, which it unquotes.
func cutAddress(text string) (address, rest string) {
	quoted := quotedLength(text)
	blank := strings.IndexFunc(text[quoted:], unicode.IsSpace)
	_, comment := cutComment(text)
	plain, _ := config.SplitTLS(text)
	switch {
	case blank < 0 || comment != "": // a flag keeps its comment, for the error that follows
		return text, ""
	case strings.HasPrefix(plain, "unix:"):
		return cutSocket(text)
	case hasBlanksOnlyInOptions(text):
		return text, ""
	}
	return unquote(text[:quoted+blank]), text[quoted+blank:]
}

// hasBlanksOnlyInOptions reports whether text is one address with valid options.
func hasBlanksOnlyInOptions(text string) bool {
	plain, _ := config.SplitTLS(text)
	_, err := config.PortOf(text)
	return err == nil && !strings.ContainsFunc(plain, unicode.IsSpace)
}

// laterWord matches a word with the blanks before it.
var laterWord = regexp.MustCompile(`[\s\pZ]+([^\s\pZ]+)`)

// cutSocket splits text, which begins with a unix socket, before the next address. Other blanks are part of the path.
func cutSocket(text string) (socket, rest string) {
	for _, at := range laterWord.FindAllStringSubmatchIndex(text, -1) {
		if beginsAddress(text[at[2]:at[3]]) {
			return text[:at[0]], text[at[0]:]
		}
	}
	return text, ""
}

// beginsAddress reports whether a word is meant as an address, and not as the rest of a path with blanks. The address
// need not be valid: validation then names it.
func beginsAddress(word string) bool {
	word = strings.Trim(word, "\"'`“”‘’")
	word, _, _ = strings.Cut(word, "?")
	plain, secure := config.SplitTLS(word)
	isSocket := strings.HasPrefix(plain, "unix:") || strings.HasPrefix(plain, "/")
	if secure || isSocket || address.Host(plain).IsIP() || strings.Contains(plain, "://") {
		return true
	}
	host, port, err := net.SplitHostPort(plain)
	return err == nil && !strings.Contains(host, "/") && isNumber(port)
}

func isNumber(word string) bool { return word != "" && strings.Trim(word, "0123456789") == "" }

// isPort reports whether a word is a number from 0 to 65535.
func isPort(word string) bool {
	_, err := strconv.ParseUint(word, 10, 16)
	return err == nil
}

// CheckSeeds returns an error if the text of the setting join has a blank between a host and its port. [List] would
// make the port a further host.
func CheckSeeds(text string) error {
	for part := range strings.SplitSeq(text, ",") {
		words := List(part)
		for i := 1; i < len(words); i++ {
			if isPort(words[i]) {
				return fmt.Errorf("%s is a port, but a blank separates addresses: write each as host:port", words[i])
			}
		}
	}
	return nil
}

// checkOneAddress returns an error if addr is a unix socket whose path includes a further address.
func checkOneAddress(addr string) error {
	if _, rest := cutSocket(addr); strings.HasPrefix(addr, "unix:") && rest != "" {
		return fmt.Errorf("want one address, have %q after the socket", strings.TrimSpace(rest))
	}
	return nil
}

// checkServerList returns an error if the path of a socket in a URL of cache servers includes a further server.
func checkServerList(url string) error {
	scheme, servers, _ := strings.Cut(url, "://")
	if scheme == "pebble" { // a directory
		return nil
	}
	servers, _, _ = strings.Cut(servers, "?")
	for server := range strings.SplitSeq(servers, ",") {
		socket, rest := cutSocket(strings.TrimSpace(server))
		if strings.Contains(socket, "/") && rest != "" {
			return errors.New("a blank does not end the path of a socket: within a URL, write commas between the servers")
		}
	}
	return nil
}

// unquote removes blanks and one pair of quotes around a value.
func unquote(v string) string {
	v = strings.TrimSpace(v)
	for _, q := range quotePairs {
		inner, opened := strings.CutPrefix(v, q[0])
		inner, closed := strings.CutSuffix(inner, q[1])
		if opened && closed && !strings.Contains(inner, q[0]) {
			return strings.TrimSpace(inner)
		}
	}
	return v
}

// words are the valid values of settings with a fixed set of values. Their case is ignored.
var words = map[string][]string{
	"admin": {"off"}, "sync": {"os", "always"}, "write-acks": {"all"}, "backend": {"embedded"},
	"admin-tls": {"off", "accept", "require", "mutual"}, "peer-tls": {"off", "accept", "require"},
	"consistency": {"linearizable", "linearizability", "sequential", "causal", "eventual"},
	"log-level":   {"debug", "info", "warn", "error"}, "after-leave": {"exit", "wait"}, "log-format": {"auto", "console", "json"}, "log-sample": {"off"},
	"when-behind": {"ask", "refuse"}, "fallback": {"refuse", "stale", "local"},
	"tls-auth-clients": {"no", "optional", "yes"}, // in the order of config.TLSClients
}

// Words returns the fixed words that a setting takes, such as os and always for sync.
func Words(key string) []string { return words[key] }

// clean returns the canonical form of a setting's text.
func (st *setting) clean(v string) string {
	v = unquote(v)
	on, err := boolean(v)
	switch isBoolean := err == nil; {
	case isBoolean && st.value == "false":
		return strconv.FormatBool(on)
	case isBoolean && st.key == "tls-auth-clients" && strings.Trim(v, "01") != "": // memcached's 1 means optional
		return map[bool]string{true: "yes", false: "no"}[on]
	case isBoolean && !on && slices.Contains(words[st.key], "off"):
		return "off"
	}
	if scheme, rest, ok := strings.Cut(v, "://"); ok {
		v = strings.ToLower(scheme) + "://" + rest
	}
	for _, word := range words[st.key] {
		if strings.EqualFold(v, word) {
			return word
		}
	}
	return v
}

// withoutPassword makes unvalidated text safe to quote in a message. If a URL in the text may contain a
// password, everything after the first scheme is cut off. So is the rest of a line for the setting password.
func withoutPassword(text string) string {
	if strings.HasPrefix(strings.ToLower(text), passwordKey) {
		return passwordKey + " ..."
	}
	before, rest, isURL := strings.Cut(text, "://")
	if isURL && (strings.Contains(rest, "@") || strings.Contains(strings.ToLower(rest), "password=")) {
		return before + "://..."
	}
	return text
}

// urlLogin matches the user and the password of a URL, also of one without a scheme.
var urlLogin = regexp.MustCompile(`[^\s"/:]*:[^\s"/]+@`)

// hideLogins removes the passwords from a message that repeats an invalid value.
func hideLogins(message string) string { return urlLogin.ReplaceAllString(message, "...@") }
