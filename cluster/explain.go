package cluster

import (
	"context"
	"fmt"
	"io"
	"net"
	"strings"
	"time"

	"go.uber.org/zap"

	"github.com/attunekv/attune/cluster/members"
)

const (
	// seedDialTimeout is the timeout of a test connection, and seedProbeTimeout that of each test
	// request.
	seedDialTimeout  = 2 * time.Second
	seedProbeTimeout = time.Second
	// seedWarnAfter is how long a controller searches for peers before it logs that there are none.
	seedWarnAfter = 3 * time.Second
)

// explain returns why the exchange of members with addr failed with err, and what to correct.
func (d *discovery) explain(ctx context.Context, addr string, err error) error {
	if all, ok := err.(interface{ WrappedErrors() []error }); ok && len(all.WrappedErrors()) > 0 {
		err = all.WrappedErrors()[0]
	}
	text := strings.TrimPrefix(err.Error(), "failed to join "+addr+": ")
	if why, ok := strings.CutPrefix(text, mergeRefused); ok {
		return fmt.Errorf("%s: %s", addr, why)
	}
	if strings.Contains(text, "crypt") { // memberlist has no error values
		return fmt.Errorf("%s gossips with other keys (%s): use the same gossip-key-file on all controllers", addr, printable([]byte(text)))
	}
	if text == errFault.Error() {
		return fmt.Errorf("%s: %s", addr, text)
	}
	conn, err := dialWithin(ctx, d.self.o.Net, addr, seedDialTimeout)
	if err != nil {
		return fmt.Errorf("%s: %w: does a controller run there, with this as its gossip address, and does a firewall let it through?", addr, err)
	}
	defer conn.Close()
	if what := d.otherPort(ctx, addr, conn); what != "" {
		return fmt.Errorf("%s is not a gossip address: %s", addr, what)
	}
	return fmt.Errorf("%s does not respond with gossip (%s): give the gossip port of a controller, 7946 by default, not its port for clients, peers or administration", addr, printable([]byte(text)))
}

// warnUnreachable logs why there is no controller at an address in Join, once this controller
// has searched for longer than it takes to start its peers.
func (d *discovery) warnUnreachable(addr string, err error) {
	if d.self.hash.Load() != 0 || time.Since(d.self.opened) < seedWarnAfter || !d.self.warnings.shouldLog(addr, "join") {
		return
	}
	if err := d.explain(d.life.ctx, addr, err); d.life.ctx.Err() == nil {
		d.self.log.Warn("no controller found at a join address; retrying", zap.String("gossip", addr), zap.Error(err))
	}
}

// otherPort identifies an address that is not a gossip address. It returns which port addr is and which address to give
// instead, or "" if that is unknown. conn is a connection to addr.
func (d *discovery) otherPort(ctx context.Context, addr string, conn net.Conn) string {
	for _, m := range d.members.All() {
		for what, its := range map[string]string{"listen": strings.TrimPrefix(m.Listen, "tls:"), "admin": m.Admin, "peer": m.Peer} {
			if its == addr {
				return fmt.Sprintf("it belongs to %s (setting %s), whose gossip address is %s", m.Name, what, m.Gossip)
			}
		}
	}
	const instead = "give the gossip address of that controller, port 7946 by default"
	// Both protocols respond to this: it is a command of memcache, and an invalid HTTP request.
	_ = conn.SetDeadline(time.Now().Add(seedProbeTimeout))
	defer context.AfterFunc(ctx, func() { conn.Close() })()
	answer := make([]byte, len("VERSION"))
	_, _ = io.WriteString(conn, "version\r\n\r\n")
	switch n, _ := io.ReadFull(conn, answer); {
	case string(answer[:n]) == "VERSION":
		return "it is an address for clients (setting listen); " + instead
	case strings.HasPrefix(string(answer[:n]), "HTTP/"):
		return "it is an HTTP address (setting admin); " + instead
	}
	ctx, cancel := context.WithTimeout(ctx, seedProbeTimeout)
	defer cancel()
	peer, other, err := d.self.handshake(ctx, members.Endpoint{Addr: addr, TLS: d.self.o.TLS.Required}, 0, Calls)
	if err == nil {
		peer.Close()
		return fmt.Sprintf("it belongs to %s (setting peer); give its gossip address, port 7946 by default", other.name)
	}
	return ""
}
