package cluster

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"log"
	"net"
	"strconv"
	"strings"
	"time"

	"github.com/hashicorp/memberlist"
	"go.uber.org/zap"

	"github.com/attunekv/attune/cluster/members"
	"github.com/attunekv/attune/internal/transport/address"
	"github.com/attunekv/attune/internal/transport/lookup"
)

// openGossip starts memberlist, which announces this controller. It is called again when
// the address of this machine or the encryption changes: see reopenGossip.
func (d *discovery) openGossip() error {
	conf := memberlist.DefaultLANConfig()
	conf.Name = d.self.o.Name
	conf.Label = gossipLabel
	conf.Logger = log.New(gossipLog{d.self}, "", 0)
	d.keys.configure(conf)
	// Compression allocates 64 KiB for each packet, which only slows a simulation down.
	_, conf.EnableCompression = d.self.o.Net.(systemNetwork)
	conf.TCPTimeout = tcpTimeout
	// A dead member is detected within 2 to 3 s: half a second between probes, then
	// three probe intervals of suspicion, or six if no other member confirms it.
	conf.ProbeInterval = 500 * time.Millisecond
	conf.ProbeTimeout = 250 * time.Millisecond
	conf.SuspicionMult = 3
	conf.SuspicionMaxTimeoutMult = 2
	conf.GossipInterval = 100 * time.Millisecond
	conf.PushPullInterval = 15 * time.Second
	// Without it a member that returns with another address is rejected for as long as
	// any member remembers the previous one.
	conf.DeadNodeReclaimTime = time.Second
	host, port, err := hostPort(d.self.o.Gossip)
	if err != nil {
		return fmt.Errorf("gossip address: %w", err)
	}
	if d.bound.Port != 0 {
		port = d.bound.Port
	}
	sockets, err := d.self.o.Net.ListenGossip(host, port, conf.Logger)
	if err != nil {
		return fmt.Errorf("gossip address: %w", err)
	}
	transport := newTransport(d.life, d.faults, d.self.o.Net, sockets)
	d.transport, conf.Transport = transport, transport
	conf.BindAddr, conf.BindPort = host, transport.GetAutoBindPort()
	conf.AdvertisePort = conf.BindPort
	d.bound = net.TCPAddr{IP: net.ParseIP(host), Port: conf.BindPort}
	if d.self.o.GossipAdvertise != "" {
		conf.AdvertiseAddr, conf.AdvertisePort, err = hostPort(d.self.o.GossipAdvertise)
		if err == nil && conf.AdvertiseAddr == anyHost {
			err = errors.New("name one address")
		}
		if conf.AdvertisePort == 0 {
			conf.AdvertisePort = conf.BindPort
		}
	}
	var ip net.IP
	if err == nil {
		ip, conf.AdvertisePort, err = transport.FinalAdvertiseAddr(conf.AdvertiseAddr, conf.AdvertisePort)
	}
	if err != nil {
		transport.Shutdown()
		if d.self.o.GossipAdvertise == "" {
			return fmt.Errorf("gossip = %s: found no private address to announce: set gossip to the address at which peers reach this machine, or to 127.0.0.1:%d for a cluster on one machine: %w", d.self.o.Gossip, conf.BindPort, err)
		}
		return fmt.Errorf("the announced gossip address: %w", err)
	}
	conf.AdvertiseAddr = ip.String()
	at := &advertised{ip: ip, gossip: net.JoinHostPort(conf.AdvertiseAddr, strconv.Itoa(conf.AdvertisePort))}
	at.peer, err = d.advertisedPeer(conf.AdvertiseAddr)
	if err != nil {
		transport.Shutdown()
		return fmt.Errorf("the announced peer address: %w", err)
	}
	addresses := members.Meta{Peer: at.peer, Listen: d.self.o.Listen, Also: d.self.o.ListenAlso, Admin: d.self.o.Admin}
	at.reached = addresses.Reach()
	d.self.advertised.Store(at)
	callbacks := delegate{d, at}
	conf.Delegate, conf.Events, conf.Conflict, conf.Alive, conf.Merge = callbacks, callbacks, callbacks, callbacks, callbacks
	own := d.self.meta()
	if err := own.Check(); err != nil {
		transport.Shutdown()
		return err
	}
	list, err := memberlist.Create(conf)
	if err != nil {
		transport.Shutdown()
		return fmt.Errorf("gossip: %w", err)
	}
	d.list.Store(list)
	return nil
}

// advertisedPeer returns the address that peers dial.
func (d *discovery) advertisedPeer(gossipHost string) (string, error) {
	bound := d.peerPort
	if d.self.o.PeerAdvertise != "" {
		at, err := address.ParseTCP(d.self.o.PeerAdvertise)
		if err != nil {
			return "", err
		}
		return address.TCP(at.Host(), cmp.Or(at.Port(), bound.Port)).String(), nil
	}
	if bound.IP.IsUnspecified() {
		return net.JoinHostPort(gossipHost, strconv.Itoa(bound.Port)), nil
	}
	return bound.String(), nil
}

// anyHost means all IPv4 addresses of the machine.
const anyHost = "0.0.0.0"

// hostPort resolves an address to listen on.
func hostPort(addr string) (string, int, error) {
	a, err := net.ResolveTCPAddr("tcp", lookup.ListenAddr(addr))
	if err != nil {
		return "", 0, err
	}
	if a.IP == nil || a.IP.IsUnspecified() {
		return anyHost, a.Port, nil
	}
	return a.IP.String(), a.Port, nil
}

// announce makes memberlist broadcast changed metadata, and repeats each broadcast once. memberlist 0.7 may lose an
// update from its queue: the queue numbers a message, drops the one it replaces, and restarts the numbering if that was
// the last; a message of the same length from another member then takes the same place. Without the repetition, peers
// would not receive the update before the next push/pull.
func (d *discovery) announce() {
	for {
		select {
		case <-d.self.metaChanged:
		case <-d.life.ctx.Done():
			return
		}
		for left := 2; left > 0; left-- {
			// The error is a timeout: the broadcast is not finished yet.
			if err := d.publish(time.Second); err != nil {
				d.self.log.Debug("gossip is slow", zap.Error(err))
				left = 2
			}
			select {
			case <-d.self.metaChanged:
				left = 3
			case <-time.After(time.Second):
			case <-d.life.ctx.Done():
				return
			}
		}
	}
}

// gossipLog passes memberlist's log lines on at debug level. This package itself logs what
// operators need to know.
type gossipLog struct{ self *identity }

func (g gossipLog) Write(b []byte) (int, error) {
	g.warnWrongKey(b)
	if g.self.log.Core().Enabled(zap.DebugLevel) {
		g.self.log.Debug("gossip", zap.String("line", strings.TrimSpace(string(b))))
	}
	return len(b), nil
}

// warnWrongKey logs a warning if memberlist reports gossip from a controller that shares no key with this one.
func (g gossipLog) warnWrongKey(line []byte) {
	if _, from, ok := strings.Cut(string(line), " from="); ok && bytes.Contains(line, []byte("crypt")) {
		host, _, _ := net.SplitHostPort(strings.TrimSpace(from))
		g.self.warnings.warn(host, "rejected gossip that is not encrypted with a key of this controller: use the same gossip-key-file on all controllers")
	}
}
