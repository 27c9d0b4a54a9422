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

	"github.com/attunekv/attune/internal/resource/budget"
	"github.com/attunekv/attune/kvadapter/internal/base"
)

// gomemcache reads each value into new memory, which it clears first, and needs stamp and value of a write in one
// slice. For values of Large or more that costs up to a tenth of the CPU time, so they have connections of their own.
// These also read many keys in one round trip, where gomemcache needs one for each line.

// callLarge is callOn for an exchange on such a connection.
func (s *memcachedServer) callLarge(ctx context.Context, own fileKind, exchange func(*ownConn) error) error {
	return s.callOn(ctx, own, func(file fileKind) error {
		if file == sideFile {
			return s.side.use(context.Background(), exchange)
		}
		return s.large.use(context.Background(), exchange)
	})
}

// putLarge stores a record.
func (s *memcachedServer) putLarge(ctx context.Context, name string, w *base.Write, only condition) error {
	s.Puts.Add(1)
	set := &memcachedWrite{command: memcachedSet, conditional: only != condition{}}
	err := s.callLarge(ctx, sideFile, func(c *ownConn) error {
		c.request = appendSetHead(c.request[:0], name, s.exptime(w.Keep), w, only)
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
		failed = s.callLarge(ctx, readFile, batch)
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
