package bench

import (
	"encoding/csv"
	"errors"
	"fmt"
	"io"
	"iter"
	"math/rand/v2"
	"slices"
	"strconv"
	"strings"
)

// An Access is one request of a load whose misses are counted.
type Access struct {
	Kind AccessKind
	Key  string
	Size int // of the value
}

// AccessKind is what an [Access] does.
type AccessKind uint8

// The kinds of accesses.
const (
	LookAside AccessKind = iota // a get, and after a miss a set
	Read                        // a get alone
	Write
	Remove
)

// maxTraceValue is the largest value of a trace, in bytes.
const maxTraceValue = 128 << 20

// Skewed generates n look-aside reads of keys by a zipf law. A key always has the same size.
func Skewed(n, keys int64, exponent float64, sizes Sizes, seed uint64) iter.Seq2[Access, error] {
	return func(yield func(Access, error) bool) {
		law, rng := newZipf(keys, exponent), rand.New(rand.NewPCG(seed, 0))
		for range n {
			key := law.draw(rng)
			size := sizes.Min + rand.New(rand.NewPCG(seed, uint64(key))).IntN(sizes.Max-sizes.Min+1)
			if !yield(Access{LookAside, strconv.FormatInt(key, 10), size}, nil) {
				return
			}
		}
	}
}

// columns are the positions of fields in the lines of a trace; verb is -1 if there is none.
type columns struct{ key, size, verb int }

// twitterColumns are the columns of github.com/twitter/cache-trace, which has no header: time, key, size of
// the key, size of the value, client, command, TTL.
var twitterColumns = columns{key: 1, size: 3, verb: 5}

// Trace reads a CSV file: one of Twitter's, or one with a header that names a key and a size, as those of
// libCacheSim have. An error ends the sequence.
func Trace(r io.Reader) iter.Seq2[Access, error] {
	return func(yield func(Access, error) bool) {
		lines := csv.NewReader(r)
		lines.TrimLeadingSpace, lines.LazyQuotes, lines.ReuseRecord = true, true, true
		cols := twitterColumns
		for number := 1; ; number++ {
			fields, err := lines.Read()
			if errors.Is(err, io.EOF) {
				return
			}
			if err == nil && number == 1 {
				if named, ok := header(fields); ok {
					cols = named
					continue
				}
			}
			var a Access
			if err == nil {
				a, err = cols.access(fields)
			}
			if err != nil {
				yield(Access{}, fmt.Errorf("line %d of the trace: %w", number, err))
				return
			}
			if !yield(a, nil) {
				return
			}
		}
	}
}

func header(fields []string) (columns, bool) {
	find := func(names ...string) int {
		return slices.IndexFunc(fields, func(f string) bool { return slices.Contains(names, strings.Trim(f, "# ")) })
	}
	cols := columns{key: find("key", "object", "obj_id", "lbn"), size: find("size", "obj_size"), verb: -1}
	return cols, cols.key >= 0 && cols.size >= 0
}

func (c columns) access(fields []string) (Access, error) {
	if len(fields) <= max(c.key, c.size, c.verb) {
		return Access{}, errors.New("want Twitter's seven columns, or a header with the columns key and size")
	}
	size, err := strconv.Atoi(fields[c.size])
	if err != nil || size < 0 || size > maxTraceValue {
		return Access{}, fmt.Errorf("want a size of up to 128 MiB in bytes, have %.40q", fields[c.size])
	}
	a := Access{LookAside, fields[c.key], size}
	if c.verb < 0 {
		return a, nil
	}
	switch fields[c.verb] {
	case "get", "gets":
		if size == 0 { // it was a miss, so the size is unknown
			a.Kind = Read
		}
	case "delete":
		a.Kind = Remove
	default:
		a.Kind = Write
	}
	return a, nil
}
