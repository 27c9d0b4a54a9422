package loan

import (
	"bufio"
	"context"
	"errors"
	"io"
	"sync"

	"github.com/attunekv/attune/internal/resource/sleep"
)

// A pipe sends by itself from flushAt queued bytes on, is congested from congestedAt on, and ends at brokenAt.
const flushAt, congestedAt, brokenAt = 32 << 10, 256 << 10, 2 << 20

var errNotRead = errors.New("the other side does not read")

// Pipe is one end of a connection between a proxy and a controller. It loses no message, except by losing all later ones, too.
// Any goroutine may call its methods, and only Run blocks.
type Pipe struct {
	ctx   context.Context
	end   context.CancelCauseFunc
	wake  chan struct{} // capacity 1
	limit uint32        // for the size of the messages that arrive

	mu     sync.Mutex // guards queued
	queued []byte
}

// NewPipe returns the proxy's end of a pipe. It ends with ctx, at the latest.
func NewPipe(ctx context.Context) *Pipe { return newPipe(ctx, maxFields+MaxValue) }

func newPipe(ctx context.Context, limit uint32) *Pipe {
	p := &Pipe{wake: make(chan struct{}, 1), limit: limit}
	p.ctx, p.end = context.WithCancelCause(ctx)
	return p
}

// Context returns a context that ends with the pipe.
func (p *Pipe) Context() context.Context { return p.ctx }

// End ends the pipe for a reason.
func (p *Pipe) End(why error) { p.end(why) }

// HasEnded reports whether no further message will be sent.
func (p *Pipe) HasEnded() bool { return p.ctx.Err() != nil }

// IsCongested reports whether messages that are not needed should be left out.
func (p *Pipe) IsCongested() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return len(p.queued) >= congestedAt
}

// Queue adds a message to those of the next Flush.
func (p *Pipe) Queue(m *Message) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if len(p.queued) >= brokenAt {
		p.end(errNotRead)
	}
	if p.HasEnded() {
		p.queued = nil
		return
	}
	p.queued = m.append(p.queued)
	if len(p.queued) >= flushAt {
		p.Flush()
	}
}

// Flush has the queued messages sent.
func (p *Pipe) Flush() {
	sleep.Wake(p.wake)
}

// Run carries the messages over conn until the pipe ends, closes conn, and returns the cause. It gives handle each message that
// arrives, to keep; more is set if further input is waiting. An error of handle ends the pipe.
func (p *Pipe) Run(conn io.ReadWriteCloser, handle func(m *Message, more bool) error) error {
	var helpers sync.WaitGroup
	defer helpers.Wait()
	helpers.Go(func() { p.end(p.write(conn)) })
	helpers.Go(func() {
		<-p.ctx.Done()
		conn.Close()
	})
	for in := bufio.NewReader(conn); !p.HasEnded(); {
		m, err := readMessage(in, p.limit)
		if err == nil {
			err = handle(m, in.Buffered() > 0)
		}
		if err != nil {
			p.end(err)
		}
	}
	return context.Cause(p.ctx)
}

func (p *Pipe) write(to io.Writer) (err error) {
	for batch := []byte(nil); err == nil; {
		select {
		case <-p.wake:
		case <-p.ctx.Done():
			return nil
		}
		p.mu.Lock()
		batch, p.queued = p.queued, batch[:0]
		p.mu.Unlock()
		if len(batch) > 0 {
			_, err = to.Write(batch)
		}
		if cap(batch) > flushAt { // an idle pipe keeps nothing of a burst
			batch = nil
		}
	}
	return err
}
