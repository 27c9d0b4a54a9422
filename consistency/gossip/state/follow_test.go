package state

import (
	"testing"

	"github.com/attunekv/attune"
)

func TestWaitingSetFollowsCommands(t *testing.T) {
	incr, decr := attune.Op{Verb: attune.Incr, Delta: 5}, attune.Op{Verb: attune.Decr, Delta: 1}
	touch, gat := attune.Op{Verb: attune.Touch, Exptime: 60}, attune.Op{Verb: attune.Get, Mode: attune.Retime, Exptime: 60}
	replace, extend := attune.Op{Verb: attune.Replace}, attune.Op{Verb: attune.Append}
	for name, c := range map[string]struct {
		ops               []attune.Op
		deleted           bool // between the set and the add
		want              string
		expires, keepsCAS bool
	}{
		"counts":              {ops: []attune.Op{incr, touch, decr}, want: "14", expires: true},
		"gat":                 {ops: []attune.Op{gat}, want: "10", expires: true, keepsCAS: true},
		"replace":             {ops: []attune.Op{incr, replace, incr}, want: "25"},
		"cas of the add":      {ops: []attune.Op{{Verb: attune.Replace, Mode: attune.IfCAS}}, want: "10", keepsCAS: true},
		"append":              {ops: []attune.Op{incr, extend}, want: "10", keepsCAS: true},
		"after a late delete": {ops: []attune.Op{incr, touch}, deleted: true, want: "25", expires: true},
	} {
		ms := newMembers(t, false)
		owner, key := ms[0], ms[0].key("k")
		set := ms[1].execute(attune.Op{Verb: attune.Set, Key: key, Value: []byte("10")})
		if c.deleted {
			ms[2].do(attune.Delete, "k", 0)
		}
		add := owner.execute(attune.Op{Verb: attune.Add, Key: key, Value: []byte("20")})
		owner.receiveFrom(ms[1])
		for _, op := range c.ops {
			op.Key, op.Value, op.Compare = key, []byte("20"), add.Item.CAS
			owner.execute(op)
		}
		exchange(ms)
		for _, m := range ms {
			it, err := m.Replica.Get(t.Context(), key, nil, false)
			expires, keepsCAS := it.Expires != 0, it.CAS == set.Item.CAS
			if string(it.Value) != c.want || expires != c.expires || keepsCAS != c.keepsCAS {
				t.Errorf("%s: member %d has %q, expires %v, keeps the cas %v, error %v", name, m.ID, it.Value, expires, keepsCAS, err)
			}
		}
	}
}
