package verify

import (
	"fmt"
	"testing"
)

func TestOnlyADividedKeyspaceLosesItsOrder(t *testing.T) {
	cluster := func(shards int, keyspaces ...string) divisions {
		all := map[string]string{"level": "linearizable", "shards": fmt.Sprint(shards)}
		for i, spec := range keyspaces {
			all[fmt.Sprint("keyspace_", i+1)] = spec
		}
		return divisions{divisionIn(all)}
	}
	one, two := cluster(1), cluster(2, "lock: shards=1", `"" shards=1`)
	for name, c := range map[string]struct {
		before, after divisions
		locks, others bool
	}{
		"nothing changes":            {two, two, false, false},
		"the only shard is divided":  {one, cluster(4), true, true},
		"a keyspace is added":        {one, two, false, false},
		"one with shards is added":   {one, cluster(4, "lock: shards=3", `"" shards=1`), true, false},
		"the other keys are divided": {two, cluster(5, "lock: shards=1", `"" shards=4`), false, true},
		"they follow three servers":  {two, cluster(7, "lock: shards=1", `"" shards=4 client-hashing=memcached://a:1,b:1,c:1?hash=ketama`), false, true},
		"some keyspace is in pieces": {two, cluster(6, "lock: shards=1", `"" shards=1`), true, true},
		"the last piece moves":       {cluster(6, "lock: shards=1", `"" shards=1`), cluster(5, "lock: shards=1", `"" shards=4`), false, true},
	} {
		locks, others := c.after.divide("lock:"+KeyPrefix, c.before), c.after.divide(KeyPrefix, c.before)
		if locks != c.locks || others != c.others {
			t.Errorf("%s: the locks are divided: %v; the other keys: %v", name, locks, others)
		}
	}
}
