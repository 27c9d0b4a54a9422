package upstream

import (
	"bufio"
	"bytes"
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"time"

	"go.uber.org/zap"

	"github.com/attunekv/attune/internal/resource/sleep"
	"github.com/attunekv/attune/internal/transport/network"
	"github.com/attunekv/attune/protocol"
)

// samples is the number of round trips in a probe, and of the probes that count. Load delays some, and distance all.
const samples = 3

var errNoAnswer = errors.New("it does not answer")

// probe opens a connection now and then, as for a new client, until ctx ends. The standing connection cannot tell whether that
// works, as it outlasts a change of the password or the CA.
func (c *Controller) probe(ctx context.Context) {
	var recent []time.Duration
	for wait := probeEvery; ctx.Err() == nil; {
		select {
		case <-c.recheck:
		case <-time.After(wait - probePause):
		case <-ctx.Done():
		}
		if !c.Responds() {
			continue
		}
		d, began := c.dialer, time.Now()
		roundTrip, err := c.measure(ctx, network.Dialer(d.o.Net), d.hasOwnLogin())
		if ctx.Err() != nil {
			return
		}
		result, hasStalled := c.lastProbe(), d.o.Stalls.AnySince(began)
		if hasStalled && errors.Is(err, errNoAnswer) {
			wait = reconnectAfter
			continue
		}
		if hasStalled && result.measured { // the time may be that of the proxy
			roundTrip = min(roundTrip, result.roundTrip)
		}
		result.refusal, wait = err, reconnectAfter
		if err == nil {
			recent = append(recent[max(len(recent)+1-samples, 0):], roundTrip)
			result, wait = probed{roundTrip: slices.Min(recent), measured: true}, probeEvery
		}
		c.reportProbe(result)
		sleep.For(ctx, probePause)
	}
}

// reportProbe records the result of a probe, and lets the port react.
func (c *Controller) reportProbe(now probed) {
	switch before := c.lastProbe(); {
	case now.refusal != nil && !c.Responds(): // its state tells that, and must not be held against its next process
		return
	case now.refusal != nil && before.refusal == nil:
		c.chooser.o.Log.Error("new connections to a controller fail", zap.Stringer("controller", c), zap.Error(now.refusal))
	case now.refusal == nil && before.refusal != nil:
		c.chooser.o.Log.Info("new connections to a controller work again", zap.Stringer("controller", c))
	}
	c.probed.Store(&now)
	c.chooser.reconsider()
}

// isPaused reports whether the machine of c accepts a connection that c does not answer. It waits for reconnectAfter, unless it can say no.
func (c *Controller) isPaused(ctx context.Context) bool {
	o, isAccepted := &c.dialer.o, false
	_, err := c.measure(ctx, func(ctx context.Context, kind, addr string) (net.Conn, error) {
		ctx, cancel := context.WithTimeout(ctx, mostSilence)
		defer cancel()
		conn, err := network.Dialer(o.Net)(ctx, kind, addr)
		isAccepted = err == nil
		return conn, err
	}, false)
	return isAccepted && errors.Is(err, errNoAnswer)
}

// measure opens a connection, with the proxy's own login if logsIn is set, and returns its shortest round trip. After reconnectAfter,
// it fails with errNoAnswer.
func (c *Controller) measure(ctx context.Context, open network.DialFunc, logsIn bool) (time.Duration, error) {
	end := time.Now().Add(reconnectAfter)
	ctx, cancel := context.WithDeadline(ctx, end)
	defer cancel()
	roundTrip, err := c.timeRoundTrips(ctx, open, logsIn)
	if err != nil && !time.Now().Before(end) {
		return 0, fmt.Errorf("%w: %w", errNoAnswer, err)
	}
	return roundTrip, err
}

// openForProbe opens a connection like that of a new link.
func (c *Controller) openForProbe(ctx context.Context, open network.DialFunc, logsIn bool) (net.Conn, error) {
	if !logsIn {
		return c.dialAnonymously(ctx, open, func(socket net.Conn) net.Conn { return socket })
	}
	conn, err := c.dial(ctx, open, Login{})
	return conn.Conn, err
}

func (c *Controller) timeRoundTrips(ctx context.Context, open network.DialFunc, logsIn bool) (time.Duration, error) {
	conn, err := c.openForProbe(ctx, open, logsIn)
	if err != nil {
		return 0, err
	}
	defer conn.Close()
	defer context.AfterFunc(ctx, func() { conn.SetDeadline(time.Now()) })()
	request, _ := protocol.VersionRequest(false, protocol.PlainLink)
	lines, shortest := bufio.NewReader(conn), reconnectAfter
	for range samples {
		began := time.Now()
		_, _ = conn.Write(request) // if it fails, so does the read
		line, err := lines.ReadSlice('\n')
		if err != nil {
			return 0, err
		}
		if !bytes.HasPrefix(line, []byte("VERSION ")) && !protocol.IsUnauthenticated(line) {
			return 0, Unexpected(line)
		}
		shortest = min(shortest, time.Since(began))
	}
	return shortest, nil
}
