package otlp

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"strconv"
	"sync/atomic"
	"time"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/internal/transport/lookup"
)

const (
	// queueLen limits the queued traces, batchLen those of one request, and linger the time
	// that a trace waits for others.
	queueLen = 2048
	batchLen = 200
	linger   = time.Second
	// postTimeout is the timeout of one request. tries is how often a batch is sent if a retry can help, with pauses
	// that start at firstPause and double. longPause is the longest pause.
	postTimeout = 5 * time.Second
	tries       = 4
	firstPause  = time.Second
	longPause   = 30 * time.Second
	// closeTimeout is how long Close continues to send queued traces.
	closeTimeout = 2 * time.Second
	// maxResponse limits how much of a response is read.
	maxResponse = 64 << 10
)

// Counts counts the traces of all exporters that share it.
type Counts struct{ Sent, Dropped atomic.Uint64 }

// Options configure an Exporter.
type Options struct {
	// Endpoint is the URL of the collector to which traces are posted.
	Endpoint string
	// About describes this process.
	About  []attune.Attr
	Counts *Counts
	// Told is called with the error when sending fails for the first time after a success, and
	// with nil when it works again.
	Told func(error)
	// Dial, if not nil, opens the connections to the collector.
	Dial func(ctx context.Context, network, addr string) (net.Conn, error)
}

// Exporter sends traces to a collector.
type Exporter struct {
	o       Options
	client  *http.Client
	queue   chan *attune.Trace
	stop    chan struct{} // closed by Close
	ctx     context.Context
	cancel  context.CancelFunc
	done    chan struct{} // closed when run has returned
	failing bool          // Told was called with an error
}

// New starts an Exporter.
func New(o Options) *Exporter {
	transport := http.DefaultTransport.(*http.Transport).Clone()
	transport.DialContext = lookup.Dial
	if o.Dial != nil {
		transport.DialContext = o.Dial
	}
	x := &Exporter{
		o: o, queue: make(chan *attune.Trace, queueLen), stop: make(chan struct{}), done: make(chan struct{}),
		client: &http.Client{Transport: transport},
	}
	x.ctx, x.cancel = context.WithCancel(context.Background())
	go x.run()
	return x
}

// Add queues a trace that has ended, or drops it. It does not block.
func (x *Exporter) Add(t *attune.Trace) {
	select {
	case <-x.stop:
		x.o.Counts.Dropped.Add(1)
		return
	default:
	}
	select {
	case x.queue <- t:
	default:
		x.o.Counts.Dropped.Add(1)
	}
}

// Close sends queued traces, for two seconds at most, and drops the rest. It must be called
// only once.
func (x *Exporter) Close() {
	end := time.AfterFunc(closeTimeout, x.cancel)
	close(x.stop)
	<-x.done
	end.Stop()
	x.cancel()
	x.client.CloseIdleConnections()
}

func (x *Exporter) run() {
	defer close(x.done)
	for {
		batch := x.gather()
		if batch == nil {
			return
		}
		err := x.send(encode(x.o.About, batch))
		if err != nil {
			x.o.Counts.Dropped.Add(uint64(len(batch)))
		} else {
			x.o.Counts.Sent.Add(uint64(len(batch)))
		}
		x.notify(err)
	}
}

// gather returns the next batch; nil once there is none and the exporter is closed.
func (x *Exporter) gather() []*attune.Trace {
	var batch []*attune.Trace
	select {
	case t := <-x.queue:
		batch = append(batch, t)
	case <-x.stop:
	}
	enough := time.NewTimer(linger)
	defer enough.Stop()
	for len(batch) < batchLen {
		select {
		case t := <-x.queue:
			batch = append(batch, t)
			continue
		default:
		}
		select {
		case t := <-x.queue:
			batch = append(batch, t)
			continue
		case <-enough.C:
		case <-x.stop: // the queue was read to its end
		}
		break
	}
	return batch
}

// errRefused is a response for which a retry cannot help.
var errRefused = errors.New("the collector rejects traces")

// send posts a batch, and retries if that may help.
func (x *Exporter) send(body []byte) error {
	pause := firstPause
	for try := 1; ; try++ {
		after, err := x.post(body)
		if err == nil || errors.Is(err, errRefused) || try == tries {
			return err
		}
		x.notify(err)
		select {
		case <-time.After(min(max(pause, after), longPause)):
			pause *= 2
		case <-x.stop:
			return err
		}
	}
}

// post posts a batch once. after is the delay that the collector requests.
func (x *Exporter) post(body []byte) (after time.Duration, err error) {
	ctx, cancel := context.WithTimeout(x.ctx, postTimeout)
	defer cancel()
	req, err := http.NewRequestWithContext(ctx, http.MethodPost, x.o.Endpoint, bytes.NewReader(body))
	if err != nil {
		return 0, fmt.Errorf("%w: %w", errRefused, err)
	}
	req.Header.Set("Content-Type", "application/json")
	resp, err := x.client.Do(req)
	if err != nil {
		return 0, err
	}
	defer resp.Body.Close()
	reply, err := io.ReadAll(io.LimitReader(resp.Body, maxResponse))
	switch resp.StatusCode {
	case http.StatusTooManyRequests, http.StatusBadGateway, http.StatusServiceUnavailable, http.StatusGatewayTimeout:
		seconds, _ := strconv.Atoi(resp.Header.Get("Retry-After")) // a date is ignored
		return time.Duration(seconds) * time.Second, fmt.Errorf("the collector responds with %s", resp.Status)
	}
	if resp.StatusCode/100 != 2 {
		return 0, fmt.Errorf("%w: %s: %.200s", errRefused, resp.Status, bytes.TrimSpace(reply))
	}
	if err != nil {
		return 0, nil // accepted
	}
	var r response
	if json.Unmarshal(reply, &r) == nil && r.PartialSuccess.Rejected != "" && r.PartialSuccess.Rejected != "0" {
		return 0, fmt.Errorf("%w: %s spans: %.200s", errRefused, r.PartialSuccess.Rejected, r.PartialSuccess.Message)
	}
	return 0, nil
}

// notify calls Told if the state has changed.
func (x *Exporter) notify(err error) {
	if failed := err != nil; failed != x.failing {
		x.failing = failed
		x.o.Told(err)
	}
}
