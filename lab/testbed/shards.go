package testbed

import (
	"encoding/json"
	"fmt"
	"net/http"
	"net/url"
	"strconv"
)

// Placement is the response of /shards. It has no shards if every controller has all keys.
type Placement struct {
	Shards []struct {
		Shard    int
		Keyspace string
		Replicas []struct{ Controller, State string }
	}
	Keyspaces struct {
		All []struct {
			Prefix   string
			Replicas int
		}
	}
}

// Placement asks the first controller where the shards are.
func (c *Cluster) Placement() (p Placement, err error) {
	body, status, err := httpDo(http.MethodGet, "http://"+c.Nodes[0].Admin+"/shards", nil, Patience)
	if err != nil || status == http.StatusNotFound {
		return p, err
	}
	if json.Unmarshal([]byte(body), &p) != nil {
		return p, fmt.Errorf("/shards: %.200s", body)
	}
	return p, nil
}

// Forwards reports whether one controller may forward the commands for a shard to another.
func (p Placement) Forwards(shard int, from, to string) bool {
	states := make(map[string]string)
	for _, sh := range p.Shards {
		if sh.Shard != shard {
			continue
		}
		for _, r := range sh.Replicas {
			states[r.Controller] = r.State
		}
	}
	return states[from] != "serving" && states[to] != ""
}

// ShardOf asks the first controller for the number of a key's shard. login is nil if clients need none.
func (c *Cluster) ShardOf(key string, login *url.Userinfo) (int, error) {
	at := url.URL{Scheme: "http", User: login, Host: c.Nodes[0].Admin, Path: "/keys/" + key}
	resp, err := httpClient(Patience).Head(at.String())
	if err != nil {
		return 0, err
	}
	defer resp.Body.Close()
	shard, err := strconv.Atoi(resp.Header.Get("Attune-Shard"))
	if err != nil {
		return 0, fmt.Errorf("%s does not tell the shard of %s: %s", c.Nodes[0].Name, key, resp.Status)
	}
	return shard, nil
}

// Replicated returns an error unless every shard has all of its replicas. A controller may be ready
// before that, while the loss of another one would still lose data.
func (c *Cluster) Replicated() error {
	placement, err := c.Placement()
	if err != nil {
		return err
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
