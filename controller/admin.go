package controller

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"os"
	"strings"

	"go.uber.org/zap"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/cluster"
	"github.com/attunekv/attune/consistency/keyspace"
	"github.com/attunekv/attune/controller/admin"
	"github.com/attunekv/attune/internal/limits"
	"github.com/attunekv/attune/internal/room"
	"github.com/attunekv/attune/internal/tlsfiles"
)

// operated is the Node as package admin uses it.
type operated struct{ *Node }

var _ admin.Controller = operated{}

// newAdmin returns the admin API, which is not served yet.
func (n *Node) newAdmin() *admin.Server {
	c := &n.cfg
	var addrs []string
	for _, a := range c.Listen {
		addrs = append(addrs, announced(a))
	}
	machine, _ := os.Hostname() // without one, it has no such name
	o := admin.Options{
		Name: c.Name, Version: c.Version, Level: c.Level, Address: c.Admin, Listen: addrs,
		Hosts: append([]string{c.Name, c.PeerAdvertise, machine}, c.AdminHosts...),
		Alone: c.Alone(), Pprof: c.Pprof, EnableFaults: c.EnableFaults,
		Log: n.log, LogLevel: c.LogLevel, Events: &n.events, Budget: n.budget,
		RequireTLS: !c.AdminTLS.plain(), MaxConns: adminConns(limits.OpenFiles()), MaxTrace: inSize, Internal: isReserved,
	}
	if c.AdminTLS.Files.Or(c.TLS).CA != "" {
		o.PeerTLS = func(name, host string) (*tls.Config, error) {
			files, err := n.certificates.ofPort(c.AdminTLS.Files)
			if err != nil {
				return nil, err
			}
			return files.ClientOf(name, host), nil
		}
	}
	return admin.New(n.ctx, o, operated{n})
}

// openAdmin serves the admin API, if it has an address.
func (n *Node) openAdmin(context.Context) error {
	if n.cfg.Admin == "" {
		return nil
	}
	ln, err := n.listen(n.cfg.Admin, "admin")
	if err != nil {
		return err
	}
	secured, err := secureAdmin(ln, &n.cfg.AdminTLS, func() (*tlsfiles.Files, error) { return n.certificates.ofPort(n.cfg.AdminTLS.Files) })
	if err != nil {
		return errors.Join(err, ln.Close())
	}
	n.adminAddr = boundAddr(ln)
	n.admin.Serve(secured)
	return nil
}

func (n operated) Settings() admin.Settings {
	c := n.inUse()
	return admin.Settings{
		TokenFile: c.AdminTokenFile, ReadTokenFile: c.AdminReadTokenFile, Backend: c.Backend,
		MemoryLimit: c.MemoryLimit, MaxSkew: c.MaxSkew, OpTimeout: c.OpTimeout, Unprotected: n.unprotected(), All: c.Settings,
		MemoryWarning: c.MemoryWarning(limits.Memory()),
	}
}

func (n operated) Serving() bool { return n.opened.Load() && !n.draining.Load() }

func (n operated) Cluster() *cluster.Cluster { return n.cluster.Load() }

func (n operated) Shards() []admin.Shard { return n.shards.list() }

func (n operated) Route(key *attune.Key) (sh *admin.Shard, number, of int) {
	number, of = 1, 1
	if k := n.shards.keeper.Load(); k != nil {
		number, of = k.routes.Load().number(key), n.shards.count()
	}
	return n.shards.route(key).adminView(), number, of
}

func (n operated) Sharding() admin.Sharding {
	if k := n.shards.keeper.Load(); k != nil {
		return sharding{k}
	}
	return nil
}

func (n operated) Reshard(ctx context.Context, shards, replicas int) error {
	c := *n.inUse()
	c.Shards, c.Replicas = max(shards, 1), cmp.Or(replicas, c.Replicas)
	if err := c.validateShards(func(key, format string, args ...any) error { return fmt.Errorf(key+": "+format, args...) }); err != nil {
		return err
	}
	switch k := n.shards.keeper.Load(); {
	case k == nil && shards == 0:
		return errors.New("with one shard every controller has all keys: name a number of shards")
	case k == nil:
		return n.resharder.start(ctx, c.Shards, c.Replicas)
	case replicas != 0:
		return k.planner.setReplicas(ctx, replicas)
	}
	return nil
}

func (n operated) Resharding() *admin.Resharding { return n.resharder.status() }

func (n operated) AbandonResharding() bool { return n.resharder.abandon() }

// sharding is the keeper as package admin uses it.
type sharding struct{ *keeper }

func (k sharding) Numbers() []int { return k.numbers() }

func (k sharding) Unserved() error {
	plan := k.routes.Load().plan
	if plan == nil {
		return errNoMap
	}
	_, err := k.unserved(plan)
	return err
}

func (k sharding) Number(key []byte) int { return k.routes.Load().number(&attune.Key{Text: key}) }

func (k sharding) Keyspace(key []byte) *keyspace.Keyspace {
	if plan := k.routes.Load().plan; plan != nil {
		return &plan.Spaces.Of(key).Keyspace
	}
	return nil
}

func (k sharding) Local(shard int) *admin.Shard { return k.routes.Load().here(shard).adminView() }

func (k sharding) Holders(shard int) []uint64 { return k.holders(shard) }

func (k sharding) Placement(ctx context.Context) (*admin.Placement, error) { return k.placement(ctx) }

func (k sharding) Recover(ctx context.Context) (string, error) { return k.planner.recover(ctx) }

func (n operated) Room() *room.Watch { return n.storage.room }

func (n operated) Counts() admin.Counts {
	t := n.stripes.totals()
	c := admin.Counts{Hits: t.n[getHits], Misses: t.n[getMisses], Failed: t.n[backendErrors], Connections: n.server.counts.open.Load()}
	for i := range numClasses {
		of := &c.Writes
		if i == classGet {
			of = &c.Reads
		}
		buckets, _ := n.stripes.latency(i)
		for b := range of {
			of[b] += buckets[b]
		}
	}
	return c
}

func (n operated) Execute(commands []byte) (reply string, t *attune.Trace, err error) {
	return n.runTraced(commands)
}

func (n operated) Leave() {
	stop := func() {
		n.left.Store(true)
		n.stopOnce.Do(func() { close(n.stop) })
	}
	if k := n.shards.keeper.Load(); k != nil {
		k.leave(stop)
		return
	}
	stop()
}

func (n *Node) unprotected() string { return n.cfg.unprotected(n.certificates.plainGossip.Load()) }

// warnUnprotected logs what is unprotected once, at startup.
func (n *Node) warnUnprotected(context.Context) error {
	if ports := n.unprotected(); ports != "" {
		n.log.Warn("other machines can reach ports without encryption: see docs/security.md", zap.String("ports", ports))
	}
	if n.adminBypassesLogin() {
		n.log.Warn("clients must log in, but the admin address gives all data to anyone who reaches it: set admin-token-file", zap.String("admin", n.adminAddr))
	}
	return nil
}

// adminBypassesLogin reports whether memcache clients are authenticated, and those of the admin
// address are not. A unix socket has the permissions of its directory.
func (n *Node) adminBypassesLogin() bool {
	c := n.inUse()
	authenticates := c.AuthFile != "" || c.TLSClients == RequireCertificate
	protected := c.AdminTokenFile != "" || c.AdminTLS.Mode == TLSMutual || strings.HasPrefix(c.Admin, "unix:")
	return authenticates && c.Admin != "" && !protected
}
