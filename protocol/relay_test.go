package protocol

import (
	"bytes"
	"errors"
	"reflect"
	"testing"

	"github.com/attunekv/attune"
)

// relayed parses the first request of input. It returns false unless a proxy would pass that on.
func relayed(input []byte) (r *Request, wire []byte, head int, passed bool) {
	p, r := Parser{MaxItem: 1 << 20}, new(Request)
	head, err := p.Next(input, r)
	size := head + max(r.Body+r.Trailer, 0)
	if err != nil || head == 0 || r.Kind != Op || r.TooLarge || r.OfRead() || size > len(input) {
		return nil, nil, 0, false
	}
	if r.Body >= 0 {
		p.SetBody(r, input[head:head+r.Body], input[head+r.Body:size])
	}
	return r, input[:size], head, r.Kind == Op
}

func respond(r *Request, res attune.Result) []byte {
	out, value := r.AppendHead(nil, &res, 0)
	if value != nil {
		out = r.AppendTail(append(out, value...))
	}
	return out
}

// resultsOf returns results that an op can have.
func resultsOf(op *attune.Op) []attune.Result {
	failed := attune.Result{Status: attune.Failed, Err: errors.New("no quorum")}
	success := map[attune.Verb]attune.Status{
		attune.Delete: attune.Deleted, attune.Touch: attune.Touched, attune.Flush: attune.Flushed, attune.Incr: attune.Counted, attune.Decr: attune.Counted,
	}
	switch status, found := success[op.Verb]; {
	case op.Verb == attune.Get:
		return []attune.Result{{Status: attune.Hit, Item: attune.Item{Value: []byte("EN\r\nEND")}}, {Status: attune.Miss}, failed}
	case found:
		return []attune.Result{{Status: status, Number: 7}, {Status: attune.NotFound}, {Status: attune.NonNumeric}, failed}
	}
	return []attune.Result{{Status: attune.Stored}, {Status: attune.NotStored}, {Status: attune.Exists}, {Status: attune.OutOfMemory}, failed}
}

// The loud form of a request is the same op, and always gets one response, of which the client gets what it would have got.
func FuzzRelay(f *testing.F) {
	for _, seed := range []string{
		"set k 0 0 1 noreply\r\nv\r\n", "cas noreply 0 0 1 5 noreply noreply\r\nv\r\n", "delete noreply\r\n", "delete noreply noreply\n",
		"delete k 0 noreply\r\n", "flush_all noreply\r\n", "flush_all 5 noreply\r\n", "flush_prefix noreply noreply\r\n", "incr k 1 noreply\r\n",
		"delete attune:flush:noreply noreply\r\n", "mg q v q k\r\n", "ms k 1 qq Oq\r\nq\r\n", "ma k q v\r\n", "md k q\r\n", "me k q\r\n",
		"\x80\x0d\x00\x01\x00\x00\x00\x00\x00\x00\x00\x01\x01\x02\x03\x04\x00\x00\x00\x00\x00\x00\x00\x00k",
		"\x80\x14\x00\x01\x00\x00\x00\x00\x00\x00\x00\x01\x01\x02\x03\x04\x00\x00\x00\x00\x00\x00\x00\x00k",
	} {
		f.Add([]byte(seed))
	}
	f.Fuzz(func(t *testing.T, input []byte) {
		asked, _, _, passed := relayed(input)
		if !passed {
			return
		}
		changed, wire, head, _ := relayed(bytes.Clone(input))
		request, relay := changed.MakeLoud(wire, head)
		loud, loudWire, _, passed := relayed(request)
		if !passed || len(loudWire) != len(request) || !reflect.DeepEqual(loud.Op, asked.Op) {
			t.Fatalf("%q has become %q", input, request)
		}
		for _, res := range resultsOf(&asked.Op) {
			response := respond(loud, res)
			if size, more, err := relay.Frame(response); size == 0 || size != len(response) || more || err != nil {
				t.Fatalf("the response %q to %q is framed as %d, %v, %v", response, request, size, more, err)
			}
			if _, failed := relay.Failure(response); failed != (res.Status == attune.Failed) {
				t.Errorf("%q counts as a failure: %v", response, failed)
			}
			if got, want := relay.Restore(response), respond(asked, res); !bytes.Equal(got, want) {
				t.Errorf("%q gets %q, want %q", input, got, want)
			}
		}
	})
}

// Framing does not depend on how the bytes arrive, and whatever it accepts can be examined.
func FuzzFrame(f *testing.F) {
	for _, seed := range []string{
		"VALUE k 0 2\r\nhi\r\nEND\r\n", "VA 1 t3\r\nv\r\n", "STAT a b\r\n", "SERVER_ERROR x\r\n", "\n", "VALUE k 0 99999999999\r\n", "NOT_READY login=none why\r\n",
		"\x81\x10\x00\x01\x00\x00\x00\x84\x00\x00\x00\x01\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00k",
	} {
		f.Add([]byte(seed), uint8(3))
	}
	relays := []Relay{{get: true}, {quiet: true}, {listing: true}, {dialect: meta, verb: 'g', quiet: true, get: true}, {dialect: binary, listing: true, quiet: true}}
	f.Fuzz(func(t *testing.T, input []byte, cut uint8) {
		if a, valid := ParseAnnouncement(input); valid && !bytes.ContainsAny(bytes.TrimRight(input, crlf), crlf) {
			if again, _ := ParseAnnouncement(a.Append(nil)); again.Ready != a.Ready || again.Logins != a.Logins {
				t.Errorf("%+v has become %+v", a, again)
			}
		}
		for _, relay := range relays {
			size, more, err := relay.Frame(input)
			early, earlyMore, earlyErr := relay.Frame(input[:min(int(cut), len(input))])
			decided := early > 0 || earlyErr != nil
			if decided && (early != size || earlyMore != more || earlyErr != err) {
				t.Fatalf("%+v frames %q as %d, and its beginning as %d", relay, input, size, early)
			}
			if size == 0 || size > len(input) {
				continue
			}
			part := bytes.Clone(input[:size])
			relay.Failure(part)
			relay.Denied(part)
			relay.Restore(part)
			line := []byte("gets k  a k\r\n")
			ReadFrom(line, AfterKey(line, AfterKey(line, 0, part), part))
		}
	})
}

func TestReadContinuesAfterTheLastValue(t *testing.T) {
	for _, c := range []struct {
		line string
		hits []string
		want string
	}{
		{"get a b c\r\n", []string{"a"}, "get b c\r\n"},
		{"gets a   b  c d\n", []string{"a", "c"}, "gets d\n"},
		{"get get a get b\r\n", []string{"get", "get"}, "get b\r\n"},
		{"get a b \r\n", []string{"b"}, ""},
	} {
		line, at := []byte(c.line), 0
		for _, key := range c.hits {
			at = AfterKey(line, at, []byte("VALUE "+key+" 0 1\r\nv\r\n"))
		}
		if got := ReadFrom(line, at); string(got) != c.want {
			t.Errorf("%q after %q: %q, want %q", c.line, c.hits, got, c.want)
		}
	}
}
