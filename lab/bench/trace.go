package bench

import (
	"bufio"
	"bytes"
	"encoding/csv"
	"errors"
	"fmt"
	"io"
	"iter"
	"slices"
	"strconv"
	"strings"

	"github.com/attunekv/attune/internal/files/userinput"
)

// Limits of a line of a trace.
const (
	maxTraceValue = 128 << 20 // bytes
	maxTraceCount = 1_000_000 // repetitions
)

// traceVerbs are the commands of traces, in lower case.
var traceVerbs = map[string]AccessKind{
	"get": LookAside, "gets": LookAside, "gat": LookAside, "gats": LookAside, "get_lease": LookAside, "read": LookAside,
	"set": Write, "add": Write, "replace": Write, "cas": Write, "append": Write, "prepend": Write, "incr": Write, "decr": Write,
	"touch": Write, "set_lease": Write, "put": Write, "write": Write, "update": Write, "insert": Write,
	"delete": Remove, "del": Remove,
}

// columns describes the lines of a trace.
type columns struct {
	separator              rune
	fields                 int // of each line
	key, size, verb, count int // positions; verb and count are -1 if there is none
}

// Trace reads a CSV file: one of Twitter's, or one with a header that names a key and a size, as those of
// libCacheSim and Meta have. A line has at most 64 KiB. An error ends the sequence.
func Trace(r io.Reader) iter.Seq2[Access, error] {
	return func(yield func(Access, error) bool) {
		lines := bufio.NewScanner(userinput.UTF8Reader(r))
		lines.Split(scanLines)
		var cols columns
		number := 1
		fail := func(err error) { yield(Access{}, fmt.Errorf("line %d of the trace: %w", number, err)) }
		for ; lines.Scan(); number++ {
			a, times, err := cols.read(lines.Text())
			if err != nil {
				fail(err)
				return
			}
			for range times {
				if !yield(a, nil) {
					return
				}
			}
		}
		if err := lines.Err(); err != nil {
			fail(err)
		}
	}
}

// scanLines is [bufio.ScanLines] for lines that may also end with \r alone.
func scanLines(data []byte, atEOF bool) (advance int, line []byte, err error) {
	end := bytes.IndexAny(data, "\r\n")
	if end >= 0 && end+1 < len(data) && data[end] == '\r' && data[end+1] != '\n' {
		return end + 1, data[:end], nil
	}
	return bufio.ScanLines(data, atEOF)
}

// read returns the access of a line and how often it occurs, which is never for a header or a blank line. The first
// line with text sets c.
func (c *columns) read(line string) (a Access, times int, err error) {
	if strings.Trim(line, " \t,;") == "" {
		return a, 0, nil
	}
	if c.fields == 0 {
		var isHeader bool
		*c, isHeader, err = columnsOf(line)
		if err != nil || isHeader {
			return a, 0, err
		}
	}
	fields := splitFields(line, c.separator)
	if len(fields) != c.fields {
		return a, 0, fmt.Errorf("want %d columns, as in the first line, have %d", c.fields, len(fields))
	}
	times = 1
	if c.count >= 0 {
		times, err = strconv.Atoi(fields[c.count])
		if err != nil || times < 0 || times > maxTraceCount {
			return a, 0, fmt.Errorf("want an op_count of up to %d, have %.40q", maxTraceCount, fields[c.count])
		}
	}
	a, err = c.access(fields)
	return a, times, err
}

// splitFields returns the fields of a line, without the quotes and blanks around them.
func splitFields(line string, separator rune) []string {
	fields := strings.Split(line, string(separator))
	if strings.Contains(line, `"`) {
		quoted := csv.NewReader(strings.NewReader(line))
		quoted.Comma, quoted.LazyQuotes, quoted.TrimLeadingSpace = separator, true, separator != '\t'
		fields, _ = quoted.Read() // with lazy quotes any line is valid
	}
	for i := range fields {
		fields[i] = strings.TrimSpace(fields[i])
	}
	return fields
}

// columnsOf finds the columns of a trace from its first line.
func columnsOf(line string) (c columns, isHeader bool, err error) {
	for _, separator := range ",\t;" {
		fields := splitFields(strings.ToLower(line), separator)
		find := func(names ...string) int {
			return slices.IndexFunc(fields, func(f string) bool { return slices.Contains(names, strings.Trim(f, "# ")) })
		}
		c = columns{separator, len(fields), find("key", "object", "obj_id", "lbn"), find("size", "obj_size"), find("op"), find("op_count")}
		if find("lbn") >= 0 {
			c.verb = -1 // the op of a disk is a SCSI code, and its cache looks up written blocks, too
		}
		if c.key >= 0 && c.size >= 0 {
			return c, true, nil
		}
		// github.com/twitter/cache-trace has no header: time, key, size of the key, size of the value, client, command, TTL.
		c.key, c.size, c.verb, c.count = 1, 3, 5, -1
		if c.fields > c.verb {
			return c, false, nil
		}
	}
	return columns{}, false, errors.New("want Twitter's seven columns, or a header with the columns key and size")
}

func (c *columns) access(fields []string) (Access, error) {
	size, err := strconv.Atoi(fields[c.size])
	if err != nil || size < 0 || size > maxTraceValue {
		return Access{}, fmt.Errorf("want a size of up to 128 MiB in bytes, have %.40q", fields[c.size])
	}
	if c.verb < 0 {
		return Access{LookAside, fields[c.key], size}, nil
	}
	kind, known := traceVerbs[strings.ToLower(fields[c.verb])]
	if !known {
		return Access{}, fmt.Errorf("want a command such as get, set or delete, have %.40q", fields[c.verb])
	}
	if kind == LookAside && size == 0 { // it was a miss, so the size is unknown
		kind = Read
	}
	return Access{kind, fields[c.key], size}, nil
}
