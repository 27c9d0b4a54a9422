package memcached

import (
	"errors"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/attunekv/attune/kvadapter/internal/base"
)

// outcomeList is a Receiver that describes each outcome.
type outcomeList []string

func (o *outcomeList) Retry(int) { *o = append(*o, "retry") }

func (o *outcomeList) Receive(_ int, rec base.Record, err error) {
	switch {
	case errors.Is(err, base.ErrNotFound):
		*o = append(*o, "miss")
	case err != nil:
		*o = append(*o, "error")
	default:
		*o = append(*o, string(rec.Value))
	}
}

// outcomesOf returns what becomes of "gets a b a" and "gets c" if the response arrives in pieces of a size, and then ends.
func outcomesOf(t *testing.T, response string, piece int) (outcomes outcomeList) {
	p := pipelinedGets{server: new(memcachedServer)}
	for _, line := range []string{"a b a", "c"} {
		for name := range strings.FieldsSeq(line) {
			p.add(pendingGet{name: name, backend: new(Store), to: &outcomes})
		}
		if request := string(p.appendRequest(nil, time.Now())); request != "gets "+line+lineEnd {
			t.Fatalf("the request is %q", request)
		}
	}
	var rest []byte
	for input := range slices.Chunk([]byte(response), piece) {
		var err error
		rest, err = p.parse(append(rest, input...))
		if err != nil {
			break
		}
		if len(rest) > maxReplyLine+maxSmallItem+len(lineEnd) {
			t.Fatalf("%d bytes are kept", len(rest))
		}
	}
	p.retryAll()
	return outcomes
}

func TestPipelinedGets(t *testing.T) {
	a, b, c := valueOf("a"), valueOf("b"), valueOf("c")
	const none = "retry retry retry retry"
	for name, row := range map[string]struct{ response, want string }{
		"hits":                  {a + b + a + valuesEnd + c + valuesEnd, "a b a c"},
		"any order, and once":   {b + a + valuesEnd + valuesEnd, "a b a miss"},
		"not a record":          {"VALUE a 0 0\r\n\r\n" + b + valuesEnd + valuesEnd, "miss b miss miss"},
		"an error for one key":  {a + valuesEnd + "SERVER_ERROR busy\r\n", "a miss a error"},
		"an error for several":  {a + "SERVER_ERROR busy\r\n" + valuesEnd, none},
		"no memory":             {a + valuesEnd + "SERVER_ERROR out of memory reading request\r\n", "a miss a retry"},
		"a key of another line": {c + valuesEnd + valuesEnd, none},
		"a wrong length":        {"VALUE a 0 1\r\nxyz" + valuesEnd, none},
		"a large value":         {"VALUE a 0 50000\r\n" + strings.Repeat("x", 50_000) + lineEnd + valuesEnd, none},
		"an endless line":       {strings.Repeat("x", 50_000), none},
		"too many responses":    {strings.Repeat(valuesEnd, 3), "miss miss miss miss"},
	} {
		for _, piece := range []int{1, 7, 1 << 20} {
			if got := strings.Join(outcomesOf(t, row.response, piece), " "); got != row.want {
				t.Errorf("%s, in pieces of %d: %q, want %q", name, piece, got, row.want)
			}
		}
	}
}

// Each get has one outcome, which does not depend on how the response is divided.
func FuzzPipelinedGets(f *testing.F) {
	f.Add(valueOf("b")+valuesEnd+valueOf("c")+valuesEnd, uint8(3))
	f.Fuzz(func(t *testing.T, response string, piece uint8) {
		whole, divided := outcomesOf(t, response, len(response)+1), outcomesOf(t, response, int(piece)+1)
		if len(whole) != 4 || !slices.Equal(whole, divided) {
			t.Errorf("%q at once, and %q in pieces", whole, divided)
		}
	})
}
