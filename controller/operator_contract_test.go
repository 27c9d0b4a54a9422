package controller

import (
	"encoding/json"
	"errors"
	"net/url"
	"strings"
	"testing"

	"github.com/attunekv/attune/consistency"
	"github.com/attunekv/attune/internal/report/status"
	"github.com/attunekv/attune/test/attunetest"
	"github.com/attunekv/attune/test/simnet"
)

// matchesJSON reports whether got has all fields and array elements of want. In want, -1 matches any
// number, and "*" any string but the empty one.
func matchesJSON(got, want any) bool {
	switch want := want.(type) {
	case map[string]any:
		got, ok := got.(map[string]any)
		for name, field := range want {
			ok = ok && matchesJSON(got[name], field)
		}
		return ok
	case []any:
		got, ok := got.([]any)
		for i, element := range want {
			ok = ok && i < len(got) && matchesJSON(got[i], element)
		}
		return ok
	}
	_, number := got.(float64)
	text, _ := got.(string)
	return got == want || (want == -1.0 && number) || (want == "*" && text != "")
}

// awaitJSON waits until the response to a route matches pattern.
func awaitJSON(t *testing.T, n *Node, path, pattern string) {
	t.Helper()
	var want any
	if err := json.Unmarshal([]byte(pattern), &want); err != nil {
		t.Fatal(err)
	}
	var last string
	defer func() {
		if t.Failed() {
			t.Logf("last response: %s", last)
		}
	}()
	attunetest.Eventually(t, path+" has "+pattern, func() bool {
		var got any
		resp, body := get(t, n, path)
		last = body
		return resp.StatusCode == 200 && json.Unmarshal([]byte(body), &got) == nil && matchesJSON(got, want)
	})
}

// The Kubernetes operator decodes these responses into its own types (deploy/kubernetes/rollout), where
// a renamed field would silently be zero. TestLeaveForGood covers /leave, and TestStaysAway in
// cmd/attune the response of a controller that has left.
func TestOperatorContract(t *testing.T) {
	simnet.Test(t, func(t *testing.T) {
		cfg := clusterConfig(t, consistency.Linearizable)
		cfg.Name, cfg.Zone, cfg.Admin, cfg.MemoryLimit = "n1", "z", "127.0.0.1:0", 64_000_000
		n := start(t, cfg)
		dial(t, n).set("k", []byte("v"))

		const node = `{"health": "", "cluster": "*", "memory_used": -1, "memory_limit": 64000000,
		"members": [{"name": "n1", "state": "ready", "role": "leader"}], "ordered": {"role": "leader"},
		"fill": {"waits": "", "blocked": false},
		"samples": {"reads": [], "read_p99": [], "hits": [], "evicted": []}}`
		awaitJSON(t, n, "/api/node", node)
		n.Reloaded(errors.New("invalid file"))
		awaitJSON(t, n, "/config", `{"loaded": {"error": "invalid file"}}`)
		for _, path := range []string{"/shards", "/shards/progress"} {
			if resp, body := get(t, n, path); resp.StatusCode != 404 {
				t.Errorf("%s before resharding: %d %s", path, resp.StatusCode, body)
			}
		}

		if code, body := post(t, n, "/shards", url.Values{"shards": {"2"}, "replicas": {"1"}}); code != 200 {
			t.Fatalf("resharding: %d %s", code, body)
		}
		awaitJSON(t, n, "/shards/progress", `{"items": -1, "copied": -1, "ended": true}`)
		if why := n.shards.Resharding().Error; why != "" {
			t.Fatal(why)
		}
		awaitJSON(t, n, "/api/node", node)
		awaitJSON(t, n, "/shards", `{"replicas": 1,
		"shards": [{"shard": 2, "keyspace": "", "bytes": -1, "wanted": 1, "replicas": [{"controller": "n1", "state": "serving"}]}, {"shard": 3}],
		"controllers": [{"controller": "n1", "zone": "z", "replicas": 2}],
		"keyspaces": {"all": [{"prefix": "", "shards": 2, "replicas": 1, "memory": 100}],
			"last_change": {"id": -1, "copied": -1, "ended": true}}}`)

		// A healthy cluster omits these fields.
		for text, v := range map[string]any{
			`{"error": "e"}`: new(status.Resharding),
			`{"keyspaces": {"last_change": {"error": "e"}}}`: new(status.Placement),
		} {
			d := json.NewDecoder(strings.NewReader(text))
			d.DisallowUnknownFields()
			if err := d.Decode(v); err != nil {
				t.Errorf("%T: %v", v, err)
			}
		}
	})
}
