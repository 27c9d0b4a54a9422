package kvadapter

import (
	"bufio"
	"bytes"
	"context"
	"fmt"
	"io"
	"strconv"

	"github.com/attunekv/attune/internal/budget"
)

// gomemcache reads each value into new memory, which it clears first, and needs stamp and value of a write in one
// slice. For values of Large or more that costs up to a tenth of the CPU time, so they have connections of their own.

// callLarge is call for an exchange on such a connection.
func (s *memcachedServer) callLarge(ctx context.Context, exchange func(*ownConn) error) error {
	return s.call(ctx, func() error { return s.large.use(context.Background(), exchange) })
}

// putLarge stores a record.
func (s *memcachedServer) putLarge(ctx context.Context, name string, w *Write) error {
	s.puts.Add(1)
	set := &memcachedWrite{command: memcachedSet, conditional: w.only != condition{}}
	err := s.callLarge(ctx, func(c *ownConn) error {
		c.request = appendSetHead(c.request[:0], name, s.exptime(w.Keep), w)
		if _, err := c.writeParts(c.request, w.Record.Value, []byte(lineEnd)); err != nil {
			return err
		}
		_, err := s.readOutcomes(c.in, []*memcachedWrite{set})
		if err != nil && set.err != nil {
			return set.err // the server has refused it, so it is not sent again
		}
		return err
	})
	if set.err != nil {
		return set.err
	}
	return err
}

// largeBatch is the number of gets that are sent together. With the longest keys they fit into pipeTLSBuffer.
const largeBatch = 24

// getLarge is getMulti for keys of which some have large values.
func (s *memcachedServer) getLarge(ctx context.Context, names []string, idx []int, recs []Record, errs []error) {
	s.gets.Add(int64(len(idx)))
	batch := func(c *ownConn) error {
		part := idx[:min(len(idx), largeBatch)]
		if err := c.sendGets(names, part); err != nil {
			return err
		}
		for _, i := range part {
			item, _, err := readValue(c.in, names[i])
			if err != nil {
				return err
			}
			recs[i], errs[i] = Record{}, ErrNotFound
			if item != nil {
				recs[i], errs[i] = s.record(item)
			}
			idx = idx[1:]
		}
		return nil
	}
	var failed error
	for len(idx) > 0 && failed == nil {
		failed = s.callLarge(ctx, batch)
	}
	for _, i := range idx {
		recs[i], errs[i] = Record{}, failed
	}
}

// sendGets asks for names[i] for each i of batch. Each key has its own command, so that each has a response.
func (c *ownConn) sendGets(names []string, batch []int) error {
	c.request = c.request[:0]
	for _, i := range batch {
		c.request = append(append(append(c.request, "gets "...), names[i]...), lineEnd...)
	}
	_, err := c.Write(c.request)
	return err
}

// maxItemBytes is above the size of every record.
const maxItemBytes = 129 << 20

// readValue reads the response to a get of one key. It returns nil for a miss.
func readValue(in *bufio.Reader, name string) (item []byte, cas uint64, err error) {
	const end, trailer = "END" + lineEnd, lineEnd + "END" + lineEnd
	line, err := in.ReadSlice('\n')
	if err != nil || string(line) == end {
		return nil, 0, err
	}
	size, cas, ok := parseValueLine(line, name)
	if !ok {
		return nil, 0, fmt.Errorf("it answered %.80q", bytes.TrimRight(line, lineEnd))
	}
	buf := budget.Uncleared(size + len(trailer))
	if _, err := io.ReadFull(in, buf); err != nil {
		return nil, 0, err
	}
	if string(buf[size:]) != trailer {
		return nil, 0, fmt.Errorf("it answered %q after a value", buf[size:])
	}
	return buf[:size], cas, nil
}

// parseValueLine returns the size and the cas in a line "VALUE name flags size cas".
func parseValueLine(line []byte, name string) (size int, cas uint64, ok bool) {
	words := bytes.Split(bytes.TrimRight(line, lineEnd), []byte{' '})
	if len(words) < 4 || string(words[0]) != "VALUE" || string(words[1]) != name {
		return 0, 0, false
	}
	if len(words) > 4 {
		cas, _ = strconv.ParseUint(string(words[4]), 10, 64) // 0 means that there is none
	}
	size, err := strconv.Atoi(string(words[3]))
	return size, cas, err == nil && size >= 0 && size <= maxItemBytes
}
