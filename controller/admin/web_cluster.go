package admin

import (
	"context"
	"sync"
	"time"

	"github.com/attunekv/attune/cluster"
	"github.com/attunekv/attune/controller/admin/web"
	"github.com/attunekv/attune/internal/health"
)

const (
	// viewAge is how long a view of the cluster is reused, so that many pages cost as much as one.
	viewAge = time.Second
	// rememberEvery is how often peers are queried while no page is open, to keep the history of a peer that fails.
	// Clusters with more than maxRemembered members skip these queries.
	rememberEvery = time.Minute
	maxRemembered = 16
)

// ClusterView is the response to /api/cluster.
type ClusterView struct {
	Asked   string         `json:"asked"` // the controller that served the request
	Nodes   []web.PeerView `json:"nodes"`
	Shards  *Placement     `json:"shards,omitempty"` // if there are several
	Verdict health.Verdict `json:"verdict"`
	// KeysNeedToken tells the page to ask its user for the admin token before it requests keys.
	KeysNeedToken bool `json:"keys_need_token,omitempty"`
}

// peerViews builds the ClusterView, and caches it for viewAge.
type peerViews struct {
	a *Server

	mu    sync.Mutex // held while peers are asked; it guards what follows
	peers *web.Peers
	body  []byte
	made  time.Time

	stop     context.CancelFunc
	remember sync.WaitGroup
}

func newPeerViews(a *Server) *peerViews {
	p := &peerViews{a: a, peers: web.NewPeers(web.PeerOptions{TLS: a.o.PeerTLS, RequireTLS: a.o.RequireTLS, Net: a.o.Net, Token: a.readToken})}
	ctx, stop := context.WithCancel(context.Background())
	p.stop = stop
	p.remember.Go(func() {
		ticks := time.NewTicker(rememberEvery)
		defer ticks.Stop()
		for {
			select {
			case <-ticks.C:
			case <-ctx.Done():
				return
			}
			if c := p.a.c.Cluster(); c != nil && len(c.Members()) <= maxRemembered {
				p.view()
			}
		}
	})
	return p
}

// readToken returns the token that peers require for reading; empty if there is none.
func (a *Server) readToken() (string, error) {
	file := a.c.Settings().ReadTokenFile
	if file == "" {
		return "", nil
	}
	return ReadToken(file)
}

// close must not be called concurrently with view.
func (p *peerViews) close() {
	p.stop()
	p.remember.Wait()
	p.peers.Close()
}

// view returns the encoded status of all members.
func (p *peerViews) view() []byte {
	p.mu.Lock()
	defer p.mu.Unlock()
	if time.Since(p.made) < viewAge {
		return p.body
	}
	members := []cluster.Member{{Name: p.a.o.Name, Self: true}}
	if c := p.a.c.Cluster(); c != nil {
		members = c.Members()
	}
	all := ClusterView{Asked: p.a.o.Name, KeysNeedToken: p.a.c.Settings().TokenFile != ""}
	own := p.a.view()
	// Several requests may wait for this view, so it does not use the context of any one request.
	ctx, cancel := context.WithTimeout(p.a.ctx, web.PeerTimeout)
	defer cancel()
	var asking sync.WaitGroup
	if s := p.a.c.Sharding(); s != nil {
		asking.Go(func() { all.Shards, _ = s.Placement(ctx) }) // a missing map shows up in the health
	}
	if verdict := p.a.o.Verdict; verdict != nil {
		asking.Go(func() { all.Verdict = verdict() })
	}
	all.Nodes = p.peers.Views(ctx, members, &own)
	asking.Wait()
	p.body, p.made = encode(all), time.Now()
	return p.body
}
