package machine

import (
	"fmt"
	"slices"
	"strconv"
	"testing"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/consistency/codec"
)

// pair holds the values of the keys "a" and "b". The empty string stands for a missing item.
type pair [2]string

// after returns the state after an op on one memcached, and the op's status.
func (p pair) after(op attune.Op) (pair, attune.Status) {
	value := &p[op.Key.Text[0]-'a']
	switch {
	case op.Verb == attune.Delete && *value == "":
		return p, attune.NotFound
	case op.Verb == attune.Delete:
		*value = ""
		return p, attune.Deleted
	case op.Verb == attune.Set, op.Verb == attune.Add && *value == "":
		*value = string(op.Value)
	case op.Verb == attune.Append && *value != "":
		*value += string(op.Value)
	case op.Verb == attune.Incr && *value == "":
		return p, attune.NotFound
	case op.Verb == attune.Incr:
		number, _ := strconv.Atoi(*value) // every value is a number without leading zeros
		*value = strconv.Itoa(number + 1)
		return p, attune.Counted
	default:
		return p, attune.NotStored
	}
	return p, attune.Stored
}

// request holds the ops of one connection, and their results.
type request struct {
	ops     []attune.Op
	results []attune.Result
}

func requestOf(ops ...attune.Op) request { return request{ops, make([]attune.Result, len(ops))} }

// explains reports whether one memcached in state p can give the requests their results, pass through the states in
// their order, and end in the last of them.
func (p pair) explains(requests []request, states []pair) bool {
	for len(states) > 1 && states[0] == p {
		states = states[1:]
	}
	finished := true
	for i, r := range requests {
		if len(r.ops) == 0 {
			continue
		}
		finished = false
		next, status := p.after(r.ops[0])
		rest := slices.Clone(requests)
		rest[i] = request{r.ops[1:], r.results[1:]}
		if status == r.results[0].Status && next.explains(rest, states) {
			return true
		}
	}
	return finished && slices.Equal(states, []pair{p})
}

// statesOfBatch decides the requests in one batch, applies it, and returns the state after each of its records.
func (l *leader) statesOfBatch(t *testing.T, requests ...request) (states []pair) {
	t.Helper()
	l.Begin(testTime)
	for _, r := range requests {
		l.Decide(r.ops, r.results, nil)
	}
	l.Propose(true, func(entries []*Entry) bool {
		l.log = slices.Clone(entries)
		return true
	})
	for _, e := range l.log {
		reader, err := codec.Open(e.Data)
		if err != nil {
			t.Fatal(err)
		}
		for rec := new(codec.Record); reader.Next(rec); {
			if key := &rec.Change.Key; key.Text != nil {
				key.Hash = l.replica.Hash(key.Text)
			}
			l.machine.applyRecord(rec, len(e.Data))
			states = append(states, pair{l.read(t, "a"), l.read(t, "b")})
		}
		l.Applied(e)
	}
	l.log = nil
	return states
}

func (l *leader) read(t *testing.T, key string) string {
	t.Helper()
	item, err := l.replica.Get(t.Context(), l.op(attune.Get, key, "").Key, nil, false)
	if err != nil {
		t.Fatal(err)
	}
	return string(item.Value)
}

// A client can read between any two records, and a new leader may have only the first entries of a batch.
// This tries all sequences of four ops, divided among connections in every way.
func TestEveryPrefixOfABatchKeepsTheOrderOfEachConnection(t *testing.T) {
	verbs := []attune.Verb{attune.Set, attune.Delete, attune.Add, attune.Incr, attune.Append}
	verbNames, keys := []string{"set", "delete", "add", "incr", "append"}, []string{"a", "b"}
	const length, choices = 4, 10
	start := pair{"9", ""}
	l := newLeader(t)
	for sequence := range choices * choices * choices * choices {
		for cuts := range 1 << (length - 1) {
			var requests []request
			var ops []attune.Op
			var names []string
			for i, rest := 0, sequence; i < length; i, rest = i+1, rest/choices {
				verb, key := rest%choices/len(keys), keys[rest%len(keys)]
				ops = append(ops, l.op(verbs[verb], key, strconv.Itoa(i+1)))
				names = append(names, verbNames[verb], key)
				if endsRequest := cuts>>i&1 == 1 || i == length-1; endsRequest {
					requests = append(requests, requestOf(ops...))
					names = append(names, "|")
					ops = nil
				}
			}
			l.decide(true, l.op(attune.Set, "a", start[0]), l.op(attune.Delete, "b", ""))
			l.apply()
			states := append([]pair{start}, l.statesOfBatch(t, requests...)...)
			if !start.explains(requests, states) || l.machine.Refused != 0 {
				t.Fatalf("%v: the states are %q, and %d changes did not hold", names, states, l.machine.Refused)
			}
		}
	}
}

func TestWritesOfSeveralConnectionsShareRecords(t *testing.T) {
	l := newLeader(t)
	sets := requestOf(l.op(attune.Set, "a", "0"), l.op(attune.Set, "b", "0"))
	incrA, incrB := l.op(attune.Incr, "a", ""), l.op(attune.Incr, "b", "")
	states := l.statesOfBatch(t, sets, requestOf(incrB), requestOf(incrA), requestOf(incrA, incrB))
	if want := []pair{{"2", ""}, {"2", "2"}}; !slices.Equal(states, want) {
		t.Errorf("the states are %q, want %q", states, want)
	}
}

// Each of these ops would otherwise put the whole value into the log again.
func TestChangesThatRepeatALongValueShareARecord(t *testing.T) {
	const old = "1 has 21 bytes in all"
	for verb, last := range map[attune.Verb]string{
		attune.Append: old + "xx", attune.Prepend: "xx" + old, attune.Incr: fmt.Sprintf("%-*d", len(old), 3),
	} {
		l := newLeader(t)
		l.decide(true, l.op(attune.Set, "a", old))
		l.apply()
		change := l.op(verb, "a", "x")
		if verb == attune.Incr {
			change.Value = nil
		}
		states := l.statesOfBatch(t, requestOf(change, l.op(attune.Set, "b", "busy"),
			l.op(attune.Set, "item", "v"), change, l.op(attune.Set, "b", "done")))
		// The sets still have a record each, in their order.
		if want := []pair{{last, ""}, {last, "busy"}, {last, "busy"}, {last, "done"}}; !slices.Equal(states, want) {
			t.Errorf("verb %d: the states are %q, want %q", verb, states, want)
		}
	}
}

func TestLongestCounterKeepsItsOrder(t *testing.T) {
	l := newLeader(t)
	l.decide(true, l.op(attune.Set, "a", "10000000000000000000"))
	l.apply()
	incr := l.op(attune.Incr, "a", "")
	states := l.statesOfBatch(t, requestOf(incr, l.op(attune.Set, "b", "v"), incr))
	want := []pair{{"10000000000000000001", ""}, {"10000000000000000001", "v"}, {"10000000000000000002", "v"}}
	if !slices.Equal(states, want) {
		t.Errorf("the states are %q, want %q", states, want)
	}
}

// The list appears after both items, and is in the log once.
func TestLastWritesOfPipelinesShareARecord(t *testing.T) {
	l := newLeader(t)
	l.decide(true, l.op(attune.Set, "a", "0"))
	l.apply()
	states := l.statesOfBatch(t,
		requestOf(l.op(attune.Set, "item", "v"), l.op(attune.Append, "a", "1")),
		requestOf(l.op(attune.Set, "b", "v"), l.op(attune.Append, "a", "2")))
	if want := []pair{{"0", ""}, {"0", "v"}, {"012", "v"}}; !slices.Equal(states, want) {
		t.Errorf("the states are %q, want %q", states, want)
	}
}

// The last write creates the item only because of the flush, so its value must not appear before the flush.
func TestWriteDoesNotOvertakeTheFlushOfAPrefix(t *testing.T) {
	const value = "more bytes than any counter"
	for verb, mode := range map[attune.Verb]attune.Mode{attune.Add: 0, attune.Append: attune.Vivify} {
		l := newLeader(t)
		create := l.op(verb, "a", value)
		create.Mode = mode
		states := l.statesOfBatch(t, requestOf(l.op(attune.Set, "a", "1")), requestOf(l.op(attune.Flush, "a", "")), requestOf(create))
		if want := []pair{{"1", ""}, {"", ""}, {value, ""}}; !slices.Equal(states, want) {
			t.Errorf("verb %d: the states are %q, want %q", verb, states, want)
		}
	}
}
