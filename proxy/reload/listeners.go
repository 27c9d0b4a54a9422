package reload

import (
	"net"
	"slices"
)

// Listeners are the listening sockets of a proxy. The zero value has none.
type Listeners struct {
	inherited, open []Listener
}

// Listen returns the socket that the former program or systemd has opened for an address, or else the result of open.
func (all *Listeners) Listen(address string, open func() (net.Listener, error)) (l net.Listener, inherited bool, err error) {
	activated := false
	i := slices.IndexFunc(all.inherited, func(l Listener) bool { return l.isFor(address) })
	if i >= 0 {
		l, activated = all.inherited[i].socket, all.inherited[i].Activated
		all.inherited = slices.Delete(all.inherited, i, i+1)
	} else {
		l, err = open()
	}
	if err != nil {
		return nil, false, all.blameSocketUnit(address, err)
	}
	all.open = append(all.open, Listener{Address: address, Bound: l.Addr().String(), Activated: activated, socket: l})
	return l, i >= 0, nil
}

// CloseUnused closes the sockets of the former program for which Listen was not called.
func (all *Listeners) CloseUnused() {
	for _, l := range all.inherited {
		l.socket.Close()
	}
	all.inherited = nil
}

// Close closes all sockets.
func (all *Listeners) Close() {
	all.CloseUnused()
	for _, l := range all.open {
		l.socket.Close()
	}
}

// Sockets returns the listeners of a handover.
func (h *Handover) Sockets() *Listeners { return &Listeners{inherited: slices.Clone(h.Listeners)} }

// absentListener stands in a trial for a listener of the running proxy. It is that listener's address.
type absentListener string

func (absentListener) Accept() (net.Conn, error) { return nil, net.ErrClosed }
func (absentListener) Close() error              { return nil }
func (l absentListener) Addr() net.Addr          { return &net.UnixAddr{Name: string(l)} }
