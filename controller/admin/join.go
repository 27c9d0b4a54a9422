package admin

import (
	"context"
	"errors"
	"net/http"
	"slices"
	"time"

	"go.uber.org/zap"

	"github.com/attunekv/attune/cluster"
)

// joinTimeout is how long the controllers at an address may take to respond. Each unresponsive one
// costs some seconds.
const joinTimeout = 10 * time.Second

// clusterAddresses is the response to GET /join: what another controller needs to join.
type clusterAddresses struct {
	Controller string            `json:"controller"` // the controller that served the request
	Members    []memberAddresses `json:"members"`
}

// memberAddresses are the addresses that a member announced. Members that do not respond are
// listed, too: their names and addresses are still in use.
type memberAddresses struct {
	Name   string `json:"name"`
	Alive  bool   `json:"alive"`
	Listen string `json:"listen"`
	Admin  string `json:"admin"`
	Peer   string `json:"peer"`
	Gossip string `json:"gossip"`
	// Listeners has the TCP addresses for clients that the member announces. It may announce only some, or none.
	Listeners []string `json:"listeners,omitempty"`
}

// joined is the response to POST /join.
type joined struct {
	Controller string   `json:"controller"`
	Answered   []string `json:"answered"` // gossip addresses
	Members    []string `json:"members"`  // names of all live members now
	New        []string `json:"new"`      // the names in Members that were not members before
}

// serveJoin answers GET /join with the addresses that another controller needs to join. On POST with at=ADDRESS, this
// controller joins the controllers at that gossip address.
func (a *Server) serveJoin(w http.ResponseWriter, r *http.Request) {
	why := a.c.Ready() // call first: Ready returns an error for as long as the cluster is not open
	c := a.c.Cluster()
	switch {
	case c == nil && a.o.Alone:
		http.Error(w, "this controller is alone: it has no ports for others; start it again with --expect 2 or more, or with all controllers in --join", http.StatusConflict)
	case c == nil:
		http.Error(w, why.Error(), http.StatusServiceUnavailable)
	case r.Method == http.MethodGet:
		answer := clusterAddresses{Controller: a.o.Name}
		for _, m := range c.Members() {
			var listeners []string
			for _, l := range m.Listeners() {
				listeners = append(listeners, l.Addr)
			}
			answer.Members = append(answer.Members, memberAddresses{m.Name, m.Alive, m.Listen, m.Admin, m.Peer, m.Gossip, listeners})
		}
		answerJSON(w, answer)
	case r.Method == http.MethodPost && r.PostFormValue("at") != "":
		ctx, cancel := context.WithTimeoutCause(r.Context(), joinTimeout, errors.New("timed out waiting for the remote address"))
		defer cancel()
		answer, err := a.join(ctx, c, r.PostFormValue("at"))
		if err != nil {
			http.Error(w, err.Error(), http.StatusConflict)
			return
		}
		answerJSON(w, answer)
	default:
		http.Error(w, "POST it, with at=HOST:PORT, a gossip address; or GET what a further controller must know", http.StatusMethodNotAllowed)
	}
}

// join joins the controllers at a gossip address.
func (a *Server) join(ctx context.Context, c *cluster.Cluster, at string) (*joined, error) {
	before := liveNames(c)
	answered, err := c.AddSeed(ctx, at)
	if err != nil {
		a.o.Log.Warn("join failed", zap.String("gossip", at), zap.Error(err))
		return nil, err
	}
	answer := &joined{Controller: a.o.Name, Answered: answered, Members: liveNames(c), New: []string{}}
	for _, name := range answer.Members {
		if !slices.Contains(before, name) {
			answer.New = append(answer.New, name)
		}
	}
	a.o.Log.Info("joined other controllers on request", zap.Strings("gossip", answered), zap.Strings("new", answer.New))
	return answer, nil
}

// liveNames lists the names of live members, this controller included.
func liveNames(c *cluster.Cluster) (names []string) {
	for _, m := range c.Members() {
		if m.Alive {
			names = append(names, m.Name)
		}
	}
	return names
}
