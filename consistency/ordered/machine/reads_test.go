package machine

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/internal/report/failure"
)

func (l *leader) get(key string) attune.Op {
	op := l.op(attune.Get, key, "")
	op.Mode = attune.WantValue
	return op
}

func TestOvertakenReadIsAnsweredOnlyIfItsItemIsOlderThanTheRound(t *testing.T) {
	l := newLeaderWithReceipts(t)
	l.decide(true, l.op(attune.Set, "same", "old"), l.op(attune.Set, "changed", "old"))
	l.attempt(time.Minute, number(7, 1, 5), l.op(attune.Delete, "lock", ""), l.get("same"), l.op(attune.Delete, "lock", ""))
	l.apply()
	l.decide(true, l.op(attune.Set, "changed", "new"))
	for _, c := range []struct {
		key       string
		id        attune.WriteID
		firstSent time.Duration
		want      string // empty if the read fails
	}{
		{"same", number(7, 1, 1), time.Minute, "old"},
		{"changed", number(7, 1, 1), time.Minute, ""},
		{"changed", number(7, 1, 6), time.Minute, ""},
		{"changed", number(7, 1, 8), time.Minute, "new"},
		{"changed", number(7, 1, 8), time.Minute, "new"}, // as a read has no receipt
		{"same", number(7, 0, 1), time.Minute, ""},
		{"same", number(7, 1, 1), time.Millisecond, ""},
	} {
		res := l.attempt(c.firstSent, c.id, l.get(c.key))[0]
		l.apply()
		if string(res.Item.Value) != c.want || (res.Err == failure.Overtaken) != (c.want == "") {
			t.Errorf("%+v gets %+v", c, res)
		}
	}
	if l.Replayed > 0 {
		t.Errorf("%d reads have had receipts", l.Replayed)
	}
}

func TestRequestIsRefusedIfTheValuesOfItsRidersAreTooLarge(t *testing.T) {
	l := newLeaderWithReceipts(t)
	const size = 64 << 10
	l.decide(true, l.op(attune.Set, "large", strings.Repeat("v", size)))
	write := []attune.Op{l.op(attune.Set, "k", "v")}
	res := l.attempt(time.Minute, number(7, 1, 1), slices.Concat(write, slices.Repeat([]attune.Op{l.get("large")}, MaxRidingBytes/size+1), write)...)
	l.apply()
	if slices.ContainsFunc(res, func(r attune.Result) bool { return r.Err != failure.Busy }) || l.read(t, "k") != "" {
		t.Errorf("the first write gets %+v", res[0])
	}
}
