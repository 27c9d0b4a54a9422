package upstream

import (
	"bufio"
	"context"
	"errors"
	"net"

	"github.com/attunekv/attune/internal/resource/sleep"
	"github.com/attunekv/attune/internal/transport/mux"
	"github.com/attunekv/attune/internal/transport/network"
	"github.com/attunekv/attune/protocol"
	"github.com/attunekv/attune/proxy/sockets"
)

var errTooOld = errors.New("it is no attune controller, or its release is too old: see docs/guide/upgrade.md")

// openStanding opens a standing connection. It is the first stream of a new trunk, so the announcements also tell whether the
// trunk works. first is that stream, beneath the login of conn.
func (c *Controller) openStanding(ctx context.Context) (conn net.Conn, first *mux.Stream, err error) {
	first, err = c.openTrunk(ctx, c.dialer.dialForSmallPackets)
	if err != nil {
		c.refusesLogin.Store(false)
		return nil, nil, err
	}
	conn, err = c.LogIn(ctx, first, Login{})
	return conn, first, err
}

// openTrunk returns the first stream of a new trunk, which ends with its last stream. c has identified itself, if it must.
func (c *Controller) openTrunk(ctx context.Context, open network.DialFunc) (*mux.Stream, error) {
	d := c.dialer
	lane, err := c.dialLane(ctx, open)
	if err != nil {
		return nil, err
	}
	first, err := mux.Dial(ctx, lane, d.o.Windows)
	if err != nil {
		return nil, err
	}
	d.trunks.Go(first.Trunk().Wait)
	if c.mustIdentify() {
		if err := c.identify(ctx, first.Trunk()); err != nil {
			first.Close()
			return nil, err
		}
	}
	return first, nil
}

// dialLane opens a connection for a trunk.
func (c *Controller) dialLane(ctx context.Context, open network.DialFunc) (lane mux.Conn, err error) {
	lane.Conn, err = c.dialAnonymously(ctx, open, func(socket net.Conn) net.Conn {
		sockets.ResetAtClose(socket)
		lane.Socket = mux.NewSocket(socket)
		return lane.Socket
	})
	if err != nil {
		return mux.Conn{}, err
	}
	stop := context.AfterFunc(ctx, func() { lane.Socket.Close() })
	_, _ = lane.Write([]byte(protocol.TrunkCommand)) // if it fails, so does the read
	response, err := bufio.NewReader(lane).ReadSlice('\n')
	switch {
	case !stop():
		err = ctx.Err()
	case err != nil:
	case isUnknownCommand(response):
		err = errTooOld
	case string(response) != protocol.TrunkResponse:
		err = Unexpected(response)
	}
	if err != nil {
		lane.Socket.Close()
	}
	return lane, err
}

// keepBulkLane gives a trunk its connection for large requests and responses, and keeps that alive until ctx ends. Until it has
// one, the trunk carries them on its main connection.
func (c *Controller) keepBulkLane(ctx context.Context, trunk *mux.Trunk) {
	for c.joinBulkLane(ctx, trunk) != nil {
		if !sleep.For(ctx, reconnectAfter) {
			return
		}
	}
	for sleep.For(ctx, probeEvery) {
		trunk.KeepAlive()
	}
}

func (c *Controller) joinBulkLane(ctx context.Context, trunk *mux.Trunk) error {
	ctx, cancel := context.WithTimeout(ctx, reconnectAfter)
	defer cancel()
	lane, err := c.dialLane(ctx, network.Dialer(c.dialer.o.Net))
	if err != nil {
		return err
	}
	return trunk.Join(ctx, lane)
}
