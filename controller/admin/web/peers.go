package web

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
	"github.com/attunekv/attune/internal/network"
)

const (
	// PeerTimeout is how long a peer may take to respond.
	PeerTimeout = time.Second
	// maxView bounds the response of a peer, in bytes.
	maxView = 4 << 20
)

// PeerView is the status that a controller reported, or why there is none.
type PeerView struct {
	Name  string `json:"name"`
	Error string `json:"error"`
	View  *View  `json:"view"` // null with an Error
	// Last is the last successful response of the controller. It is set only together with Error.
	Last *View `json:"last,omitempty"`
}

// PeerOptions configure the requests to peers.
type PeerOptions struct {
	// TLS returns the TLS configuration for the admin address of a peer. If TLS is nil, peers cannot be verified.
	TLS func(name, host string) (*tls.Config, error)
	// RequireTLS forbids plain-text requests to peers.
	RequireTLS bool
	// Net carries the plain-text requests to peers; nil means the network of the operating system.
	Net network.Network
	// Token returns the token for reading; empty if none is needed.
	Token func() (string, error)
}

// Peers requests the status of peers, at the admin addresses that they announced by gossip, and
// nowhere else. Its methods must not be called concurrently.
type Peers struct {
	o    PeerOptions
	http http.Client
	last map[string]*View // the last response of each member, by name
}

// NewPeers returns a client for the admin addresses of peers. It connects on first use.
func NewPeers(o PeerOptions) *Peers {
	p := &Peers{o: o}
	p.http = http.Client{
		// No proxies and no redirects: requests go to these addresses only.
		Transport:     &http.Transport{DialContext: network.Dialer(o.Net), DialTLSContext: p.dialTLS, IdleConnTimeout: time.Minute},
		CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse },
	}
	return p
}

// Close closes the connections to peers.
func (p *Peers) Close() { p.http.CloseIdleConnections() }

// Views returns the status of each member; own is this controller's status. ctx should end after PeerTimeout.
func (p *Peers) Views(ctx context.Context, members []cluster.Member, own *View) []PeerView {
	all := make([]PeerView, len(members))
	var asking sync.WaitGroup
	for i, m := range members {
		v := &all[i]
		v.Name = m.Name
		switch {
		case m.Self:
			v.View = own
		case m.Left:
			v.Error = "it left"
		default:
			asking.Go(func() {
				view, err := p.ask(ctx, m)
				if err != nil {
					v.Error = err.Error()
					return
				}
				v.View = view
			})
		}
	}
	asking.Wait()
	last := make(map[string]*View, len(all))
	for i := range all {
		v := &all[i]
		if v.View == nil {
			v.Last = p.last[v.Name]
		}
		last[v.Name] = cmp.Or(v.View, v.Last)
	}
	p.last = last
	return all
}

// ask requests the status of a member.
func (p *Peers) ask(ctx context.Context, m cluster.Member) (*View, error) {
	addr, err := adminOf(m)
	if err != nil {
		return nil, err
	}
	scheme := "http://"
	if m.AdminTLS && p.o.TLS != nil {
		scheme = "https://"
	} else if p.o.RequireTLS {
		return nil, errors.New("its admin address has no TLS, which this controller requires")
	}
	req, err := http.NewRequestWithContext(context.WithValue(ctx, peerName{}, m.Name), http.MethodGet, scheme+addr+"/api/node", nil)
	if err != nil {
		return nil, fmt.Errorf("its admin address %q: %w", addr, err)
	}
	token, err := p.o.Token()
	if err != nil {
		return nil, err
	}
	if token != "" {
		req.Header.Set("Authorization", "Bearer "+token)
	}
	resp, err := p.http.Do(req)
	if errors.Is(err, context.DeadlineExceeded) {
		return nil, fmt.Errorf("%s did not answer within %v", addr, PeerTimeout)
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

// peerName is the context key under which dialTLS finds the name of the peer that it connects to.
type peerName struct{}

// dialTLS connects to the admin address of a peer.
func (p *Peers) dialTLS(ctx context.Context, network, addr string) (net.Conn, error) {
	host, _, _ := net.SplitHostPort(addr)
	name, _ := ctx.Value(peerName{}).(string)
	config, err := p.o.TLS(name, host)
	if err != nil {
		return nil, err
	}
	return (&tls.Dialer{Config: config}).DialContext(ctx, network, addr)
}

// parseView decodes the View of the controller of that name. Fields of newer releases are dropped:
// the page of this release cannot show them.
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
