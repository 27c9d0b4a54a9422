package valkey

import (
	"reflect"
	"testing"
)

const clusterNodes = `a 10.0.0.1:6379@16379 myself,master - 0 0 1 connected 0-99 200 [7->-d]
b 10.0.0.2:6379@16379,cache-b master - 0 1700000000000 2 connected 100-199
c 10.0.0.3:6379@16379 slave a 0 1700000000000 1 connected
d 10.0.0.4:6379@16379 master - 0 1700000000000 0 connected
e :0@0 master,fail,noaddr - 0 0 0 disconnected
`

func TestParseClusterNodes(t *testing.T) {
	want := clusterView{id: "a", slots: "0-99 200 [7->-d]", moving: true, holders: []string{"a", "d", "b"}}
	if got := parseClusterNodes(clusterNodes); !reflect.DeepEqual(got, want) || got.slotCount() != 101 {
		t.Errorf("%+v, want %+v", got, want)
	}
}

func FuzzParseClusterNodes(f *testing.F) {
	f.Add(clusterNodes)
	f.Fuzz(func(t *testing.T, text string) {
		if view := parseClusterNodes(text); (view.moving || view.slotCount() > 0) && len(view.holders) == 0 {
			t.Errorf("a slot exists, and no member has one: %+v", view)
		}
	})
}
