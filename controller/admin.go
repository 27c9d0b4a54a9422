package controller

import (
	"context"
	"crypto/tls"
	"errors"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/cluster"
	"github.com/attunekv/attune/controller/admin"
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
	o := admin.Options{
		Name: c.Name, Version: c.Version, Level: c.Level, Address: c.Admin, Listen: addrs,
		Alone: c.Alone(), Pprof: c.Pprof, EnableFaults: c.EnableFaults,
		Log: n.log, LogLevel: c.LogLevel, Events: &n.events,
		RequireTLS: !c.AdminTLS.plain(), MaxTrace: inSize, Internal: isReserved,
	}
	if c.AdminTLS.Files.Or(c.TLS).CA != "" {
		o.PeerTLS = func(name, host string) (*tls.Config, error) {
			files, err := n.tlsFiles(c.AdminTLS.Files)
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
	ln, err := listen(n.cfg.Admin, "admin")
	if err != nil {
		return err
	}
	secured, err := secureAdmin(ln, &n.cfg.AdminTLS, func() (*tlsfiles.Files, error) { return n.tlsFiles(n.cfg.AdminTLS.Files) })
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
	}
}

func (n operated) Serving() bool { return n.opened.Load() && !n.draining.Load() }

func (n operated) Cluster() *cluster.Cluster { return n.cluster.Load() }

func (n operated) Shards() []admin.Shard {
	if shards := n.engines.Load(); shards != nil {
		return *shards
	}
	return nil
}

func (n operated) Route(key *attune.Key) (sh *admin.Shard, number, of int) {
	number = 1
	if n.keeper != nil {
		number = n.keeper.number(key)
	}
	if at := n.route(key); at != nil {
		sh = &admin.Shard{Engine: at.engine, Replica: at.replica, Backend: at.backend}
	}
	return sh, number, n.cfg.Shards
}

func (n operated) Whole() error { return n.whole() }

func (n operated) Placement(ctx context.Context) (*admin.Placement, error) {
	if n.keeper == nil {
		return nil, nil
	}
	return n.keeper.placement(ctx)
}

func (n operated) Room() *room.Watch { return n.room }

func (n operated) Counts() admin.Counts {
	t := n.totals()
	c := admin.Counts{Hits: t.n[getHits], Misses: t.n[getMisses], Failed: t.n[backendErrors], Connections: n.curConns.Load()}
	for i := range numClasses {
		of := &c.Writes
		if i == classGet {
			of = &c.Reads
		}
		buckets, _ := n.latency(i)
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
	if n.keeper != nil {
		n.keeper.leave(stop)
		return
	}
	stop()
}
