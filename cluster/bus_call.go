package cluster

import (
	"bufio"
	"context"
	"encoding/binary"
	"fmt"
	"io"
	"time"
)

// HandleCall registers the handler for calls of a kind, which is at least [MinKind]. fn runs
// on its own goroutine. ctx ends at the caller's deadline, if it has one, or when the cluster
// is closed, and fn must return soon after. fn may keep the body, and must not use its result
// after it returned. An error becomes the caller's [RemoteError], with its [Code].
//
// Calls are rejected with [ErrNotSent] while the running calls of their kind have used up their part of the budget. So the
// commands of clients cannot crowd out the calls that keep the cluster together.
func (bus *Bus) HandleCall(kind byte, fn func(ctx context.Context, from uint64, body []byte) ([]byte, error), options ...HandleOption) {
	checkKind(kind)
	bus.callees[kind].Store(&callHandler{limitOf(options), fn})
}

// Call sends a request to a peer and returns the response, which the caller may keep. Call takes ownership of body. The
// error wraps [ErrNotSent] if the request was certainly not executed. If it may have been executed, the error is a
// [RemoteError], or wraps [ErrLost] or the cause of ctx's end.
func (bus *Bus) Call(ctx context.Context, to uint64, kind byte, body []byte) ([]byte, error) {
	checkKind(kind)
	return bus.call(ctx, to, kind, body)
}

// CallWhileResponding is like Call, but also fails with [ErrLost] or [ErrNotSent] when the peer stops responding: see
// [Cluster.Responds]. It does not fail for that reason before notBefore, which may be zero.
func (bus *Bus) CallWhileResponding(ctx context.Context, to uint64, kind byte, body []byte, notBefore time.Time) ([]byte, error) {
	checkKind(kind)
	return bus.request(ctx, to, kind, body, &notBefore)
}

func (bus *Bus) call(ctx context.Context, replica uint64, kind byte, body []byte) ([]byte, error) {
	return bus.request(ctx, replica, kind, body, nil)
}

// request sends a call and waits for its response. For failFastFrom, see [call].
func (bus *Bus) request(ctx context.Context, replica uint64, kind byte, body []byte, failFastFrom *time.Time) ([]byte, error) {
	c, to := bus.cluster, bus.controller(replica)
	if ctx.Err() != nil {
		return nil, fmt.Errorf("%w: %w", ErrNotSent, context.Cause(ctx))
	}
	if c.life.ctx.Err() != nil {
		return nil, fmt.Errorf("%w: %w", ErrNotSent, ErrClosed)
	}
	if len(body) > MaxFrame-requestHead {
		return nil, fmt.Errorf("%w: %d bytes exceed the limit", ErrNotSent, len(body))
	}
	l := c.links.to(to, Calls)
	if l == nil {
		return nil, fmt.Errorf("%w: %s is unknown", ErrNotSent, c.members.Describe(to))
	}
	var timeout time.Duration
	if end, ok := ctx.Deadline(); ok {
		timeout = max(time.Until(end), time.Millisecond)
	}
	request := c.calls.add(to, failFastFrom)
	f := frame{to: bus.address(replica), kind: kindRequest, body: body, call: request}
	putRequest(&f, request.id, timeout, kind)
	if !l.send(f) {
		c.calls.finish(request, nil, ErrNotSent)
		return nil, fmt.Errorf("%w: %s is unreachable or overloaded", ErrNotSent, c.members.Describe(to))
	}
	select {
	case a := <-request.answer:
		return a.body, a.err
	case <-ctx.Done():
	case <-c.life.ctx.Done():
	}
	why := context.Cause(ctx)
	if why == nil {
		why = ErrClosed
	}
	if request.state.CompareAndSwap(callQueued, callCanceled) {
		why = fmt.Errorf("%w: %w", ErrNotSent, why)
	}
	c.calls.finish(request, nil, why)
	a := <-request.answer // that error, or a response that arrived just now
	return a.body, a.err
}

// readRequest reads a call from a peer and executes it on another goroutine.
func (bus *Bus) readRequest(r *bufio.Reader, from uint64, size int) error {
	c, controller := bus.cluster, bus.controller(from)
	if size < requestHead {
		return protocolError("truncated request")
	}
	var head [requestHead]byte
	if _, err := io.ReadFull(r, head[:]); err != nil {
		return unexpectedEOF(err)
	}
	id, timeout, kind := binary.LittleEndian.Uint64(head[:]), binary.LittleEndian.Uint32(head[8:]), head[12]
	n := size - requestHead
	if !c.requests.isNew(controller, id) {
		_, err := r.Discard(n)
		return unexpectedEOF(err)
	}
	bus = bus.forRequest(kind)
	handler := bus.callees[kind].Load()
	if handler == nil {
		if n > bus.unknownLimit() {
			return protocolError("request of unknown kind exceeds the limit")
		}
		c.unknown.Add(1)
		if _, err := r.Discard(n); err != nil {
			return unexpectedEOF(err)
		}
		c.links.respond(controller, id, statusNotExecuted, fmt.Appendf(nil, "%s has no handler for calls of kind %d", c.o.Name, kind))
		return nil
	}
	if n > handler.limit {
		return protocolError(fmt.Sprintf("request of kind %d has %d bytes, limit is %d", kind, n, handler.limit))
	}
	if !c.requests.admit(kind, n) {
		if _, err := r.Discard(n); err != nil {
			return unexpectedEOF(err)
		}
		c.links.respond(controller, id, statusNotExecuted, fmt.Appendf(nil, "%s is overloaded", c.o.Name))
		return nil
	}
	body, err := readBody(r, n)
	if err != nil {
		c.requests.done(kind, n)
		return err
	}
	if !bus.begin() {
		c.requests.done(kind, n)
		c.links.respond(controller, id, statusNotExecuted, fmt.Appendf(nil, "%s is stopping", c.o.Name))
		return nil
	}
	c.life.wg.Add(1)
	c.requests.workers.Go(func() {
		defer c.life.wg.Done()
		defer bus.running.Done()
		defer c.requests.done(kind, n)
		ctx, cancel := bus.handlerContext(timeout)
		defer cancel()
		out, err := handler.fn(ctx, from, body)
		switch {
		case err != nil:
			c.links.respond(controller, id, statusFailed, encodeFailure(err))
		case len(out) > MaxFrame-responseHead:
			c.links.respond(controller, id, statusFailed, fmt.Appendf(nil, "the response exceeds the limit: %d bytes", len(out)))
		default:
			c.links.awaitAndRespond(ctx, controller, id, statusDone, out)
		}
	})
	return nil
}
