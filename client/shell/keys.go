package shell

import (
	"cmp"
	"fmt"
	"net/url"
	"strings"
)

// keys prints the keys with a prefix. Those that a terminal could take for commands are quoted.
func (sh *shell) keys(in input) error {
	var prefix string
	if len(in.args) == 1 {
		prefix = strings.TrimSuffix(in.args[0].text, "*") // users of Redis write user:*
	}
	var refused error
	err := sh.lines("lru_crawler metadump hash", nil, func(line string) bool {
		first, _, _ := strings.Cut(line, " ")
		escaped, isItem := strings.CutPrefix(first, "key=")
		key, err := url.PathUnescape(escaped)
		switch {
		case line == "OK": // some servers begin with it
			return true
		case line == "END":
		case !isItem || err != nil:
			refused = fmt.Errorf("the server does not list its keys: %q", line)
		case !strings.HasPrefix(key, prefix):
		case printable([]byte(key)) && !strings.ContainsAny(key, " \t\r\n"):
			fmt.Fprintln(sh.out, key)
		default:
			fmt.Fprintf(sh.out, "%q\n", key)
		}
		return isItem
	})
	return cmp.Or(err, refused)
}
