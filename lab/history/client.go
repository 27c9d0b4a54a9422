package history

import (
	"bufio"
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"strconv"
	"strings"
	"time"

	"github.com/attunekv/attune/internal/transport/lookup"
)

// Client is a connection to a memcached. It uses the meta dialect, which returns the versions
// of writes, or the text dialect, which most clients use.
type Client struct {
	conn    net.Conn
	r       *bufio.Reader
	text    bool
	timeout time.Duration
	out     []byte
}

// maxValue is the longest value that a client accepts, in bytes.
const maxValue = 16 << 20

// errValueSize means that a response announces a value whose size is not a number from 0 to maxValue.
var errValueSize = errors.New("invalid size of a value")

// Dial connects to a memcached. A command that takes longer than timeout has the outcome
// Unknown.
func Dial(target Target, text bool, timeout time.Duration) (*Client, error) {
	conn, err := target.Connect(timeout)
	if err != nil {
		return nil, err
	}
	return &Client{conn: conn, r: bufio.NewReader(conn), text: text, timeout: timeout}, nil
}

// Connect returns a connection to t that is ready for commands.
func (t Target) Connect(timeout time.Duration) (net.Conn, error) {
	ctx, cancel := context.WithTimeout(context.Background(), timeout)
	defer cancel()
	if t.Dialer == nil {
		return lookup.Dial(ctx, "tcp", t.Addr)
	}
	return t.Dialer.Dial(ctx, t.Addr)
}

// Close closes the connection.
func (c *Client) Close() { c.conn.Close() }

// Do executes a command. A value that is shorter than size is padded to it. After Unknown or
// Broken the connection cannot be used any more.
func (c *Client) Do(op Op, size int) Outcome {
	_ = c.conn.SetDeadline(time.Now().Add(c.timeout))
	text := c.text || op.touches()
	if text {
		c.out = appendText(c.out[:0], op, size)
	} else {
		c.out = appendMeta(c.out[:0], op, size)
	}
	if _, err := c.conn.Write(c.out); err != nil {
		return Outcome{Value: err.Error()}
	}
	line, err := c.line()
	if err != nil {
		return Outcome{Value: err.Error()}
	}
	if strings.HasPrefix(line, "SERVER_ERROR") {
		return Outcome{Value: line}
	}
	var out Outcome
	var ok bool
	if text {
		out, ok, err = c.textAnswer(op, line)
	} else {
		out, ok, err = c.metaAnswer(op, line)
	}
	switch {
	case err != nil && !errors.Is(err, errValueSize):
		return Outcome{Value: err.Error()}
	case err != nil || !ok:
		return Outcome{Status: Broken, Value: line}
	}
	return out
}

func (c *Client) line() (string, error) {
	line, err := c.r.ReadString('\n')
	if err != nil {
		return "", err
	}
	return strings.TrimRight(line, "\r\n"), nil
}

// block reads a value of size bytes and returns its token.
func (c *Client) block(size string) (string, error) {
	n, err := strconv.Atoi(size)
	if err != nil || n < 0 || n > maxValue {
		return "", errValueSize
	}
	data := make([]byte, n+2)
	if _, err := io.ReadFull(c.r, data); err != nil {
		return "", err
	}
	return unfill(data[:n]), nil
}

// fill appends value and, if it is shorter than size, a separator and repetitions of the value,
// so that a reader detects bytes of another value.
func fill(b []byte, value string, size int) []byte {
	begin := len(b)
	b = append(b, value...)
	if len(value) == 0 || len(value) >= size {
		return b
	}
	b = append(b, '~')
	padding := size - (len(b) - begin)
	return append(b, strings.Repeat(value, padding/len(value)+1)[:padding]...)
}

// unfill returns the token of a padded value. For a corrupt value it returns a text that no command has
// written.
func unfill(data []byte) string {
	i := bytes.IndexByte(data, '~')
	if i <= 0 {
		return strings.TrimRight(string(data), " ") // a decr may leave blanks
	}
	token, rest := data[:i], data[i+1:]
	whole := bytes.Repeat(token, len(rest)/len(token)+1)[:len(rest)]
	if bytes.Equal(rest, whole) {
		return string(token)
	}
	for bytes.HasPrefix(rest, token) {
		rest = rest[len(token):]
	}
	return fmt.Sprintf("torn(%s~%.40s);", token, rest)
}

var metaModes = map[Kind]string{Set: "", CAS: "", Add: " ME", Replace: " MR", Append: " MA", Prepend: " MP"}

func appendMeta(b []byte, op Op, size int) []byte {
	switch op.Kind {
	case Get:
		return fmt.Appendf(b, "mg %s v c%s\r\n", op.Key, op.Read.flag())
	case Delete:
		return fmt.Appendf(b, "md %s\r\n", op.Key)
	case Incr:
		return fmt.Appendf(b, "ma %s v c D%d\r\n", op.Key, op.Delta)
	case Decr:
		return fmt.Appendf(b, "ma %s v c MD D%d\r\n", op.Key, op.Delta)
	case Flush:
		return append(b, "flush_all\r\n"...)
	}
	mode := metaModes[op.Kind]
	if op.Kind == CAS {
		mode = fmt.Sprint(" C", op.Compare)
	}
	if op.TTL != 0 {
		mode += fmt.Sprint(" T", op.TTL)
	}
	return appendBlock(fmt.Appendf(b, "ms %s %d c%s\r\n", op.Key, filled(op, size), mode), op, size)
}

func appendText(b []byte, op Op, size int) []byte {
	switch op.Kind {
	case Get:
		return fmt.Appendf(b, "gets %s\r\n", op.Key)
	case Delete:
		return fmt.Appendf(b, "delete %s\r\n", op.Key)
	case Touch:
		return fmt.Appendf(b, "touch %s %d\r\n", op.Key, op.TTL)
	case Gat:
		return fmt.Appendf(b, "gats %d %s\r\n", op.TTL, op.Key)
	case Incr, Decr:
		return fmt.Appendf(b, "%v %s %d\r\n", op.Kind, op.Key, op.Delta)
	case Flush:
		return append(b, "flush_all\r\n"...)
	case CAS:
		b = fmt.Appendf(b, "cas %s 0 %d %d %d\r\n", op.Key, op.TTL, filled(op, size), op.Compare)
	default:
		b = fmt.Appendf(b, "%v %s 0 %d %d\r\n", op.Kind, op.Key, op.TTL, filled(op, size))
	}
	return appendBlock(b, op, size)
}

// filled returns the length of the value of op. Counters and appended pieces are never padded.
func filled(op Op, size int) int {
	if op.Kind == Append || op.Kind == Prepend || len(tokens(op.Value)) == 0 {
		return len(op.Value)
	}
	return max(len(op.Value), size)
}

func appendBlock(b []byte, op Op, size int) []byte {
	return append(fill(b, op.Value, min(size, filled(op, size))), "\r\n"...)
}

func (c *Client) metaAnswer(op Op, line string) (out Outcome, ok bool, err error) {
	fields := strings.Fields(line)
	if len(fields) == 0 {
		return out, false, nil
	}
	if op.Kind == Flush {
		return Outcome{Status: Flushed}, line == "OK", nil
	}
	flags := fields[1:]
	if fields[0] == "VA" {
		if len(flags) == 0 {
			return out, false, nil
		}
		out.Value, err = c.block(flags[0])
		if err != nil {
			return out, false, err
		}
		flags = flags[1:]
	}
	for _, f := range flags {
		if f[0] == 'c' {
			out.Version, err = strconv.ParseUint(f[1:], 10, 64)
			if err != nil {
				return out, false, nil
			}
		}
	}
	counts := op.Kind == Incr || op.Kind == Decr
	switch fields[0] {
	case "VA":
		out.Status = Hit
		if counts {
			out.Status = Counted
			out.Number, err = strconv.ParseUint(out.Value, 10, 64)
			ok, out.Value = err == nil, ""
			return out, ok, nil
		}
		return out, op.Kind == Get, nil
	case "HD":
		out.Status = Stored
		if op.Kind == Delete {
			out.Status = Deleted
		}
		return out, op.Kind != Get && !counts, nil
	case "EN":
		return Outcome{Status: Miss}, op.Kind == Get, nil
	case "NS":
		return Outcome{Status: NotStored}, op.Kind == Add || op.Kind == Replace || op.Kind == Append || op.Kind == Prepend, nil
	case "EX":
		return Outcome{Status: Exists}, op.Kind == CAS, nil
	case "NF":
		return Outcome{Status: NotFound}, op.Kind == CAS || op.Kind == Delete || counts, nil
	}
	return out, false, nil
}

func (c *Client) textAnswer(op Op, line string) (out Outcome, ok bool, err error) {
	fields := strings.Fields(line)
	if len(fields) == 0 {
		return out, false, nil
	}
	reads := op.Kind == Get || op.Kind == Gat
	conditional := op.Kind == Add || op.Kind == Replace || op.Kind == Append || op.Kind == Prepend
	counts := op.Kind == Incr || op.Kind == Decr
	switch fields[0] {
	case "VALUE":
		if !reads || len(fields) != 5 || fields[1] != op.Key {
			return out, false, nil
		}
		out.Status = Hit
		out.Version, err = strconv.ParseUint(fields[4], 10, 64)
		if err != nil {
			return out, false, nil
		}
		out.Value, err = c.block(fields[3])
		if err != nil {
			return out, false, err
		}
		end, err := c.line()
		return out, end == "END", err
	case "END":
		return Outcome{Status: Miss}, reads, nil
	case "TOUCHED":
		return Outcome{Status: Touched}, op.Kind == Touch, nil
	case "STORED":
		return Outcome{Status: Stored}, conditional || op.Kind == Set || op.Kind == CAS, nil
	case "NOT_STORED":
		return Outcome{Status: NotStored}, conditional, nil
	case "EXISTS":
		return Outcome{Status: Exists}, op.Kind == CAS, nil
	case "NOT_FOUND":
		return Outcome{Status: NotFound}, op.Kind == CAS || op.Kind == Delete || op.Kind == Touch || counts, nil
	case "DELETED":
		return Outcome{Status: Deleted}, op.Kind == Delete, nil
	case "OK":
		return Outcome{Status: Flushed}, op.Kind == Flush, nil
	}
	if counts {
		n, err := strconv.ParseUint(fields[0], 10, 64)
		return Outcome{Status: Counted, Number: n}, err == nil, nil
	}
	return out, false, nil
}

// giveUp makes the pending request time out after the given duration.
func (c *Client) giveUp(after time.Duration) { _ = c.conn.SetDeadline(time.Now().Add(after)) }
