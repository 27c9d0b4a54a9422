package env

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"sync"
	"sync/atomic"

	"go.uber.org/zap"

	"github.com/attunekv/attune/cluster"
	"github.com/attunekv/attune/controller/config"
	"github.com/attunekv/attune/internal/access/tlsfiles"
	"github.com/attunekv/attune/internal/files/filewatch"
	"github.com/attunekv/attune/internal/files/userinput"
	"github.com/attunekv/attune/internal/transport/address"
)

// Certificates holds the TLS files of all ports and the gossip keys, and reloads them when they
// change. Ports with the same files share them.
type Certificates struct {
	cfg *config.Config
	log *zap.Logger

	gossipKeys  atomic.Pointer[filewatch.Files] // nil without a key file, and before the cluster is open
	PlainGossip atomic.Bool                     // gossip also accepts plain text

	mu         sync.Mutex // guards the rest
	open       map[tlsfiles.Names]*tlsfiles.Files
	ofPorts    map[tlsfiles.Names]bool // these are in use until Close
	ofBackends func() []tlsfiles.Names // see FollowBackends; nil before that call
}

// NewCertificates returns the certificates of a configuration. Files are read when a port first needs them.
func NewCertificates(cfg *config.Config, log *zap.Logger) *Certificates {
	return &Certificates{cfg: cfg, log: log, ofPorts: make(map[tlsfiles.Names]bool)}
}

// Check reads the TLS files that all ports share, so that an error in them is reported at startup.
func (c *Certificates) Check(context.Context) error {
	if c.cfg.TLS == (tlsfiles.Names{}) {
		return nil
	}
	_, err := c.OfPort(tlsfiles.Names{})
	return err
}

// OfPort returns the TLS files of a port: the files named in own, and the shared files for the names that own leaves
// empty. They stay open until Close.
func (c *Certificates) OfPort(own tlsfiles.Names) (*tlsfiles.Files, error) {
	names := own.Or(c.cfg.TLS)
	if c.cfg.PeerTLS.On() && names == c.cfg.PeerTLS.Files.Or(c.cfg.TLS) {
		names.Peer = true
		// If the address is unknown until the cluster is open, any name is accepted.
		if host := address.Of(cmp.Or(c.cfg.PeerAdvertise, c.cfg.Peer)).Host(); !host.IsWildcard() {
			names.PeerHosts = c.cfg.Name + " " + string(host)
		}
	}
	c.mu.Lock()
	c.ofPorts[names] = true
	c.mu.Unlock()
	return c.Files(names)
}

// Files returns the TLS files with exactly these names, and opens them at the first call. Unlike OfPort it does not add
// the shared files, so backends use it.
func (c *Certificates) Files(names tlsfiles.Names) (*tlsfiles.Files, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if f := c.open[names]; f != nil {
		return f, nil
	}
	f, err := tlsfiles.Open(names, func(err error) {
		if err != nil {
			c.log.Error("TLS files were not reloaded; the previous ones stay in use", zap.Error(err))
			return
		}
		c.log.Info("TLS files reloaded; new connections use them", zap.String("certificate", names.Cert), zap.String("ca", names.CA))
	})
	if err != nil {
		return nil, fmt.Errorf("tls: %w", err)
	}
	f.MinVersion = c.cfg.TLSMinVersion
	if err := f.Err(); err != nil {
		c.log.Error("clients and controllers will refuse this one", zap.Error(err))
	}
	if c.open == nil {
		c.open = make(map[tlsfiles.Names]*tlsfiles.Files)
	}
	c.open[names] = f
	return f, nil
}

// FollowBackends sets the function that returns the files which the backends use at present. Other files that were opened
// for a backend then cause no warnings, and have no metrics.
func (c *Certificates) FollowBackends(inUse func() []tlsfiles.Names) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.ofBackends = inUse
}

// inUse returns the open files that a port or a backend uses.
func (c *Certificates) inUse() map[tlsfiles.Names]*tlsfiles.Files {
	c.mu.Lock()
	defer c.mu.Unlock()
	all := maps.Clone(c.open)
	maps.DeleteFunc(all, func(names tlsfiles.Names, _ *tlsfiles.Files) bool { return c.unusedLocked(names) })
	return all
}

func (c *Certificates) unusedLocked(names tlsfiles.Names) bool {
	return c.ofBackends != nil && !c.ofPorts[names] && !slices.Contains(c.ofBackends(), names)
}

// CloseUnused stops watching the files that no port and no backend uses. It must not overlap with a change of a backend,
// which opens its files before it uses them.
func (c *Certificates) CloseUnused() {
	c.mu.Lock()
	defer c.mu.Unlock()
	for names, f := range c.open {
		if c.unusedLocked(names) {
			f.Close()
			delete(c.open, names)
		}
	}
}

// Refresh answers `refresh_certs`, which scripts send to memcached after replacing its TLS files. attune reloads
// changed files by itself, so the command only saves the wait for the next poll.
func (c *Certificates) Refresh() string {
	inUse := c.inUse()
	if len(inUse) == 0 {
		return "Error TLS not enabled"
	}
	for _, f := range inUse {
		if err := f.Reload(); err != nil {
			c.log.Error("TLS files were not reloaded; the previous ones stay in use", zap.Error(err))
			return "Error loading the TLS files: see the log of this controller"
		}
	}
	return "OK"
}

// Close stops watching the files.
func (c *Certificates) Close() {
	if f := c.gossipKeys.Load(); f != nil {
		f.Close()
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, f := range c.open {
		f.Close()
	}
}

// SecureCluster configures the encryption of the peer and gossip ports.
func (c *Certificates) SecureCluster(o *cluster.Options) (err error) {
	if c.cfg.PeerTLS.On() {
		o.TLS.Files, err = c.OfPort(c.cfg.PeerTLS.Files)
		if err != nil {
			return err
		}
		o.TLS.Required = !c.cfg.PeerTLS.Plain()
	}
	o.AdminTLS = c.cfg.AdminTLS.On()
	if c.cfg.GossipKeyFile == "" {
		return nil
	}
	// The keys are read only once here. WatchGossipKeys reads them again, and watches the file, once the cluster is
	// open.
	f, err := filewatch.Open(func(raw [][]byte) (err error) {
		o.GossipKeys, err = parseGossipKeys(raw[0])
		return err
	}, nil, c.cfg.GossipKeyFile)
	if err != nil {
		return fmt.Errorf("gossip-key-file %s: %w", c.cfg.GossipKeyFile, err)
	}
	f.Close()
	return nil
}

// parseGossipKeys parses the content of gossip-key-file.
func parseGossipKeys(raw []byte) (cluster.GossipKeys, error) {
	text, err := userinput.Text(raw)
	if err != nil {
		return cluster.GossipKeys{}, err
	}
	return cluster.ParseGossipKeys(text)
}

// WatchGossipKeys keeps the gossip keys of a cluster in sync with their file, until Close.
func (c *Certificates) WatchGossipKeys(of *cluster.Cluster) error {
	if c.cfg.GossipKeyFile == "" {
		return nil
	}
	f, err := filewatch.Open(func(raw [][]byte) error {
		keys, err := parseGossipKeys(raw[0])
		if err == nil {
			c.PlainGossip.Store(keys.AcceptPlain)
			of.SetGossipKeys(keys)
		}
		return err
	}, func(err error) {
		if err != nil {
			c.log.Error("gossip keys were not reloaded; the previous ones stay in use", zap.String("file", c.cfg.GossipKeyFile), zap.Error(err))
			return
		}
		c.log.Info("gossip keys reloaded")
	}, c.cfg.GossipKeyFile)
	c.gossipKeys.Store(f)
	return err
}

// CheckPorts reads the TLS files of all ports and the gossip keys. A certificate that is not valid
// now is an error.
func (c *Certificates) CheckPorts() error {
	if err := c.Check(context.Background()); err != nil {
		return err
	}
	if c.cfg.ClientsTLS() {
		if _, err := c.OfPort(c.cfg.ListenTLS); err != nil {
			return fmt.Errorf("listen: %w", err)
		}
	}
	if c.cfg.Admin != "" && c.cfg.AdminTLS.On() {
		if _, err := c.OfPort(c.cfg.AdminTLS.Files); err != nil {
			return fmt.Errorf("admin: %w", err)
		}
	}
	if !c.cfg.Alone() {
		if err := c.SecureCluster(new(cluster.Options)); err != nil {
			return err
		}
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, files := range c.open {
		if err := files.Err(); err != nil {
			return err
		}
	}
	return nil
}
