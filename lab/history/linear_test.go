package history

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"github.com/attunekv/attune/test/attunetest"
)

func TestUndecided(t *testing.T) {
	s := begin()
	for i := range 40 { // all concurrent, and the sum does not reveal the order
		s.at(i, Op{Kind: Incr, Delta: 1}, Outcome{})
	}
	s.set(50, "0", 1).incr(51, 30, 2).incr(51, 70, 3)
	if err := linearizableKey("k", s.h, 100_000, ""); !errors.Is(err, ErrUndecided) {
		t.Errorf("have %v", err)
	}
}

// A full cache refuses many adds of a lock, and a delete that has timed out releases it once.
func TestManyOpenCommandsAreDecided(t *testing.T) {
	s := begin().set(1, "first;", 1)
	for i := range 70 {
		s.at(10+i, Op{Kind: Add, Value: fmt.Sprintf("a%d;", i)}, Outcome{}).get(1, "first;", 1)
	}
	s.at(2, Op{Kind: Delete}, Outcome{}).miss(1)
	if err := linearizableKey("k", s.h, 100_000, ""); err != nil {
		t.Errorf("released once: %v", err)
	}
	s.set(1, "second;", 2).miss(1)
	if err := linearizableKey("k", s.h, 100_000, ""); err == nil || !strings.Contains(err.Error(), "is not linearizable") {
		t.Errorf("released twice by one delete: %v", err)
	}
}

func TestSimLinearizableAgainstAllOrders(t *testing.T) {
	attunetest.Slow(t)
	verdicts := make(map[bool]int)
	for seed := range uint64(20_000) {
		h := halfAnswered(rand.New(rand.NewPCG(seed, 0)))
		want := hasOrder(item{}, h)
		verdicts[want]++
		if err := Linearizable(h, ""); (err == nil) != want {
			t.Fatalf("seed %d: an order exists: %v, but the checker returns %v\n%s", seed, want, err, story(h, len(h)))
		}
	}
	if min(verdicts[true], verdicts[false]) < 2000 {
		t.Errorf("the histories are one-sided: %v", verdicts)
	}
}

// halfAnswered returns a short history of one key with arbitrary responses. Half of the commands have none.
func halfAnswered(r *rand.Rand) History {
	responses := map[Kind][]Status{
		Get: {Hit, Miss}, Set: {Stored}, Add: {Stored, NotStored}, Replace: {Stored, NotStored}, Append: {Stored, NotStored},
		Delete: {Deleted, NotFound}, Flush: {Flushed},
	}
	kinds := []Kind{Get, Get, Set, Add, Add, Replace, Append, Delete, Delete, Flush}
	s := begin().set(0, "v0;", 0)
	written := []string{"v0;"}
	for client := 1; client < 9; client++ {
		op := Op{Kind: kinds[r.IntN(len(kinds))]}
		if slices.Contains([]Kind{Set, Add, Replace, Append}, op.Kind) {
			op.Value = fmt.Sprintf("v%d;", client)
			written = append(written, op.Value)
		}
		var out Outcome
		if r.IntN(2) == 0 {
			out.Status = responses[op.Kind][r.IntN(len(responses[op.Kind]))]
		}
		if out.Status == Hit {
			out.Value = written[r.IntN(len(written))]
		}
		s.at(client, op, out).long(r.IntN(2))
	}
	return s.h
}

// hasOrder tries all orders of the commands of h, beginning with the item cur.
func hasOrder(cur item, h History) bool {
	for i, e := range h {
		if slices.ContainsFunc(h, func(other Event) bool { return other.Return < e.Call }) {
			continue
		}
		next, allowed := step(cur, e.Op, e.Out, nil)
		if allowed && hasOrder(next, slices.Delete(slices.Clone(h), i, i+1)) {
			return true
		}
	}
	return h.Answered() == 0
}
