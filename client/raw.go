package client

import (
	"bufio"
	"bytes"
	"context"
	"fmt"
	"io"
	"strconv"
)

const (
	maxLine  = 8 << 10 // bytes in a response line; the longest lines contain a key of 250 bytes
	maxBlock = 1 << 30 // bytes in a data block: the largest item size that memcached can be configured for
)

// rawConn is a connection of Raw.
type rawConn struct {
	*conn
	r *bufio.Reader
}

// Raw sends a request unchanged, line ends and data blocks included, to the current controller.
// It calls each for every response line, without its line end, until that returns false. After
// a VA or VALUE line, block is the data block; otherwise it is nil. Both are valid only during
// the call.
//
// The caller must recognize the last response. For meta commands, which may have no response,
// append "mn\r\n" to the request and stop at MN.
//
// A line ERROR, CLIENT_ERROR or SERVER_ERROR is returned as an error, see [ErrorLine], and no
// further line is read. Other errors are as in the package comment. If ctx ends, the connection
// is closed and the cause of ctx is returned. Nothing is repeated. Each step, the write and
// every response, may take Timeout.
func (c *Client) Raw(ctx context.Context, request []byte, each func(line, block []byte) (more bool)) error {
	rc, err := c.rawConn(ctx)
	if err != nil {
		return err
	}
	nc := rc.Conn
	stop := context.AfterFunc(ctx, func() { nc.Close() })
	err = rc.roundTrip(request, each)
	if !stop() { // the connection is closed, or being closed
		nc.Close()
		if err != nil {
			return context.Cause(ctx)
		}
		return nil
	}
	if err != nil || rc.r.Buffered() > 0 {
		nc.Close()
		return err
	}
	c.setIdle(rc)
	return nil
}

// rawConn takes the idle connection, or dials. The connection is ready for a request.
func (c *Client) rawConn(ctx context.Context) (*rawConn, error) {
	c.mu.Lock()
	rc := c.idle
	c.idle = nil
	c.mu.Unlock()
	if rc == nil {
		cn, err := c.connect(ctx)
		if err != nil {
			return nil, err
		}
		rc = &rawConn{cn, bufio.NewReaderSize(cn, maxLine)}
	} else if err := rc.ready(ctx); err != nil {
		rc.Close()
		return nil, err
	}
	rc.busy = true
	return rc, nil
}

// setIdle makes rc, which may be nil, the idle connection, and closes the previous one. So if several calls of
// Raw run concurrently, only one of their connections is kept.
func (c *Client) setIdle(rc *rawConn) {
	c.mu.Lock()
	old := c.idle
	c.idle = rc
	c.mu.Unlock()
	if old != nil {
		old.Close()
	}
}

// roundTrip writes request and passes the responses to each, as described at Raw.
func (rc *rawConn) roundTrip(request []byte, each func(line, block []byte) bool) error {
	if err := rc.extendDeadline(); err != nil {
		return err
	}
	if _, err := rc.Write(request); err != nil {
		return err
	}
	for {
		if err := rc.extendDeadline(); err != nil {
			return err
		}
		line, err := rc.r.ReadSlice('\n')
		if err != nil {
			return err
		}
		line = bytes.TrimRight(line, "\r\n")
		if isErrorLine(string(line)) {
			return errorLine(line)
		}
		block, err := rc.block(&line)
		if err != nil {
			return err
		}
		if !each(line, block) {
			return nil
		}
	}
}

// block reads the data block that follows a VA or VALUE line; after other lines it returns nil. Reading
// overwrites the buffer that contains line, so block first replaces *line by a copy.
func (rc *rawConn) block(line *[]byte) ([]byte, error) {
	fields := bytes.Fields(*line)
	var size []byte
	switch {
	case len(fields) >= 2 && string(fields[0]) == "VA":
		size = fields[1]
	case len(fields) >= 4 && string(fields[0]) == "VALUE":
		size = fields[3]
	default:
		return nil, nil
	}
	n, err := strconv.ParseUint(string(size), 10, 31)
	if err != nil || n > maxBlock {
		return nil, fmt.Errorf("response %q has no valid length", *line)
	}
	*line = bytes.Clone(*line)
	block := make([]byte, n+2)
	if _, err := io.ReadFull(rc.r, block); err != nil {
		return nil, err
	}
	block, ok := bytes.CutSuffix(block, []byte("\r\n"))
	if !ok {
		return nil, fmt.Errorf("data block of response %q does not end after %d bytes", *line, n)
	}
	return block, nil
}
