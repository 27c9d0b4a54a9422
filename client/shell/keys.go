package shell

import (
	"cmp"
	"errors"
	"fmt"
	"strings"

	"github.com/attunekv/attune/client"
	"github.com/attunekv/attune/internal/servers/crawler"
)

// keys prints the keys with a prefix. It waits for a memcached that is too busy to list them.
func (sh *shell) keys(in input) error {
	var prefix string
	if len(in.args) == 1 {
		prefix = strings.TrimSuffix(in.args[0].text, "*") // users of Redis write user:*
	}
	// memcached refuses before it sends any key, so no key is printed twice.
	err := crawler.Retry(sh.ctx, func() error { return sh.printKeys(prefix) })
	if errors.Is(err, crawler.ErrBusy) {
		return fmt.Errorf("the server is busy: %w", err)
	}
	return err
}

// printKeys requests one listing, and prints its keys with a prefix. Those that a terminal could take for commands
// are quoted. If the server is busy, the error wraps crawler.ErrBusy.
func (sh *shell) printKeys(prefix string) error {
	var refused error
	show := func(it crawler.Item) {
		switch key := string(it.Key); {
		case !strings.HasPrefix(key, prefix):
		case printable(it.Key) && !strings.ContainsAny(key, " \t\r\n"):
			fmt.Fprintln(sh.out, key)
		default:
			fmt.Fprintf(sh.out, "%q\n", key)
		}
	}
	err := sh.lines(crawler.Command, nil, func(line string) (more bool) {
		more, refused = crawler.Parse([]byte(line), show)
		if errors.Is(refused, crawler.ErrNoListing) {
			refused = fmt.Errorf("%w: %q", refused, line)
		}
		return more
	})
	if line, ok := client.ErrorLine(err); ok {
		return cmp.Or(crawler.Busy(line), err)
	}
	return cmp.Or(err, refused)
}
