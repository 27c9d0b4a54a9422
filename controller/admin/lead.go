package admin

import (
	"context"
	"fmt"
	"net/http"
	"strings"
	"time"

	"github.com/attunekv/attune/consistency"
)

// electionTimeout is how long the election of the new leader may take.
const electionTimeout = 5 * time.Second

// serveTransfer transfers leadership, for `attune leader transfer`.
func (a *Server) serveTransfer(w http.ResponseWriter, r *http.Request) {
	if r.Method != http.MethodPost {
		http.Error(w, "POST it, with to=NAME or without", http.StatusMethodNotAllowed)
		return
	}
	g, ok := a.group()
	if !ok {
		http.Error(w, fmt.Sprintf("level %v has no leader", a.o.Level), http.StatusConflict)
		return
	}
	ctx, cancel := context.WithTimeout(r.Context(), electionTimeout)
	defer cancel()
	defer context.AfterFunc(a.ctx, cancel)()
	leader, err := g.Transfer(ctx, r.PostFormValue("to"))
	if err != nil {
		var text strings.Builder
		text.WriteString(err.Error())
		if st := g.Status(); st.Role != "leader" {
			for _, m := range a.c.Cluster().Members() {
				if m.Name == st.Leader && m.Admin != "" {
					text.WriteString(" (admin address " + m.Admin + ")")
				}
			}
		}
		http.Error(w, text.String(), http.StatusConflict)
		return
	}
	answerJSON(w, map[string]string{"leader": leader})
}

// recoverTimeout is how long the controllers of several shards may take to form a new cluster.
const recoverTimeout = 45 * time.Second

// serveRecover forces a new cluster, for `attune recover`.
func (a *Server) serveRecover(w http.ResponseWriter, r *http.Request) {
	if r.Method != http.MethodPost {
		http.Error(w, "POST it, with force-new-cluster=yes", http.StatusMethodNotAllowed)
		return
	}
	g, ok := a.group()
	forced := r.PostFormValue("force-new-cluster") == "yes"
	if forced && ok {
		// A lost member may have just granted a read lease of which this controller knows nothing.
		time.Sleep(consistency.LongestPromise)
	}
	abandoned := forced && a.c.AbandonResharding()
	switch shards := a.c.Sharding(); {
	case abandoned && (!ok || g.Status().Leader != ""):
		answerJSON(w, map[string]string{"status": "the resharding is abandoned, and the cluster keeps its one shard"})
	case !ok:
		http.Error(w, fmt.Sprintf("level %v has no quorum to lose", a.o.Level), http.StatusConflict)
	case !forced:
		http.Error(w, "missing force-new-cluster=yes: writes that only the lost controllers have will be lost", http.StatusBadRequest)
	case shards != nil:
		ctx, cancel := context.WithTimeout(a.ctx, recoverTimeout)
		defer cancel()
		done, err := shards.Recover(ctx)
		if err != nil {
			http.Error(w, err.Error(), http.StatusConflict)
			return
		}
		answerJSON(w, map[string]any{"status": done, "shards": len(shards.Numbers())})
	default:
		if err := g.ForceNewCluster(); err != nil {
			http.Error(w, err.Error(), http.StatusConflict)
			return
		}
		answerJSON(w, map[string]string{"status": "this controller is a new cluster; others join it by themselves once they run without their old data"})
	}
}
