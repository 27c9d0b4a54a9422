package controller

import (
	"errors"
	"fmt"
	"strings"
	"syscall"
	"time"

	"github.com/attunekv/attune/cluster"
	"github.com/attunekv/attune/consistency"
)

// openCluster opens the peer port for a cluster of that kind. id is that of this member.
func (n *Node) openCluster(id uint64, kind string) (*cluster.Port, error) {
	if n.cfg.Shards > 1 {
		if n.cfg.Level >= consistency.Causal { // else the levels may be mixed
			kind = n.cfg.Level.String()
		}
		kind = fmt.Sprintf("%d-shard %s", n.cfg.Shards, kind)
	}
	o := cluster.Options{
		Shards: n.cfg.Shards,
		Name:   n.cfg.Name, ID: id, Kind: kind, Expect: n.cfg.Expect,
		Peer: n.cfg.Peer, PeerAdvertise: n.cfg.PeerAdvertise, Gossip: n.cfg.Gossip, Join: n.cfg.Join,
		Listen: announced(n.cfg.Listen[0]), ListenAlso: announced(n.cfg.listenAlso()), Admin: n.cfg.Admin, Log: n.log,
	}
	if err := n.secureCluster(&o); err != nil {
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
	if err := n.watchGossipKeys(c); err != nil {
		return nil, errors.Join(err, c.Close())
	}
	n.admin.AnswerPeers(c)
	n.cluster.Store(c)
	n.watch(c.Fatal())
	n.watching.Go(n.keepServers)
	return c.Port, nil
}

// watch stops the node when fatal delivers a reason.
func (n *Node) watch(fatal <-chan error) {
	n.watching.Go(func() {
		select {
		case err := <-fatal:
			n.mustStop(err)
		case <-n.ctx.Done():
		}
	})
}

// mustStop has Fatal deliver a reason, and ends Open if that is still in progress.
func (n *Node) mustStop(err error) {
	n.giveUp(err)
	select {
	case n.fatal <- err:
	default: // it has a reason already
	}
}

// Fatal delivers the reason why this node cannot continue, if there is one. Close it then.
func (n *Node) Fatal() <-chan error { return n.fatal }

// errOpening is why a node is not ready that has not joined or bootstrapped its cluster yet.
var errOpening = errors.New("looking for the other controllers")

// opening returns what Open waits for.
func (n *Node) opening() error {
	for _, sh := range (operated{n}).Shards() {
		if err := sh.Engine.Health(); err != nil {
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

// stalled returns when no fault pauses this controller, or it stops.
func (n *Node) stalled() {
	c := n.cluster.Load()
	for c != nil && c.Paused() && !n.draining.Load() {
		time.Sleep(10 * time.Millisecond)
	}
}
