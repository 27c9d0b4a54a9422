package proxy

import (
	"bufio"
	"bytes"
	"context"
	"net"
	"slices"
	"time"

	"go.uber.org/zap"

	"github.com/attunekv/attune/internal/resource/sleep"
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

// isWithin reports whether the round trip of c exceeds the shortest one by at most so many margins.
func (c *controller) isWithin(margins int, shortest time.Duration) bool {
	p := c.lastProbe()
	return p.measured && p.roundTrip <= shortest+time.Duration(margins)*(shortest/2+sameDistance)
}

// probeSoon asks for a probe.
func (c *controller) probeSoon() {
	select {
	case c.recheck <- struct{}{}:
	default:
	}
}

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
		roundTrip, err := c.measure(ctx)
		if ctx.Err() != nil {
			return
		}
		result := c.lastProbe()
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

// measure opens a connection with the credentials of the proxy, and returns its shortest round trip.
func (c *controller) measure(ctx context.Context) (time.Duration, error) {
	ctx, cancel := context.WithTimeout(ctx, reconnectAfter)
	defer cancel()
	conn, err := c.dial(ctx, c.port.proxy.access(login{}), func(conn net.Conn) net.Conn { return conn })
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
