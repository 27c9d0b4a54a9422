package admin

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"slices"
	"time"

	"github.com/attunekv/attune/cluster"
	"github.com/attunekv/attune/consistency"
	"github.com/attunekv/attune/controller/peers"
	"github.com/attunekv/attune/internal/status"
	"github.com/attunekv/attune/internal/wire"
)

const (
	// forgetTimeout is how long peers may take to respond to each of the two calls.
	forgetTimeout = 2 * time.Second
	// maxName bounds the name of a member in a request, in bytes.
	maxName = 255
)

// forgetRequest and forgetResponse are the bodies of wire.CallForget.
type (
	forgetRequest struct {
		Name   string
		Commit bool // otherwise the receiver only responds
	}
	forgetResponse struct {
		Known, Alive bool
	}
)

// postForget removes a member that does not run, for `attune leave NAME`. It has a route of its own, as an earlier release
// would ignore a name in a request to /leave, and leave itself.
func (a *Server) postForget(w http.ResponseWriter, r *http.Request) {
	name := r.PostFormValue("name")
	if name == "" || len(name) > maxName {
		http.Error(w, fmt.Sprintf("want name=NAME, of at most %d bytes: the member that is removed from the cluster", maxName), http.StatusBadRequest)
		return
	}
	if err := a.checkForget(r.Context(), name); err != nil {
		http.Error(w, err.Error(), http.StatusConflict)
		return
	}
	done := a.callForget(r.Context(), forgetRequest{Name: name, Commit: true})
	result := status.Forgotten{At: []string{}, Missed: []string{}}
	for _, m := range a.c.Status(r.Context(), status.Request{Sections: status.WithSummary}).Summary.Members {
		switch _, ok := done[m.Name]; {
		case ok:
			result.At = append(result.At, m.Name)
		case m.Name != name && m.Counts():
			result.Missed = append(result.Missed, m.Name)
		}
	}
	answerJSON(w, result)
}

// checkForget returns why a member must not be forgotten.
func (a *Server) checkForget(ctx context.Context, name string) error {
	g, err := a.onlyGossipShard()
	if err != nil {
		return err
	}
	responses, known := a.callForget(ctx, forgetRequest{Name: name}), false
	for _, at := range slices.Sorted(maps.Keys(responses)) {
		r := responses[at]
		if r.Alive {
			return fmt.Errorf("%s still runs, as %s sees it: send attune leave to its own admin address", name, at)
		}
		known = known || r.Known
	}
	if !known && g.Roster().Nameless > 0 {
		return fmt.Errorf("%s has no member %s, but expects more members than it has met: if these are gone, restart with a lower expect", a.o.Name, name)
	}
	if !known {
		return fmt.Errorf("%s has no member %s: attune show lists the members", a.o.Name, name)
	}
	// A minority could make itself the majority. Half is enough, as a cluster of two could not shrink otherwise.
	if size := g.ClusterSize(); 2*len(responses) < size && !a.meetsExpect(len(responses)) {
		return fmt.Errorf("only %d of %d members can forget %s, and at least half must: start or upgrade the others, or start replacements under their names; "+
			"if the others are gone for good, restart these with their own number as expect, which must be at least 2", len(responses), size, name)
	}
	return nil
}

// meetsExpect reports whether so many members are the whole cluster by the expect of this one. A single member never is, as
// 1 is the default of that setting.
func (a *Server) meetsExpect(members int) bool {
	return slices.ContainsFunc(a.c.Cluster().Members(), func(m cluster.Member) bool { return m.Self && members >= max(m.Expect, 2) })
}

// callForget calls all live members, and returns the responses by name. Earlier releases do not respond.
func (a *Server) callForget(ctx context.Context, q forgetRequest) map[string]forgetResponse {
	ctx, cancel := context.WithTimeout(ctx, forgetTimeout)
	defer cancel()
	c := a.c.Cluster()
	live := peers.LiveMembers(c)
	byID, _ := peers.CallAll(ctx, c, live, wire.CallForget, a.serveForget, q) // the callers report who is missing
	byName := make(map[string]forgetResponse)
	for _, m := range live {
		if r, ok := byID[m.ID]; ok {
			byName[m.Name] = r
		}
	}
	return byName
}

// serveForget answers wire.CallForget.
func (a *Server) serveForget(_ context.Context, q forgetRequest) (r forgetResponse, err error) {
	g, err := a.onlyGossipShard()
	if err != nil {
		return r, err
	}
	for _, m := range a.c.Cluster().Members() {
		if m.Name == q.Name {
			r = forgetResponse{Known: true, Alive: m.Alive}
		}
	}
	r.Known = r.Known || g.Roster().Knows(q.Name)
	if q.Commit {
		err = g.ForgetMember(q.Name)
	}
	return r, err
}

// onlyGossipShard returns the engine if it has the roster of the whole cluster.
func (a *Server) onlyGossipShard() (consistency.Gossiping, error) {
	g, ok := a.gossiping()
	if !ok || a.c.Sharding() != nil {
		return g, errors.New(`only a causal or eventual cluster with one shard can forget a member: see "Changing the cluster" in docs/operations.md`)
	}
	return g, nil
}
