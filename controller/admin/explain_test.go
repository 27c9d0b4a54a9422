package admin

import (
	"errors"
	"strings"
	"testing"

	"github.com/attunekv/attune/replica"
)

func TestJudge(t *testing.T) {
	expired := Copy{State: replica.Present, Bytes: replica.InMemory, Version: 9, Expires: 1, TTL: -1500}
	lacking := Copy{State: replica.Present, Bytes: replica.Missing, Version: 9, Stored: 9}
	silent := Copy{State: replica.Present, Bytes: replica.Unknown, Version: 9, Stored: 9, StoreError: "down"}
	has := Copy{State: replica.Present, Bytes: replica.InHot, Version: 9, Stored: 9}
	newer := Copy{State: replica.Present, Bytes: replica.InMemory, Version: 10, Stored: 10}
	for name, c := range map[string]struct {
		own, other Copy
		refused    error
		forgets    bool
		get, why   string
	}{
		"expired":             {own: expired, get: "miss", why: "expired 1.5s ago"},
		"lost":                {own: lacking, other: Copy{State: replica.Absent}, get: "miss", why: "no other controller has it"},
		"lost, one is silent": {own: lacking, other: Copy{Error: "no answer"}, get: "refused", why: "n2 may have it"},
		"the same of a cache": {own: lacking, other: Copy{Error: "no answer"}, forgets: true, get: "miss", why: "n2 may have it"},
		"lost here":           {own: lacking, other: has, get: "hit", why: "comes from n2"},
		"out of reach":        {own: silent, other: newer, get: "refused", why: "down"},
		"out of reach here":   {own: silent, other: has, get: "hit", why: "comes from n2"},
		"behind":              {own: has, other: newer, get: "hit", why: "n2 has a newer version"},
		"not there yet":       {own: Copy{State: replica.Absent}, other: newer, get: "miss", why: "n2 has a newer version"},
		"a peer remembers":    {own: Copy{State: replica.Absent}, other: Copy{Past: replica.Past{Cause: "evicted", Removed: 1}}, get: "miss", why: "ago, for lack of memory"},
		"evicted":             {own: Copy{State: replica.Evicted, Version: 9}, get: "miss", why: "evicted"},
		"flushed":             {own: Copy{State: replica.Flushed, Version: 9}, get: "miss", why: "flush_all"},
		"freed":               {own: Copy{State: replica.Freed, Version: 9}, get: "miss", why: "expired"},
		"no quorum":           {own: has, refused: errors.New("no quorum"), get: "refused", why: "no quorum"},
		"staged":              {own: Copy{State: replica.Present, Bytes: replica.Queued}, get: "hit", why: "queued"},
	} {
		c.own.Controller, c.other.Controller = "n1", "n2"
		x := Explanation{Controller: "n1", Copies: []Copy{c.own, c.other}, forgets: c.forgets}
		x.judge(c.refused)
		if x.Get != c.get || !strings.Contains(x.Why, c.why) {
			t.Errorf("%s: %s, %q", name, x.Get, x.Why)
		}
	}
}
