package memcached

import (
	"bufio"
	"bytes"
	"context"
	"errors"
	"strconv"
	"time"

	"github.com/attunekv/attune/kvadapter/internal/base"
)

// Probe implements fleet.List, concurrently for all servers.
func (f *memcachedFleet) Probe(ctx context.Context, wanted []base.Expected, errs []error) {
	names := make([]string, len(wanted))
	for i := range wanted {
		names[i] = memcachedKey(wanted[i].Key)
	}
	f.each(names, func(s *memcachedServer, idx []int) {
		for len(idx) > 0 {
			batch := s.pipelined(names, idx)
			if err := s.explainAside(ctx, s.probeRecords(ctx, names, batch, wanted, errs)); err != nil {
				for _, i := range idx {
					errs[i] = err
				}
				return
			}
			idx = idx[len(batch):]
		}
	})
}

// pipelined returns the first keys of idx, as many as one request may have a command for, in either protocol. Such a
// request fits the buffers of the connection, so it can be written before a response is read.
func (s *memcachedServer) pipelined(names []string, idx []int) []int {
	size := 0
	for n, i := range idx {
		size += len(names[i]) + binaryHead
		if size > s.pipe.out.Size() || n == pipeBatch {
			return idx[:n]
		}
	}
	return idx
}

// errNoMeta means that a server does not know the command mg.
var errNoMeta = errors.New("it does not know the meta commands")

// probeRecords sets errs[i] for each i of batch, unless it returns an error.
func (s *memcachedServer) probeRecords(ctx context.Context, names []string, batch []int, wanted []base.Expected, errs []error) error {
	if s.access.user != "" || s.lacksMeta() {
		return s.readStamps(ctx, names, batch, wanted, errs)
	}
	unsure, err := s.readDigests(ctx, names, batch, wanted, errs)
	if errors.Is(err, errNoMeta) || hungUp(err) {
		if err := s.readStamps(ctx, names, batch, wanted, errs); err != nil {
			return err
		}
		// The server is up now. The first failure may have been a restart, so only a second one counts.
		if _, err := s.readDigests(ctx, names, batch[:1], wanted, errs); errors.Is(err, errNoMeta) || hungUp(err) {
			s.noMeta.Store(int64(time.Since(s.created) + proxyPause))
		}
		return nil
	}
	if err != nil || len(unsure) == 0 {
		return err
	}
	return s.readStamps(ctx, names, unsure, wanted, errs)
}

// readDigests probes records by their flags and sizes. It returns those that have the right size but no digest,
// because an earlier release wrote them.
func (s *memcachedServer) readDigests(ctx context.Context, names []string, batch []int, wanted []base.Expected, errs []error) (unsure []int, err error) {
	err = s.callAside(ctx, func(c *ownConn) error {
		unsure, c.request = nil, c.request[:0]
		for _, i := range batch {
			c.request = append(append(append(c.request, "mg "...), names[i]...), " f s u\r\n"...)
		}
		if _, err := c.Write(c.request); err != nil {
			return err
		}
		for _, i := range batch {
			flags, size, err := readMetaLine(c.in)
			switch w := &wanted[i]; {
			case isKeyError(err):
				errs[i] = s.failKey(err)
			case err != nil:
				return err
			case size != memcachedOverhead(w.Key.Text)+w.Size, flags != 0 && flags != digest(w.Stamp):
				errs[i] = base.ErrNotFound
			case flags == 0:
				unsure = append(unsure, i)
			default:
				errs[i] = nil
			}
		}
		return nil
	})
	return unsure, err
}

// readMetaLine reads the response to `mg key f s`. The size of a missing item is 0, which no record has.
func readMetaLine(in *bufio.Reader) (flags uint32, size int, err error) {
	line, err := in.ReadSlice('\n')
	if err != nil {
		return 0, 0, err
	}
	line = bytes.TrimRight(line, lineEnd)
	code, rest, _ := bytes.Cut(line, []byte{' '})
	switch string(code) {
	case "EN":
		return 0, 0, nil
	case "SERVER_ERROR":
		return 0, 0, unexpectedLine(line)
	case "HD", "OK": // the first releases of 1.6 send OK
		f, hasFlags := metaNumber(rest, 'f', 32)
		s, hasSize := metaNumber(rest, 's', 31)
		if hasFlags && hasSize {
			return uint32(f), int(s), nil
		}
	}
	return 0, 0, errNoMeta
}

// metaNumber returns the number in the word that begins with a letter.
func metaNumber(words []byte, letter byte, bits int) (n uint64, ok bool) {
	for word := range bytes.SplitSeq(words, []byte{' '}) {
		if len(word) > 0 && word[0] == letter {
			n, err := strconv.ParseUint(string(word[1:]), 10, bits)
			return n, err == nil
		}
	}
	return 0, false
}

// readStamps probes records by reading them. It asks for about memcachedListBytes at a time, because a proxy holds
// all responses in its memory.
func (s *memcachedServer) readStamps(ctx context.Context, names []string, idx []int, wanted []base.Expected, errs []error) error {
	for len(idx) > 0 {
		n := 0
		for size := 0; n < min(len(idx), memcachedBatch) && size < memcachedListBytes; n++ {
			size += wanted[idx[n]].Size
		}
		if err := s.callAside(ctx, func(c *ownConn) error { return c.compareStamps(names, idx[:n], wanted, errs) }); err != nil {
			return err
		}
		idx = idx[n:]
	}
	return nil
}

// compareStamps is one request of readStamps. It holds one value at a time.
func (c *ownConn) compareStamps(names []string, batch []int, wanted []base.Expected, errs []error) error {
	if err := c.sendGets(names, batch, 1); err != nil {
		return err
	}
	for _, i := range batch {
		item, _, err := readValue(c.in, names[i])
		if isKeyError(err) {
			errs[i] = c.server.failKey(err)
			continue
		}
		if err != nil {
			return err
		}
		errs[i] = base.ErrNotFound
		if _, rec, ok := parseMemcachedRecord(item); ok && rec.Stamp == wanted[i].Stamp && len(rec.Value) == wanted[i].Size {
			errs[i] = nil
		}
	}
	return nil
}
