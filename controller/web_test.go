package controller

import (
	"context"
	"encoding/json"
	"io"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/attunekv/attune/consistency"
	"github.com/attunekv/attune/controller/admin"
	"github.com/attunekv/attune/controller/admin/web"
	"github.com/attunekv/attune/internal/report/status"
	"github.com/attunekv/attune/test/attunetest"
	"github.com/attunekv/attune/test/simnet"
)

// get asks the admin address of a node, and returns the whole answer.
func get(t *testing.T, n *Node, path string) (*http.Response, string) {
	t.Helper()
	resp, err := oneShot(t).Get("http://" + n.AdminAddr() + path)
	if err != nil {
		t.Fatal(err)
	}
	defer resp.Body.Close()
	body, err := io.ReadAll(resp.Body)
	if err != nil {
		t.Fatal(err)
	}
	return resp, string(body)
}

func TestNodeView(t *testing.T) {
	t.Parallel()
	cfg := testConfig(t)
	cfg.Admin = "127.0.0.1:0"
	n := start(t, cfg)
	dial(t, n).set("k", []byte("v"))
	resp, body := get(t, n, "/api/node")
	var v web.View
	if err := json.Unmarshal([]byte(body), &v); err != nil || resp.Header.Get("Content-Type") != "application/json" {
		t.Fatal(err, body)
	}
	if v.Name != cfg.Name || v.Level != "eventual" || v.Health != "" || v.Items != 1 || v.MemoryLimit != cfg.MemoryLimit || v.Members != nil || v.Backend != "embedded" {
		t.Errorf("%s", body)
	}
	if !slices.ContainsFunc(v.Events, func(e status.Event) bool { return strings.HasPrefix(e.Text, "serving; consistency eventual") }) {
		t.Errorf("events %+v", v.Events)
	}
	_, body = get(t, n, "/api/cluster")
	var all admin.ClusterView
	if err := json.Unmarshal([]byte(body), &all); err != nil || all.Asked != cfg.Name || len(all.Nodes) != 1 || all.Nodes[0].View == nil {
		t.Errorf("%v: %s", err, body)
	}
}

// One that still looks for its cluster has a page, too.
func TestNodeViewBeforeItServes(t *testing.T) {
	simnet.Test(t, func(t *testing.T) {
		cfg := clusterConfig(t, consistency.Linearizable)
		cfg.Expect, cfg.Admin = 3, simnet.FreeAddr(t)
		ended := make(chan struct{})
		ctx, cancel := context.WithCancel(context.Background())
		go func() {
			defer close(ended)
			if n, err := Open(ctx, cfg); err == nil {
				t.Error("it serves alone")
				closeAll(n)
			}
		}()
		attunetest.Eventually(t, "it shows what it waits for", func() bool {
			resp, err := oneShot(t).Get("http://" + cfg.Admin + "/api/cluster")
			if err != nil {
				return false
			}
			defer resp.Body.Close()
			var all admin.ClusterView
			return json.NewDecoder(resp.Body).Decode(&all) == nil && len(all.Nodes) == 1 && all.Nodes[0].View != nil &&
				strings.Contains(all.Nodes[0].View.Health, "other controllers") && len(all.Nodes[0].View.Members) == 1
		})
		cancel()
		<-ended
	})
}

func TestClusterView(t *testing.T) {
	for _, level := range []consistency.Level{consistency.Linearizable, consistency.Causal} {
		simnet.Run(t, level.String(), func(t *testing.T) {
			nodes := startThree(t, level, func(_ int, cfg *Config) {
				if cfg.Name == "n1" { // peers need no admin address
					cfg.Admin = simnet.FreeAddr(t)
				}
			})
			ask := func() (all admin.ClusterView) {
				_, body := get(t, nodes[0], "/api/cluster")
				if err := json.Unmarshal([]byte(body), &all); err != nil {
					t.Fatal(err, body)
				}
				return all
			}
			attunetest.Eventually(t, "all three tell that they are ready", func() bool {
				all := ask()
				for _, v := range all.Nodes {
					if v.View == nil || v.View.Name != v.Name || v.View.Health != "" || len(v.View.Members) != 3 {
						return false
					}
				}
				return all.Asked == "n1" && len(all.Nodes) == 3
			})
			for _, v := range ask().Nodes {
				if (v.View.Raft != nil) != (level == consistency.Linearizable) || (v.View.Gossip != nil) == (v.View.Raft != nil) {
					t.Errorf("%+v", v.View)
				}
			}
			closeAll(nodes[2])
			attunetest.Eventually(t, "the third one has left", func() bool {
				all := ask()
				return all.Nodes[2].View == nil && all.Nodes[2].Error == "it left" && all.Nodes[1].View != nil
			})
			if last := ask().Nodes[2].Last; last == nil || last.Name != "n3" {
				t.Errorf("when it last answered it was %+v", last)
			}
			attunetest.Eventually(t, "it is known since when", func() bool {
				for _, m := range ask().Nodes[0].View.Members {
					if m.Name == "n3" && m.Since > 0 && time.Since(time.UnixMilli(m.Since)) < time.Minute {
						return true
					}
				}
				return false
			})
			attunetest.Eventually(t, "that is an event", func() bool {
				return slices.ContainsFunc(nodes[0].env.Events.List(), func(e status.Event) bool {
					return strings.HasPrefix(e.Text, "a controller has left; name n3") && e.Level == "info"
				})
			})
		})
	}
}
