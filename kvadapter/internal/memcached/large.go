package memcached

import (
	"bufio"
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strconv"

	"github.com/attunekv/attune/internal/budget"
	"github.com/attunekv/attune/kvadapter/internal/base"
)

// gomemcache reads each value into new memory, which it clears first, and needs stamp and value of a write in one
// slice. For values of Large or more that costs up to a tenth of the CPU time, so they have connections of their own.
// These also read many keys in one round trip, where gomemcache needs one for each line.

// errSendApart is the outcome of a call whose unanswered commands must be repeated one by one. It says nothing about
// the health of the server.
var errSendApart = errors.New("the connection has ended within a batch")

// callLarge is callOn for an exchange on such a connection.
func (s *memcachedServer) callLarge(ctx context.Context, own fileKind, n int, exchange func(*ownConn) error) error {
	return s.callOn(ctx, own, n, func(file fileKind) error {
		if file == sideFile {
			return s.side.use(context.Background(), exchange)
		}
		return s.large.use(context.Background(), exchange)
	})
}

// putLarge stores the record of writes[i], and sets errs[i], for each i of idx.
func (s *memcachedServer) putLarge(ctx context.Context, names []string, idx []int, writes []base.Write, only conditions, errs []error) {
	s.Puts.Add(int64(len(idx)))
	sets := make([]*memcachedWrite, len(idx))
	for n, i := range idx {
		w := &writes[i]
		head := appendSetHead(nil, names[i], s.exptime(w.Keep), w, only.of(i))
		sets[n] = &memcachedWrite{request: head, value: w.Record.Value, command: memcachedSet, conditional: only.of(i) != condition{}}
	}
	for rest := sets; len(rest) > 0; {
		batch := firstBatch(rest)
		s.sendLarge(ctx, batch)
		rest = rest[len(batch):]
	}
	for n, i := range idx {
		errs[i] = sets[n].err
	}
}

// sendLarge sends sets of large values in one round trip, and sets the outcome of each. A server may end the connection
// because of one value. That must not fail the others, so those without a response are then sent one by one.
func (s *memcachedServer) sendLarge(ctx context.Context, batch []*memcachedWrite) {
	rest := batch
	err := s.callLarge(ctx, sideFile, len(batch), func(c *ownConn) (err error) {
		rest, err = s.exchangeLarge(c, rest)
		switch {
		case err == nil, noAnswer(err):
			return err
		case len(batch) > 1:
			return errSendApart
		case len(rest) == 0:
			return batch[0].err // the server has refused it, so it is not sent again
		}
		return err
	})
	for i, w := range rest {
		if errors.Is(err, errSendApart) {
			s.sendLarge(ctx, rest[i:i+1])
		} else {
			w.err = err
		}
	}
}

// exchangeLarge sends sets of large values and reads the responses. It returns the unanswered sets and the error.
func (s *memcachedServer) exchangeLarge(c *ownConn, sets []*memcachedWrite) (rest []*memcachedWrite, err error) {
	parts, end := make([][]byte, 0, 3*len(sets)), []byte(lineEnd)
	for _, w := range sets {
		parts = append(parts, w.request, w.value, end)
	}
	if _, err := c.writeParts(parts...); err != nil {
		return sets, err
	}
	return s.readOutcomes(c.in, sets)
}

// getLarge is getMulti for keys of which some have large values, or for more keys than may share a line.
func (s *memcachedServer) getLarge(ctx context.Context, names []string, idx []int, recs []base.Record, errs []error) {
	s.Gets.Add(int64(len(idx)))
	batch := func(c *ownConn) error {
		part, perLine := s.pipelined(names, idx), s.keysPerLine()
		if err := c.sendGets(names, part, perLine); err != nil {
			return err
		}
		for line := range slices.Chunk(part, perLine) {
			switch err := s.readRecords(c.in, names, line, recs, errs); {
			case isKeyError(err) && len(line) == 1:
				recs[line[0]], errs[line[0]] = base.Record{}, s.failKey(err)
			case err != nil:
				return err
			}
			idx = idx[len(line):]
		}
		return nil
	}
	var failed error
	for len(idx) > 0 && failed == nil {
		failed = s.callLarge(ctx, readFile, 1, batch)
	}
	for _, i := range idx {
		recs[i], errs[i] = base.Record{}, failed
	}
}

// readRecords reads the response to a get of names[i] for each i of line. A proxy may send the values in any order.
func (s *memcachedServer) readRecords(in *bufio.Reader, names []string, line []int, recs []base.Record, errs []error) error {
	for _, i := range line {
		recs[i], errs[i] = base.Record{}, base.ErrNotFound
	}
	for range len(line) + 1 {
		head, err := in.ReadSlice('\n')
		if err != nil || string(head) == valuesEnd {
			return err
		}
		var buf [memcachedBatch]int
		asked := buf[:0]
		name, size, _ := parseValueLine(head)
		for _, i := range line {
			if names[i] == string(name) {
				asked = append(asked, i)
			}
		}
		if len(asked) == 0 {
			return unexpectedLine(head)
		}
		item, err := readItem(in, size, lineEnd)
		if err != nil {
			return err
		}
		for _, i := range asked {
			recs[i], errs[i] = s.record(item)
		}
	}
	return errors.New("it answered with more values than were requested")
}

// sendGets asks for names[i] for each i of batch, with a command for each perLine keys.
func (c *ownConn) sendGets(names []string, batch []int, perLine int) error {
	c.request = c.request[:0]
	for line := range slices.Chunk(batch, perLine) {
		c.request = append(c.request, "gets"...)
		for _, i := range line {
			c.request = append(append(c.request, ' '), names[i]...)
		}
		c.request = append(c.request, lineEnd...)
	}
	_, err := c.Write(c.request)
	return err
}

// maxItemBytes is above the size of every record.
const maxItemBytes = 129 << 20

const valuesEnd = "END" + lineEnd

// readValue reads the response to a get of one key. It returns nil for a miss.
func readValue(in *bufio.Reader, name string) (item []byte, cas uint64, err error) {
	line, err := in.ReadSlice('\n')
	if err != nil || string(line) == valuesEnd {
		return nil, 0, err
	}
	found, size, cas := parseValueLine(line)
	if string(found) != name {
		return nil, 0, unexpectedLine(line)
	}
	item, err = readItem(in, size, lineEnd+valuesEnd)
	return item, cas, err
}

// readItem reads the bytes of an item, and the text that must follow them.
func readItem(in *bufio.Reader, size int, trailer string) ([]byte, error) {
	buf := budget.Uncleared(size + len(trailer))
	if _, err := io.ReadFull(in, buf); err != nil {
		return nil, err
	}
	if string(buf[size:]) != trailer {
		return nil, fmt.Errorf("it answered %q after a value", buf[size:])
	}
	return buf[:size], nil
}

// parseValueLine parses a line "VALUE name flags size cas". For any other line, name is nil.
func parseValueLine(line []byte) (name []byte, size int, cas uint64) {
	var words [5][]byte
	rest := bytes.TrimRight(line, lineEnd)
	for i := range words {
		words[i], rest, _ = bytes.Cut(rest, []byte{' '})
	}
	size, err := strconv.Atoi(string(words[3]))
	if string(words[0]) != "VALUE" || err != nil || size < 0 || size > maxItemBytes {
		return nil, 0, 0
	}
	cas, _ = strconv.ParseUint(string(words[4]), 10, 64) // 0 means that there is none
	return words[1], size, cas
}
