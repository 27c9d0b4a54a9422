package reload

import (
	"errors"
	"fmt"
	"os"
	"syscall"

	"github.com/coreos/go-systemd/v22/activation"

	"github.com/attunekv/attune/internal/transport/address"
)

// AddActivated inherits the sockets that systemd has passed to this process. systemd keeps them open while no proxy runs, so
// new connections wait during a restart. It reports whether there are any, and fails if one of them does not accept connections.
func (all *Listeners) AddActivated() (found bool, err error) {
	sockets, err := activation.Listeners()
	if err != nil {
		return false, err
	}
	for _, socket := range sockets {
		if socket == nil {
			return false, errors.New("systemd passes a socket that accepts no connections: use only ListenStream in the socket unit")
		}
		at := socket.Addr().String()
		if socket.Addr().Network() == "unix" {
			at = "unix:" + at
		}
		all.inherited = append(all.inherited, Listener{Address: at, Activated: true, socket: socket})
	}
	return len(sockets) > 0, nil
}

// CheckActivated returns an error if Listen was not called for a socket of systemd. That socket would stay open, and its
// clients would wait for ever.
func (all *Listeners) CheckActivated() error {
	for _, l := range all.inherited {
		if l.Activated {
			return fmt.Errorf("systemd listens at %s for this proxy, but listen lacks that address: add it, or change ListenStream in the socket unit and restart", l.Address)
		}
	}
	return nil
}

// isFor reports whether l is the socket of an address in the settings, which may spell it otherwise than systemd does.
func (l Listener) isFor(text string) bool {
	if !l.Activated {
		return l.Address == text
	}
	has, wanted := address.Of(l.Address), address.Of(text)
	isSameWildcard := has.IsWildcard() && wanted.IsWildcard() && has.Port() == wanted.Port()
	return has == wanted || isSameWildcard || isSameFile(has, wanted)
}

// isSameFile reports whether two addresses are paths of one unix socket. For example, systemd replaces /var/run by /run.
func isSameFile(a, b address.Address) bool {
	if !a.HasFile() || !b.HasFile() {
		return false
	}
	files := statAll(a.Target(), b.Target())
	return os.SameFile(files[0], files[1])
}

// blameSocketUnit returns the error for an address that cannot be opened. It names a socket of systemd that has the same port, as that
// is in the way, and not another process.
func (all *Listeners) blameSocketUnit(text string, err error) error {
	wanted := address.Of(text)
	for _, l := range all.inherited {
		has := address.Of(l.Address)
		hasSamePort := has.IsTCP() && wanted.IsTCP() && has.Port() == wanted.Port()
		if l.Activated && hasSamePort && errors.Is(err, syscall.EADDRINUSE) {
			return fmt.Errorf("systemd listens at %s for this proxy, but listen has %s: write the same address into listen and into ListenStream of the socket unit, such as attune-proxy.socket, and restart both", l.Address, text)
		}
	}
	return err
}
