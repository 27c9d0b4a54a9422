package controller

import (
	"cmp"
	"context"
	"fmt"
	"net"
	"sync"
	"time"

	"go.uber.org/zap"

	"github.com/attunekv/attune/controller/admin"
	"github.com/attunekv/attune/internal/tlsfiles"
)

// certificates are the TLS files of all ports. Ports with the same files share them.
type certificates struct {
	mu   sync.Mutex
	open map[tlsfiles.Names]*tlsfiles.Files // guarded by mu
}

// openTLS reads the files that all ports share, so that an error shows at the start.
func (n *Node) openTLS(context.Context) error {
	if n.cfg.TLS == (tlsfiles.Names{}) {
		return nil
	}
	_, err := n.tlsFiles(tlsfiles.Names{})
	return err
}

// tlsFiles returns the TLS files of a port: those in own, and the shared ones for the rest. They are
// closed with the node.
func (n *Node) tlsFiles(own tlsfiles.Names) (*tlsfiles.Files, error) {
	names := own.Or(n.cfg.TLS)
	if n.cfg.PeerTLS.on() && names == n.cfg.PeerTLS.Files.Or(n.cfg.TLS) {
		names.Peer = " " // the address may not be known before the cluster is
		if host, _, _ := net.SplitHostPort(cmp.Or(n.cfg.PeerAdvertise, n.cfg.Peer)); host != "" && !net.ParseIP(host).IsUnspecified() {
			names.Peer = n.cfg.Name + " " + host
		}
	}
	return n.openFiles(names)
}

// openFiles is tlsFiles without the shared ones, for backends.
func (n *Node) openFiles(names tlsfiles.Names) (*tlsfiles.Files, error) {
	n.certificates.mu.Lock()
	defer n.certificates.mu.Unlock()
	if f := n.certificates.open[names]; f != nil {
		return f, nil
	}
	f, err := tlsfiles.Open(names, func(err error) {
		if err != nil {
			n.log.Error("TLS files were not reloaded; the previous ones stay in use", zap.Error(err))
			return
		}
		n.log.Info("TLS files reloaded; new connections use them", zap.String("certificate", names.Cert), zap.String("ca", names.CA))
	})
	if err != nil {
		return nil, fmt.Errorf("tls: %w", err)
	}
	if err := f.Err(); err != nil {
		n.log.Error("clients and controllers will refuse this one", zap.Error(err))
	}
	if n.certificates.open == nil {
		n.certificates.open = make(map[tlsfiles.Names]*tlsfiles.Files)
	}
	n.certificates.open[names] = f
	return f, nil
}

// refreshCerts answers `refresh_certs`, which scripts send to memcached after replacing its TLS
// files. Here it only saves the wait for the next poll.
func (n *Node) refreshCerts() string {
	n.certificates.mu.Lock()
	defer n.certificates.mu.Unlock()
	if len(n.certificates.open) == 0 {
		return "Error TLS not enabled"
	}
	for _, f := range n.certificates.open {
		if err := f.Reload(); err != nil {
			n.log.Error("TLS files were not reloaded; the previous ones stay in use", zap.Error(err))
			return "Error loading the TLS files: see the log of this controller"
		}
	}
	return "OK"
}

func (n *Node) closeTLS() {
	n.certificates.mu.Lock()
	defer n.certificates.mu.Unlock()
	for _, f := range n.certificates.open {
		f.Close()
	}
}

// collectSecurity collects how long certificates are valid, whether the newest files are in use,
// and the logins and handshakes of clients.
func (n *Node) collectSecurity(s *admin.Scrape) {
	n.certificates.mu.Lock()
	defer n.certificates.mu.Unlock()
	for names, f := range n.certificates.open {
		s.Flag(tlsOKDesc, f.Err() == nil, names.Cert, names.CA)
		for file, until := range f.Expires() {
			s.Gauge(tlsDaysDesc, time.Until(until).Hours()/24, file)
		}
	}
	if f := n.gossipKeys.Load(); f != nil {
		s.Flag(tlsOKDesc, f.Err() == nil, n.cfg.GossipKeyFile, "")
	}
	s.Count(shakesDesc, float64(n.handshakes.full.Load()), "full")
	s.Count(shakesDesc, float64(n.handshakes.resumed.Load()), "resumed")
	s.Count(shakesDesc, float64(n.handshakes.failed.Load()), "failed")
	if l := &n.logins; l.users != nil {
		s.Count(loginsDesc, float64(l.ok.Load()), "accepted")
		s.Count(loginsDesc, float64(l.wrong.Load()), "rejected")
		s.Flag(usersDesc, l.users.Err() == nil)
	}
}
