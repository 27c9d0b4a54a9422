package testbed

import (
	"encoding/json"
	"fmt"
	"net/http"
)

// Replicated returns an error unless every shard has all of its replicas. A controller may be ready
// before that, while the loss of another one would still lose data.
func (c *Cluster) Replicated() error {
	body, status, err := httpDo(http.MethodGet, "http://"+c.Nodes[0].Admin+"/shards", nil, Patience)
	if err != nil || status == http.StatusNotFound { // every controller has all keys
		return err
	}
	var placement struct {
		Shards []struct {
			Shard    int
			Keyspace string
			Replicas []struct{ State string }
		}
		Keyspaces struct {
			All []struct {
				Prefix   string
				Replicas int
			}
		}
	}
	if json.Unmarshal([]byte(body), &placement) != nil {
		return fmt.Errorf("/shards: %.200s", body)
	}
	want := make(map[string]int)
	for _, k := range placement.Keyspaces.All {
		want[k.Prefix] = min(k.Replicas, len(c.Nodes))
	}
	for _, sh := range placement.Shards {
		serving := 0
		for _, r := range sh.Replicas {
			if r.State == "serving" || r.State == "leaving" {
				serving++
			}
		}
		if serving < want[sh.Keyspace] {
			return fmt.Errorf("shard %d has the replicas %v, and needs %d", sh.Shard, sh.Replicas, want[sh.Keyspace])
		}
	}
	return nil
}
