package testbed

import (
	"bufio"
	"bytes"
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/attunekv/attune/consistency/disk"
	"github.com/attunekv/attune/internal/servers/stat"
)

// Options configure a cluster.
type Options struct {
	Binary string // the path of attune
	Nodes  int    // controllers; 0 is 3
	Level  string // --consistency
	// Durable gives each controller a data directory; Sync is its --sync, by
	// default os, as the faults end processes and not machines.
	Durable bool
	Sync    string
	// Backend is --backend, in which {dir} stands for a directory of the controller, {name} for
	// its name, and {memcached} for the address of its own memcached. Empty is embedded,
	// memcached is short for memcached://{memcached}, and valkey is a separate Valkey or Redis.
	Backend string
	// Memcached are the arguments of these memcacheds.
	Memcached []string
	// MemoryLimit is --memory-limit; by default 64MiB.
	MemoryLimit string
	// Args are appended to the command line of every controller.
	Args []string
	// AdminToken is the content of the admin-token-file that Args name, if they do.
	AdminToken string
	// AlsoListen, if set, has a second address for the clients of each controller.
	AlsoListen []string
	// Host returns the address of a controller, and a prefix for its command line (a program
	// that runs it in a network namespace). If set, there is no [Network] between the
	// controllers, but a real one.
	Host func(i int) (ip string, prefix []string)
	// Seed and TLS configure the Network.
	Seed uint64
	TLS  *tls.Config
	// Dial connects a client to a controller that uses TLS at its Listen; nil: plain TCP.
	Dial func(ctx context.Context, addr string) (net.Conn, error)
}

// Cluster is a number of running controllers, whose peer ports are behind a [Network]. Its
// methods, and those of its controllers, may be called on any goroutine, but not concurrently.
type Cluster struct {
	Nodes []*Controller
	Net   *Network // nil with Options.Host

	dir  string // data and logs
	dial func(ctx context.Context, addr string) (net.Conn, error)

	adminToken string
}

// Start starts controllers and waits until all are ready, or ctx ends. If it returns an error,
// all processes have ended, and their logs are in the error.
func Start(ctx context.Context, o Options) (*Cluster, error) {
	c, err := start(ctx, o)
	for tries := 0; errors.Is(err, syscall.EADDRINUSE) && tries < 3; tries++ { // another process took the port
		err = errors.Join(c.Close(), os.RemoveAll(c.dir))
		if err == nil {
			c, err = start(ctx, o)
		}
	}
	if err == nil || c == nil {
		return c, err
	}
	err = errors.Join(err, c.Close())
	if ctx.Err() != nil { // the caller does not need the logs
		return nil, errors.Join(err, os.RemoveAll(c.dir))
	}
	for _, n := range c.Nodes {
		last, of := n.LogTail(5)
		err = errors.Join(err, fmt.Errorf("last lines of %s, of %d:\n%s", n.Name, of, last))
	}
	return nil, errors.Join(err, fmt.Errorf("data and logs are in %s", c.dir))
}

func start(ctx context.Context, o Options) (*Cluster, error) {
	dir, err := os.MkdirTemp("", "attune-cluster-")
	if err != nil {
		return nil, err
	}
	c := &Cluster{adminToken: o.AdminToken, dir: dir, dial: o.Dial}
	if c.dial == nil {
		c.dial = dialTCP
	}
	if o.Host == nil {
		c.Net = NewNetwork(o.Seed)
		c.Net.TLS = o.TLS
	}
	o.Nodes = cmp.Or(o.Nodes, 3)
	var gossips []string
	for i := range o.Nodes {
		host, prefix := "127.0.0.1", []string(nil)
		if o.Host != nil {
			host, prefix = o.Host(i)
		}
		n := &Controller{Name: fmt.Sprintf("n%d", i+1), Prefix: prefix, Binary: o.Binary, cluster: c}
		addrs := []*string{&n.Listen, &n.Peer, &n.Advertise, &n.Gossip, &n.Admin}
		for j, a := range addrs {
			if o.Host != nil {
				*a = net.JoinHostPort(host, fmt.Sprint(7000+j)) // a separate machine
				continue
			}
			*a, err = FreeAddr(host)
			if err != nil {
				return c, err
			}
		}
		if o.Dial != nil {
			n.Listen = "tls:" + n.Listen
		}
		gossips = append(gossips, n.Gossip)
		c.Nodes = append(c.Nodes, n)
	}
	for i, n := range c.Nodes {
		if err := n.flags(&o, gossips); err != nil {
			return c, err
		}
		if o.AlsoListen != nil {
			n.args = append(n.args, "--listen", n.Listen+","+o.AlsoListen[i])
		}
	}
	for _, n := range c.Nodes {
		if err := n.Start(); err != nil {
			return c, err
		}
	}
	return c, c.WaitReady(ctx, c.Nodes...)
}

func dialTCP(ctx context.Context, addr string) (net.Conn, error) {
	return new(net.Dialer).DialContext(ctx, "tcp", addr)
}

// flags determines the command line of a controller, and starts its memcached.
func (n *Controller) flags(o *Options, gossips []string) error {
	n.args = []string{"serve", "--name", n.Name, "--listen", n.Listen, "--peer", n.Peer, "--gossip", n.Gossip, "--admin", n.Admin,
		"--consistency", o.Level, "--expect", fmt.Sprint(o.Nodes), "--join", strings.Join(gossips, ","),
		"--op-timeout", "1s", "--memory-limit", cmp.Or(o.MemoryLimit, "64MiB"), "--log-format", "json"}
	dir := filepath.Join(n.cluster.dir, n.Name)
	backend := strings.NewReplacer("{dir}", dir, "{name}", n.Name).Replace(cmp.Or(o.Backend, "embedded"))
	if backend == "memcached" {
		backend = "memcached://{memcached}"
	}
	if strings.Contains(o.Backend, "{dir}") {
		if err := os.Mkdir(dir, 0o755); err != nil {
			return err
		}
	}
	if strings.Contains(backend, "{memcached}") {
		path, err := FindMemcached()
		if err != nil {
			return err
		}
		n.Memcached, err = StartMemcached(path, "", o.Memcached...)
		if err != nil {
			return err
		}
		n.Store = &n.Memcached.Daemon
		backend = strings.ReplaceAll(backend, "{memcached}", n.Memcached.Addr)
	}
	if backend == "valkey" {
		path, err := FindValkey()
		if err != nil {
			return err
		}
		files := dir + "-valkey"
		if err := os.Mkdir(files, 0o755); err != nil {
			return err
		}
		n.Valkey, err = StartValkey(path, "", files)
		if err != nil {
			return err
		}
		n.Store, backend = &n.Valkey.Daemon, "valkey://"+n.Valkey.Addr
	}
	n.args = append(n.args, "--backend", backend)
	if n != n.cluster.Nodes[0] {
		n.args = append(n.args, "--hot-cache", "0") // a hot cache would hide faults of the backend
	}
	if o.Durable {
		n.args = append(n.args, "--data-dir", dir)
	}
	n.args = append(n.args, "--sync", cmp.Or(o.Sync, disk.CheapestSync().String()))
	if n.cluster.Net != nil {
		n.args = append(n.args, "--peer-advertise", n.Advertise)
		if err := n.cluster.Net.Proxy(n.Advertise, n.Name, n.Peer); err != nil {
			return err
		}
	}
	n.args = append(n.args, o.Args...)
	return nil
}

// Dir returns the directory of data and logs. Close does not remove it.
func (c *Cluster) Dir() string { return c.dir }

// Names returns the names of all controllers except except.
func (c *Cluster) Names(except ...string) (names []string) {
	for _, n := range c.Nodes {
		if !slices.Contains(except, n.Name) {
			names = append(names, n.Name)
		}
	}
	return names
}

// WaitReady waits until /readyz of all nodes returns 200. It gives up after [Patience], when a controller has
// exited, or when ctx ends. The error then names the controller that is not ready, and the reason.
func (c *Cluster) WaitReady(ctx context.Context, nodes ...*Controller) error {
	began := time.Now()
	for _, n := range nodes {
		for {
			err := n.Ready()
			if err == nil {
				break
			}
			if n.Ended() || time.Since(began) > Patience || ctx.Err() != nil {
				return fmt.Errorf("%s is not ready within %v: %w", n.Name, Patience, err)
			}
			time.Sleep(Backoff(began))
		}
	}
	return nil
}

// Agree returns an error unless every controller considers all of them ready. Before that, two
// may both act as the owner of a key.
func (c *Cluster) Agree() error {
	for _, n := range c.Nodes {
		stats, err := n.Stats("attune")
		if err != nil {
			return err
		}
		for _, other := range c.Nodes {
			if state := stats["member_"+other.Name]; len(c.Nodes) > 1 && !strings.HasPrefix(state, "ready ") {
				return fmt.Errorf("%s reports %s as %q, not ready", n.Name, other.Name, state)
			}
		}
	}
	return nil
}

// Leader returns the leader of nodes (all running ones, if none are given) according to most of
// them and to itself; nil if they do not agree.
func (c *Cluster) Leader(nodes ...*Controller) *Controller {
	if len(nodes) == 0 {
		nodes = c.Running()
	}
	votes := make(map[string]int)
	own := make(map[string]bool)
	for _, n := range nodes {
		stats, err := n.Stats("attune")
		if name := stats["leader"]; err == nil && name != "" {
			votes[name]++
			own[n.Name] = name == n.Name
		}
	}
	for _, n := range nodes {
		if own[n.Name] && 2*votes[n.Name] > len(nodes) {
			return n
		}
	}
	return nil
}

// Running returns the controllers that are running and not paused.
func (c *Cluster) Running() (nodes []*Controller) {
	for _, n := range c.Nodes {
		if !n.Ended() && !n.paused {
			nodes = append(nodes, n)
		}
	}
	return nodes
}

// Stats returns a section of a controller's stats. It waits up to [Patience], and so must not be
// called for one that is paused.
func (n *Controller) Stats(section string) (map[string]string, error) {
	ctx, cancel := context.WithTimeout(context.Background(), Patience)
	defer cancel()
	dial := dialTCP
	if n.cluster != nil { // else it was not started here
		dial = n.cluster.dial
	}
	conn, err := dial(ctx, n.Listen)
	if err != nil {
		return nil, err
	}
	return StatsOver(conn, section, Patience)
}

// StatsOver returns a section of a memcache server's stats, over a connection that it closes.
func StatsOver(conn net.Conn, section string, timeout time.Duration) (map[string]string, error) {
	defer conn.Close()
	addr := conn.RemoteAddr()
	_ = conn.SetDeadline(time.Now().Add(timeout))
	if _, err := io.WriteString(conn, strings.TrimSpace("stats "+section)+"\r\n"); err != nil {
		return nil, err
	}
	stats := make(map[string]string)
	lines := bufio.NewScanner(conn)
	for lines.Scan() {
		if lines.Text() == "END" {
			return stats, nil
		}
		name, value, isStat := stat.Parse(lines.Text())
		if !isStat {
			return nil, fmt.Errorf("%s responds to stats %s with %q", addr, section, lines.Text())
		}
		stats[name] = value
	}
	return nil, fmt.Errorf("stats %s of %s are incomplete: %v", section, addr, lines.Err())
}

// LogTail returns the last lines of a controller's log, and their total number.
func (n *Controller) LogTail(lines int) (last string, of int) {
	log, _ := os.ReadFile(n.log()) // there is none if it never ran
	all := strings.Split(strings.TrimSpace(string(log)), "\n")
	return strings.Join(all[max(0, len(all)-lines):], "\n"), len(all)
}

// Close kills all processes and returns their errors: a controller that exited unexpectedly,
// panicked, or had a data race, or frames that violate the peer protocol. The caller removes
// Dir when data and logs are no longer needed.
func (c *Cluster) Close() error {
	var errs []error
	for _, n := range c.Nodes {
		errs = append(errs, n.Kill())
	}
	for _, n := range c.Nodes {
		if n.Store != nil {
			errs = append(errs, n.Store.Kill())
		}
		log, err := os.ReadFile(n.log())
		if err != nil && !os.IsNotExist(err) {
			errs = append(errs, err)
		}
		for _, bad := range []string{"panic:", "DATA RACE", "fatal error:"} {
			if i := bytes.Index(log, []byte(bad)); i >= 0 {
				errs = append(errs, fmt.Errorf("%s: %.3000s", n.Name, log[i:]))
				break
			}
		}
	}
	if c.Net != nil {
		for _, what := range c.Net.Violations() {
			errs = append(errs, fmt.Errorf("violation of the peer protocol: %s", what))
		}
		c.Net.Close()
	}
	return errors.Join(errs...)
}
