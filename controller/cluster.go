package controller

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/attunekv/attune/cluster"
	"github.com/attunekv/attune/internal/limits"
)

// The call kinds between controllers. Package admin uses the lower numbers.
const (
	callExecute byte = cluster.MinOwnKind + 1 + iota
	callReport
	callRename
	callProbe
	callReshard
	callSwitch
	callOffers
)

// handleJSON registers the handler of calls whose request and response are JSON.
func handleJSON[Q, A any](c *cluster.Cluster, kind byte, fn func(context.Context, Q) (A, error)) {
	c.HandleCall(kind, func(ctx context.Context, _ uint64, body []byte) ([]byte, error) {
		var request Q
		if err := json.Unmarshal(body, &request); err != nil {
			return nil, err
		}
		answer, err := fn(ctx, request)
		if err != nil {
			return nil, err
		}
		return json.Marshal(answer)
	})
}

// callAll makes a JSON call to all members concurrently; fn is the local handler. It returns the
// responses by id, and the errors of the other members, with their names.
func callAll[Q, A any](ctx context.Context, c *cluster.Cluster, members []cluster.Member, kind byte, fn func(context.Context, Q) (A, error), request Q) (map[uint64]A, error) {
	body, err := json.Marshal(request)
	if err != nil {
		return nil, err
	}
	answers, errs := make([]A, len(members)), make([]error, len(members))
	var asking sync.WaitGroup
	for i, m := range members {
		asking.Go(func() {
			var raw []byte
			if m.ID == c.ID() {
				answers[i], errs[i] = fn(ctx, request)
			} else if raw, errs[i] = c.Call(ctx, m.ID, kind, body); errs[i] == nil {
				errs[i] = json.Unmarshal(raw, &answers[i])
			}
		})
	}
	asking.Wait()
	all := make(map[uint64]A)
	for i, m := range members {
		if errs[i] != nil {
			errs[i] = fmt.Errorf("%s: %w", m.Name, errs[i])
		} else {
			all[m.ID] = answers[i]
		}
	}
	return all, errors.Join(errs...)
}

// liveMembers returns the controllers that are alive and were admitted, this one included.
func liveMembers(c *cluster.Cluster) []cluster.Member {
	return slices.DeleteFunc(c.Members(), func(m cluster.Member) bool { return !m.Alive || m.Cluster == 0 })
}

// sleep waits, and returns false if ctx ends first.
func sleep(ctx context.Context, d time.Duration) bool {
	select {
	case <-time.After(d):
		return ctx.Err() == nil
	case <-ctx.Done():
		return false
	}
}

// openCluster opens the peer port for a cluster of that kind. id is that of this member.
func (n *Node) openCluster(id uint64, kind string) (*cluster.Port, error) {
	o := cluster.Options{
		Sharded: n.cfg.sharded(),
		Name:    n.cfg.Name, ID: id, Kind: kind, Expect: n.cfg.Expect,
		Peer: n.cfg.Peer, PeerAdvertise: n.cfg.PeerAdvertise, Gossip: n.cfg.Gossip, Join: n.cfg.Join,
		Listen: announced(n.cfg.Listen[0]), ListenAlso: announced(n.cfg.listenAlso()), Admin: n.cfg.Admin, Release: n.cfg.Version, Log: n.log, Net: n.cfg.sim.Net,
		Budget: n.budget, MaxConns: peerConns(limits.OpenFiles()),
	}
	if err := n.certificates.secureCluster(&o); err != nil {
		return nil, err
	}
	c, err := cluster.Open(o)
	// memberlist returns the text of an error, not the error.
	if err != nil && strings.Contains(err.Error(), syscall.EADDRINUSE.Error()) {
		err = fmt.Errorf("%w; choose other addresses with --peer and --gossip, or stop what uses these", err)
	}
	if err != nil {
		return nil, err
	}
	if err := n.certificates.watchGossipKeys(c); err != nil {
		return nil, errors.Join(err, c.Close())
	}
	n.admin.AnswerPeers(c)
	n.cluster.Store(c)
	n.monitorFatal(c.Fatal())
	n.watching.Go(func() { n.discovery.maintain(n.ctx, c) })
	if n.cfg.sharded() {
		return c.OpenDirectory()
	}
	n.resharder.serve(c)
	return c.Port, nil
}

// Fatal delivers the reason why this node cannot continue, if there is one. Close it then.
func (n *Node) Fatal() <-chan error { return n.fatal }

// errOpening is the readiness error until the node has joined or bootstrapped its cluster.
var errOpening = errors.New("looking for the other controllers")

// opening returns what Open waits for.
func (n *Node) opening() error {
	if sh := n.shards.root.Load(); sh != nil {
		if err := cmp.Or(sh.engine.Health(), n.shards.service().Health()); err != nil {
			return err
		}
	}
	if c := n.cluster.Load(); c != nil {
		if text := c.BootstrapStatus(); text != "" {
			return fmt.Errorf("%w: %s", errOpening, text)
		}
	}
	return errOpening
}
