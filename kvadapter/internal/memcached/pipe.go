package memcached

import (
	"bufio"
	"bytes"
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/attunekv/attune/kvadapter/internal/base"
	"github.com/attunekv/attune/kvadapter/internal/fleet"
)

// memcachedPipe sends many small records and deletions to a server in one round trip, which gomemcache cannot do.
//
// A batch takes at most one timeout per MiB, and the same bound applies to each batch that waits for another. If a
// connection turns out to have died while it was idle, the commands without a response are sent again.
type memcachedPipe struct {
	connPool
	turn chan struct{} // capacity 1: held while the connection and out are in use
	out  *bufio.Writer
}

// memcachedWrite is one command in a pipe.
type memcachedWrite struct {
	request     []byte // as it is sent
	command     memcachedCommand
	conditional bool
	err         error // the outcome
}

// memcachedCommand is a kind of write.
type memcachedCommand uint8

const (
	memcachedSet memcachedCommand = iota
	memcachedDelete
	memcachedTouch
)

var memcachedWrites = sync.Pool{New: func() any { return new(memcachedWrite) }}

const (
	// pipeBatch is the maximum number of commands in a batch. All are written before an answer is read, so the
	// answers must fit the buffers of the connection.
	pipeBatch = 512
	// pipeBytes is the approximate maximum size of a batch, in bytes.
	pipeBytes  = memcachedStride
	pipeBuffer = 32 << 10
	// pipeTLSBuffer is the size of the write buffer with TLS. It is small enough that each flush becomes one TLS
	// record, even if the binary protocol makes the data longer. memcached 1.6 reads only as much of a TLS record
	// as a command needs or as its 16 KiB buffer holds, and does not read the rest until more data arrives. So no
	// TLS record may contain both the end of a command that spans records and the beginning of the next command.
	pipeTLSBuffer = 8 << 10
)

func (p *memcachedPipe) open(s *memcachedServer) {
	size := pipeBuffer
	if s.access.tls != nil {
		size = pipeTLSBuffer
	}
	p.connPool = connPool{server: s, dial: s.dial, buffer: 4 << 10}
	p.turn, p.out = make(chan struct{}, 1), bufio.NewWriterSize(nil, size)
}

// do sends commands in batches, and returns when each command has its outcome: the server's result, or the cause of
// ctx if ctx ends before the command is sent.
func (p *memcachedPipe) do(ctx context.Context, all []*memcachedWrite) {
	for len(all) > 0 {
		n := 0
		for size := 0; n < min(len(all), pipeBatch) && size < pipeBytes; n++ {
			size += len(all[n].request)
		}
		batch := all[:n]
		all = all[n:]
		select {
		case p.turn <- struct{}{}:
			if ctx.Err() == nil {
				p.sendAll(batch)
				<-p.turn
				continue
			}
			<-p.turn
		case <-ctx.Done():
		}
		for _, w := range batch {
			w.err = context.Cause(ctx)
		}
	}
}

// isLarge reports whether w is so large that it would delay the writes after it in a pipe.
func isLarge(w *base.Write) bool { return w.Kind.Stores() && len(w.Record.Value) >= base.Large }

// writeMulti executes writes[i] for each i in idx; all of their keys belong to this server. Large records are sent
// on separate connections. Deletions are executed first, because they make the room for the records.
func (s *memcachedServer) writeMulti(ctx context.Context, names []string, idx []int, writes []base.Write, only conditions, errs []error) {
	commands, of := make([]*memcachedWrite, 0, len(idx)), make([]int, 0, len(idx))
	for _, i := range idx {
		if w := &writes[i]; w.IsNoop() {
			errs[i] = nil
		} else if w.Kind.Deletes() {
			commands, of = append(commands, s.command(names[i], w, only.of(i))), append(of, i)
		}
	}
	sent := 0
	if slices.ContainsFunc(idx, func(i int) bool { return isLarge(&writes[i]) }) {
		s.pipe.do(ctx, commands)
		sent = len(commands)
	}
	var large sync.WaitGroup
	for _, i := range idx {
		if w := &writes[i]; isLarge(w) {
			large.Go(func() { errs[i] = s.putLarge(ctx, names[i], w, only.of(i)) })
		} else if !w.Kind.Deletes() {
			commands, of = append(commands, s.command(names[i], w, only.of(i))), append(of, i)
		}
	}
	s.pipe.do(ctx, commands[sent:])
	for n, w := range commands {
		errs[of[n]], w.err = w.err, nil
		memcachedWrites.Put(w)
	}
	large.Wait()
	stored := 0
	for _, i := range idx {
		if w := &writes[i]; errs[i] == nil && w.Kind.Stores() {
			stored += memcachedItemHead + len(names[i]) + len(w.Record.Value)
		}
	}
	s.keepPagesFree(ctx, int64(stored))
	if len(idx) > 0 && writes[idx[0]].Kind == base.Vacate {
		s.refillPool(ctx, fleet.MaxFigure)
	}
}

// command encodes w as a command for the pipe. The result comes from the pool memcachedWrites.
func (s *memcachedServer) command(name string, w *base.Write, only condition) *memcachedWrite {
	c := memcachedWrites.Get().(*memcachedWrite)
	c.conditional = only != condition{}
	request := c.request[:0]
	switch {
	case w.Kind.Deletes() && only.cas != 0:
		s.Deletes.Add(1)
		c.request, c.command = s.appendConditionalDelete(request, name, only)
	case w.Kind.Deletes():
		s.Deletes.Add(1)
		c.request, c.command = appendDelete(request, name), memcachedDelete
	case w.Kind == base.Renew:
		s.Renewals.Add(1)
		c.request, c.command = appendTouch(request, name, s.exptime(w.Keep)), memcachedTouch
	default:
		s.Puts.Add(1)
		c.request, c.command = appendSet(request, name, s.exptime(w.Keep), w, only), memcachedSet
	}
	return c
}

func appendSet(dst []byte, name string, exptime int32, w *base.Write, only condition) []byte {
	dst = append(appendSetHead(dst, name, exptime, w, only), w.Record.Value...)
	return append(dst, '\r', '\n')
}

// appendSetHead appends a set, or the add or cas of a write with a condition, as far as the value of its record.
func appendSetHead(dst []byte, name string, exptime int32, w *base.Write, only condition) []byte {
	verb := "set "
	if only.absent {
		verb = "add "
	} else if only.cas != 0 {
		verb = "cas "
	}
	dst = append(append(dst, verb...), name...)
	dst = strconv.AppendUint(append(dst, ' '), uint64(digest(w.Record.Stamp)), 10)
	dst = strconv.AppendInt(append(dst, ' '), int64(exptime), 10)
	dst = strconv.AppendInt(append(dst, ' '), int64(memcachedOverhead(w.Key.Text)+len(w.Record.Value)), 10)
	if only.cas != 0 {
		dst = strconv.AppendUint(append(dst, ' '), only.cas, 10)
	}
	return appendMemcachedRecord(append(dst, '\r', '\n'), w.Key.Text, base.Record{Stamp: w.Record.Stamp})
}

func appendDelete(dst []byte, name string) []byte {
	dst = append(append(dst, "delete "...), name...)
	return append(dst, '\r', '\n')
}

func appendTouch(dst []byte, name string, exptime int32) []byte {
	dst = append(append(dst, "touch "...), name...)
	dst = strconv.AppendInt(append(dst, ' '), int64(exptime), 10)
	return append(dst, '\r', '\n')
}

// sendAll sends a batch, with retries, and sets the outcome of each command.
func (p *memcachedPipe) sendAll(batch []*memcachedWrite) {
	s, start, rest := p.server, time.Now(), batch
	s.lookUp(start)
	err := s.RejectIfDown(len(batch))
	if err == nil {
		waiter := slotWaiter{server: s}
		for {
			err = p.use(context.Background(), func(c *ownConn) (err error) {
				rest, err = p.exchange(c, rest)
				return err
			})
			if len(rest) == 0 {
				err = nil // every command has its outcome
			}
			tooManyConns := errors.Is(err, errTooManyConns)
			if (!tooManyConns && !diedIdle(err)) || time.Since(start) >= s.timeout {
				break
			}
			if tooManyConns {
				waiter.wait()
			} else {
				s.retries.Add(1)
			}
		}
		waiter.end()
		err = s.finish(start, len(batch), err)
	}
	for _, w := range rest {
		w.err = err
	}
}

// exchange sends commands and reads the answers. It returns the unanswered commands and the error.
func (p *memcachedPipe) exchange(c *ownConn, batch []*memcachedWrite) (rest []*memcachedWrite, err error) {
	p.out.Reset(c.memcachedConn)
	for _, w := range batch {
		if p.out.Buffered() > 0 && p.out.Available() < len(w.request) { // see pipeTLSBuffer
			if err := p.out.Flush(); err != nil {
				return batch, err
			}
		}
		if _, err := p.out.Write(w.request); err != nil {
			return batch, err
		}
	}
	if err := p.out.Flush(); err != nil {
		return batch, err
	}
	return p.server.readOutcomes(c.in, batch)
}

// readOutcomes reads the responses to commands. It returns the unanswered ones, and why the
// connection is unusable: after an unexpected response, later ones cannot be matched to commands.
func (s *memcachedServer) readOutcomes(in *bufio.Reader, batch []*memcachedWrite) (rest []*memcachedWrite, err error) {
	for i, w := range batch {
		line, err := in.ReadSlice('\n')
		if err != nil {
			return batch[i:], err
		}
		line = bytes.TrimRight(line, "\r\n")
		if w.conditional { // only these use meta commands, whose responses may end with a space
			line = bytes.TrimRight(line, " ")
		}
		command := w.command
		switch answer := string(line); {
		case command == memcachedSet && answer == "STORED",
			command == memcachedDelete && (answer == "DELETED" || answer == "NOT_FOUND"),
			command == memcachedDelete && w.conditional && slices.Contains([]string{"HD", "OK", "NF"}, answer),
			command == memcachedTouch && answer == "TOUCHED":
			w.err = nil
		case command == memcachedTouch && answer == "NOT_FOUND":
			w.err = base.ErrNotFound
		case w.conditional && slices.Contains([]string{"EXISTS", "EX", "NOT_STORED", "NOT_FOUND"}, answer):
			w.err = errChanged
		case command == memcachedSet && answer == "SERVER_ERROR object too large for cache":
			w.err = s.tooLarge()
			s.Errors.Add(1)
		case command == memcachedSet && answer == "SERVER_ERROR out of memory storing object":
			w.err = s.full()
			s.Errors.Add(1)
		case isKeyError(unexpectedLine(line)):
			w.err = s.failKey(unexpectedLine(line))
		case strings.HasPrefix(answer, "SERVER_ERROR "):
			// The server lacks memory for this command. It may close the connection, or may have lost later
			// commands.
			w.err = s.Unavailable(fmt.Sprintf("it answered %.80q", line))
			s.Errors.Add(1)
			return batch[i+1:], &diedIdleError{w.err}
		default:
			return batch[i:], fmt.Errorf("it answered %.80q", line)
		}
	}
	return nil, nil
}
