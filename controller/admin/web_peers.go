package admin

import (
	"cmp"
	"context"
	"crypto/tls"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"strings"
	"sync"
	"time"

	"github.com/attunekv/attune/cluster"
)

const (
	// peerTimeout is how long a peer may take to respond.
	peerTimeout = time.Second
	// maxView bounds its response, in bytes.
	maxView = 4 << 20
	// viewAge is how long a view of the cluster is reused, so that many pages cost as much as one.
	viewAge = time.Second
	// rememberEvery is how often peers are queried while no page is open, to keep the history of one
	// that fails; not in clusters of more than maxRemembered.
	rememberEvery = time.Minute
	maxRemembered = 16
)

// peerViews requests the status of peers, at the admin addresses that they announced by gossip, and
// nowhere else.
type peerViews struct {
	a    *Server
	http http.Client

	mu   sync.Mutex // held while peers are asked; it guards the rest
	body []byte
	made time.Time
	last map[string]*View // of each member, from its last response

	stop     context.CancelFunc
	remember sync.WaitGroup
}

func newPeerViews(a *Server) *peerViews {
	p := &peerViews{a: a, last: make(map[string]*View), http: http.Client{
		// No proxies and no redirects: requests go to these addresses only.
		Transport:     &http.Transport{DialContext: (&net.Dialer{}).DialContext, DialTLSContext: a.dialTLS, IdleConnTimeout: time.Minute},
		CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse },
	}}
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

// close must not be called concurrently with view.
func (p *peerViews) close() {
	p.stop()
	p.remember.Wait()
	p.http.CloseIdleConnections()
}

// ClusterView is the response to /api/cluster.
type ClusterView struct {
	Asked  string     `json:"asked"` // the controller that served the request
	Nodes  []PeerView `json:"nodes"`
	Shards *Placement `json:"shards,omitempty"` // if there are several
}

// PeerView is the status that a controller reported, or why there is none.
type PeerView struct {
	Name  string `json:"name"`
	Error string `json:"error"`
	View  *View  `json:"view"` // null with an Error
	// Last is, with an Error, its last response.
	Last *View `json:"last,omitempty"`
}

// view returns the encoded status of all members.
func (p *peerViews) view() []byte {
	p.mu.Lock()
	defer p.mu.Unlock()
	if time.Since(p.made) < viewAge {
		return p.body
	}
	all := ClusterView{Asked: p.a.o.Name}
	var members []cluster.Member
	if c := p.a.c.Cluster(); c != nil {
		members = c.Members()
	} else {
		members = []cluster.Member{{Name: p.a.o.Name, Self: true}}
	}
	all.Nodes = make([]PeerView, len(members))
	// Several requests may wait for this, so it does not end with one of them.
	ctx, cancel := context.WithTimeout(p.a.ctx, peerTimeout)
	defer cancel()
	var asking sync.WaitGroup
	if s := p.a.c.Sharding(); s != nil {
		asking.Go(func() { all.Shards, _ = s.Placement(ctx) }) // without a map, the health reports that
	}
	for i, m := range members {
		v := &all.Nodes[i]
		v.Name = m.Name
		if m.Self {
			own := p.a.view()
			v.View = &own
			continue
		}
		if m.Left {
			v.Error = "it left"
			continue
		}
		asking.Go(func() {
			view, err := p.ask(ctx, m)
			if err != nil {
				v.Error = err.Error()
				return
			}
			v.View = view
		})
	}
	asking.Wait()
	last := make(map[string]*View, len(all.Nodes))
	for i := range all.Nodes {
		v := &all.Nodes[i]
		if v.View == nil {
			v.Last = p.last[v.Name]
		}
		last[v.Name] = cmp.Or(v.View, v.Last)
	}
	p.last = last
	p.body, p.made = encode(all), time.Now()
	return p.body
}

// ask requests the status of a member.
func (p *peerViews) ask(ctx context.Context, m cluster.Member) (*View, error) {
	addr, err := adminOf(m)
	if err != nil {
		return nil, err
	}
	scheme := "http://"
	if m.AdminTLS && p.a.o.PeerTLS != nil {
		scheme = "https://"
	} else if p.a.o.RequireTLS {
		return nil, errors.New("its admin address has no TLS, which this controller requires")
	}
	req, err := http.NewRequestWithContext(context.WithValue(ctx, peerName{}, m.Name), http.MethodGet, scheme+addr+"/api/node", nil)
	if err != nil {
		return nil, fmt.Errorf("its admin address %q: %w", addr, err)
	}
	if file := p.a.c.Settings().ReadTokenFile; file != "" {
		token, err := ReadToken(file)
		if err != nil {
			return nil, err
		}
		req.Header.Set("Authorization", "Bearer "+token)
	}
	resp, err := p.http.Do(req)
	if errors.Is(err, context.DeadlineExceeded) {
		return nil, fmt.Errorf("%s did not answer within %v", addr, peerTimeout)
	}
	if err != nil {
		var op *net.OpError
		if errors.As(err, &op) { // without the URL
			err = op
		}
		return nil, err
	}
	defer resp.Body.Close()
	if resp.StatusCode != http.StatusOK {
		return nil, fmt.Errorf("%s responds with %s: does it run an older release?", addr, resp.Status)
	}
	body, err := io.ReadAll(io.LimitReader(resp.Body, maxView))
	if err != nil {
		return nil, fmt.Errorf("%s: %w", addr, err)
	}
	return parseView(body, addr, m.Name)
}

// peerName is the key, in the context of dialTLS, of the name of the controller that is called.
type peerName struct{}

// dialTLS connects to the admin address of a peer.
func (a *Server) dialTLS(ctx context.Context, network, addr string) (net.Conn, error) {
	host, _, _ := net.SplitHostPort(addr)
	name, _ := ctx.Value(peerName{}).(string)
	config, err := a.o.PeerTLS(name, host)
	if err != nil {
		return nil, err
	}
	return (&tls.Dialer{Config: config}).DialContext(ctx, network, addr)
}

// parseView decodes the View of the controller of that name. Fields of newer releases are dropped:
// the page of this one cannot show them.
func parseView(body []byte, addr, name string) (*View, error) {
	var v View
	switch err := json.Unmarshal(body, &v); {
	case err != nil:
		return nil, fmt.Errorf("%s does not respond like a controller of this release", addr)
	case v.Name != name:
		return nil, fmt.Errorf("at %s there is %.64q, not %q: give each controller an admin address that its peers reach", addr, v.Name, name)
	}
	return &v, nil
}

// adminOf returns the admin address of a member.
func adminOf(m cluster.Member) (string, error) {
	switch {
	case m.Admin == "":
		return "", errors.New("it has no admin address")
	case strings.HasPrefix(m.Admin, "unix:"):
		return "", errors.New("its admin address is a unix socket, which peers cannot reach")
	}
	if _, _, err := net.SplitHostPort(m.Admin); err != nil {
		return "", fmt.Errorf("its admin address: %w", err)
	}
	return m.Admin, nil
}
