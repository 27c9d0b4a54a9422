package repair

import "testing"

func TestPolicy(t *testing.T) {
	none, all, missing := plan{none, false}, plan{everything, true}, plan{checked, true}
	tryAll, tryMissing := plan{everything, false}, plan{checked, false}
	tryRecorded := plan{recorded, false}
	for _, c := range []struct {
		Arrival
		want [3]plan // in memory, on disk, on cache servers
	}{
		{Arrival{}, [3]plan{all, all, tryMissing}},
		{Arrival{Sharded: true}, [3]plan{all, all, missing}},
		{Arrival{Reconciled: true}, [3]plan{tryRecorded, tryAll, none}},
		{Arrival{Reconciled: true, Returned: true}, [3]plan{none, none, none}},
		{Arrival{Reconciled: true, Sharded: true}, [3]plan{tryRecorded, missing, missing}},
		{Arrival{Reconciled: true, Sharded: true, Returned: true}, [3]plan{none, tryMissing, tryMissing}},
	} {
		a := &c.Arrival
		if got := [3]plan{choose(a, true, false), choose(a, false, false), choose(a, false, true)}; got != c.want {
			t.Errorf("%+v: %v, want %v", *a, got, c.want)
		}
	}
}
