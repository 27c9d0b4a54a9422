package proxy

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

const (
	// probeEvery is the time between two probes of a controller. After one has failed, it is reconnectAfter.
	probeEvery = 10 * time.Second
	// probePause is the least such time.
	probePause = time.Second
	// samples is the number of round trips in a probe, and of the probes that count. Load delays some, and distance all.
	samples = 3
	// sameDistance is the difference of round trips that means nothing, in addition to half of the shorter one.
	sameDistance = 200 * time.Microsecond
)

var errNoAnswer = errors.New("it does not answer")

// probed is the result of the probes of a controller.
type probed struct {
	refusal   error         // why the last one has failed
	roundTrip time.Duration // the shortest of late
	measured  bool          // roundTrip is known
}

func (c *controller) lastProbe() probed {
	if p := c.probed.Load(); p != nil {
		return *p
	}
	return probed{}
}

// admits reports whether c is ready, and a new link to it would work. Before the first probe, the standing connection is new
// enough to tell.
func (c *controller) admits() bool { return c.state().isReady() && c.lastProbe().refusal == nil }

// isWithin reports whether the round trip exceeds the shortest one by at most so many margins.
func (p probed) isWithin(margins int, shortest time.Duration) bool {
	return p.measured && p.roundTrip <= shortest+time.Duration(margins)*(shortest/2+sameDistance)
}

// probeSoon asks for a probe.
func (c *controller) probeSoon() { sleep.Wake(c.recheck) }

// probe opens a connection now and then, as for a new client, until ctx ends. The standing connection cannot tell whether that
// works, as it outlasts a change of the password or the CA.
func (c *controller) probe(ctx context.Context) {
	var recent []time.Duration
	for wait := probeEvery; ctx.Err() == nil; {
		select {
		case <-c.recheck:
		case <-time.After(wait - probePause):
		case <-ctx.Done():
		}
		if !c.responds() {
			continue
		}
		p, began := c.port.proxy, time.Now()
		roundTrip, err := c.measure(ctx, network.Dialer(p.o.Net), p.o.Access.User != "")
		if ctx.Err() != nil {
			return
		}
		result, hasStalled := c.lastProbe(), p.stalls.AnySince(began)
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
func (c *controller) reportProbe(now probed) {
	switch before := c.lastProbe(); {
	case now.refusal != nil && !c.responds(): // its state tells that, and must not be held against its next process
		return
	case now.refusal != nil && before.refusal == nil:
		c.port.log.Error("new connections to a controller fail", zap.Stringer("controller", c), zap.Error(now.refusal))
	case now.refusal == nil && before.refusal != nil:
		c.port.log.Info("new connections to a controller work again", zap.Stringer("controller", c))
	}
	c.probed.Store(&now)
	c.port.reconsider()
}

// isPaused reports whether the machine of c accepts a connection that c does not answer. It waits for reconnectAfter, unless it can say no.
func (c *controller) isPaused(ctx context.Context) bool {
	o, isAccepted := &c.port.proxy.o, false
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
func (c *controller) measure(ctx context.Context, open network.DialFunc, logsIn bool) (time.Duration, error) {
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
func (c *controller) openForProbe(ctx context.Context, open network.DialFunc, logsIn bool) (net.Conn, error) {
	if !logsIn {
		return c.dialAnonymously(ctx, open, func(socket net.Conn) net.Conn { return socket })
	}
	conn, _, err := c.dial(ctx, open, login{})
	return conn, err
}

func (c *controller) timeRoundTrips(ctx context.Context, open network.DialFunc, logsIn bool) (time.Duration, error) {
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
			return 0, unexpected(line)
		}
		shortest = min(shortest, time.Since(began))
	}
	return shortest, nil
}
