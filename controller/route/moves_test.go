package route

import (
	"testing"
	"time"

	"github.com/attunekv/attune/consistency/placement"
)

func TestOnlyKeysThatChangeTheirShardsHaveMoved(t *testing.T) {
	space := func(prefix string, first int) placement.Space {
		return placement.Space{Prefix: prefix, First: first}
	}
	rest := space("", 1)
	var all moves
	var was *placement.Map
	for step, c := range []struct {
		change  string
		version uint64
		shards  int
		spaces  placement.Spaces
		want    [3]int64 // the steps at which k, a:k and a:b:k have last moved
	}{
		{"the start", 1, 1, placement.Spaces{rest}, [3]int64{0, 0, 0}},
		{"a new keyspace", 2, 2, placement.Spaces{space("a:b:", 2), rest}, [3]int64{0, 0, 1}},
		{"one around it", 3, 3, placement.Spaces{space("a:b:", 2), space("a:", 3), rest}, [3]int64{0, 2, 1}},
		{"two changes of options", 5, 3, placement.Spaces{space("a:b:", 2), space("a:", 3), rest}, [3]int64{0, 2, 1}},
		{"a removal", 6, 3, placement.Spaces{space("a:", 3), rest}, [3]int64{0, 2, 4}},
		{"an option", 7, 3, placement.Spaces{space("a:", 3), rest}, [3]int64{0, 2, 4}},
		{"a keyspace that has come and gone", 9, 4, placement.Spaces{space("a:", 3), rest}, [3]int64{6, 6, 6}},
		{"a first piece", 10, 5, placement.Spaces{space("a:", 3), {First: 5, Moved: 1}, rest}, [3]int64{7, 6, 6}},
		{"two more", 12, 5, placement.Spaces{space("a:", 3), {First: 5, Moved: 3}, rest}, [3]int64{8, 6, 6}},
		{"the last", 13, 5, placement.Spaces{space("a:", 3), space("", 5)}, [3]int64{9, 6, 6}},
	} {
		next := &placement.Map{Version: c.version, Shards: make([]placement.Shard, c.shards), Spaces: c.spaces}
		all = all.after(was, next, time.Unix(int64(step), 0))
		was = next
		have := [3]int64{all.of("k").Unix(), all.of("a:k").Unix(), all.of("a:b:k").Unix()}
		if have != c.want || all.latest.Unix() != max(have[0], have[1], have[2]) {
			t.Errorf("after %s: have %v and %d, want %v", c.change, have, all.latest.Unix(), c.want)
		}
	}
}
