package machine

import (
	"fmt"
	"reflect"
	"testing"
)

// A state can be read back with any number of Members: a controller that cannot read a snapshot can
// never join.
func TestStateIsReadAsItWasWritten(t *testing.T) {
	for _, members := range []int{0, 1, 7, 5000} {
		was := State{Time: 1_800_000_000_000, Version: 1 << 60, FlushAt: 5, Formed: true, Members: make(map[uint64]string)}
		for i := range members {
			was.Members[uint64(i)<<40] = fmt.Sprint("n", i)[:i%3] // and no name at all
		}
		var is State
		rest, err := is.decode(append(was.Encode(nil), "rest"...))
		if err != nil || string(rest) != "rest" || !reflect.DeepEqual(is, was) {
			t.Errorf("%d members: %v, then %q", members, err, rest)
		}
	}
}

// Input from a peer or a disk is decoded or rejected; a decoded state survives a round trip.
func FuzzState(f *testing.F) {
	st := State{Time: 1, Version: 2, FlushAt: 3, Formed: true, Members: map[uint64]string{1: "a", 2: ""}}
	f.Add(st.Encode(nil))
	f.Add((&State{}).Encode(nil))
	f.Fuzz(func(t *testing.T, data []byte) {
		var st, again State
		rest, err := st.decode(data)
		if err != nil {
			return
		}
		if len(rest) > len(data) || len(st.Members) > len(data) {
			t.Fatalf("%d bytes made %d members and left %d bytes", len(data), len(st.Members), len(rest))
		}
		rest, err = again.decode(st.Encode(nil))
		if err != nil || len(rest) > 0 || !reflect.DeepEqual(again, st) {
			t.Fatalf("%+v was read back as %+v: %v", st, again, err)
		}
	})
}
