package sim

import (
	"cmp"
	"context"
	"fmt"
	"io/fs"
	"math/rand/v2"
	"net/netip"
	"os"
	"path/filepath"
	"runtime"
	"runtime/debug"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/cryptotest"
	"testing/synctest"
	"time"

	"github.com/attunekv/attune/consistency"
	"github.com/attunekv/attune/consistency/keyspace"
	"github.com/attunekv/attune/controller"
	"github.com/attunekv/attune/controller/config"
	"github.com/attunekv/attune/test/simcache"
	"github.com/attunekv/attune/test/simnet"
)

const (
	linearizable = consistency.Linearizable
	sequential   = consistency.Sequential
	causal       = consistency.Causal
	eventual     = consistency.Eventual
)

// shape is the settings of a cluster. Zero fields have the defaults of attune serve.
type shape struct {
	level           consistency.Level
	controllers     int
	shards          int // 1 if it is to be resharded
	replicas        int
	keyspaces       string
	hash            string // of client-hashing, with all controllers as the list; empty: there is none at first
	rehashes        bool   // the operator of a random run changes client-hashing
	durable         bool   // with data-dir
	serversEach     int    // memcached servers of each controller; 0: the backend is embedded
	server          simcache.Options
	sharers         int    // so many controllers, from n1 on, use the same servers
	judge           *judge // of evictions; may be nil
	replaceAfter    time.Duration
	tombstoneMaxAge time.Duration
	tune            func(*controller.Config) // changes further settings; may be nil
	seed            uint64                   // of the network, and of world.rand
}

// sharded reports whether the cluster has several shards, or may get them.
func (s shape) sharded() bool { return s.shards > 0 || s.keyspaces != "" || s.hash != "" }

func (s shape) gossips() bool { return s.level >= causal }

// world is a cluster, its network, and its clients.
type world struct {
	shape
	t        *testing.T
	net      *simnet.Net
	client   *simnet.Host // of all clients, and of the operator
	rand     *rand.Rand   // for the goroutine of the test
	journal  *journal
	dir      string
	machines []*machine
	tasks    sync.WaitGroup
	onStep   atomic.Pointer[func(m *machine, change config.Change, step int)]

	allServers []*simcache.Server // whether a controller uses them or not

	cachingProxies byte // how many have been started
}

// machine is the place of a controller.
type machine struct {
	name    string
	ip      netip.Addr
	dir     string // its data-dir, which is another copy after each kill
	disk    disk
	starts  int
	process *process // nil while none runs

	servers []*simcache.Server // its backend; they outlive its controller
}

// process is one run of a controller.
type process struct {
	host   *simnet.Host
	cancel context.CancelFunc              // asks it to stop
	node   atomic.Pointer[controller.Node] // nil until it is open
	killed atomic.Bool
	exited chan struct{}
	groups groups
	err    error // why it exited with a failure; set before exited is closed
}

// simulate starts a cluster, waits until it is healthy, and runs a test on it.
func simulate(t *testing.T, s shape, test func(w *world)) {
	simulateStart(t, s, func(w *world) {
		for _, m := range w.machines {
			w.start(m)
			time.Sleep(w.between(0, 100*time.Millisecond))
		}
		w.awaitHealthy()
		test(w)
	})
}

// clientIP is the address of world.client.
var clientIP = netip.MustParseAddr("127.9.1.1")

// runBegins is the first time of a run. A bubble begins in 2000, before the epoch of index entries.
var runBegins = time.Date(2030, 1, 1, 0, 0, 0, 0, time.UTC)

// simulateStart is simulate with machines on which nothing runs yet.
func simulateStart(t *testing.T, s shape, test func(w *world)) {
	if !isolated {
		inParallel(t)
		isolate(t)
		return
	}
	runtime.MemProfileRate = 0
	cryptotest.SetGlobalRandom(t, s.seed)
	synctest.Test(t, func(t *testing.T) {
		time.Sleep(time.Until(runBegins))
		for range s.seed % 4096 { // in a replay all runs begin with one state of the generator
			rand.Uint64()
		}
		w := &world{shape: s, t: t, net: simnet.New(s.seed), rand: rand.New(rand.NewPCG(s.seed, 1)), journal: newJournal(t), dir: isolatedDir}
		w.client = w.net.Client(clientIP)
		if w.judge != nil {
			w.judge.journal = w.journal
		}
		t.Cleanup(w.end)
		for range s.controllers {
			w.addMachine()
		}
		test(w)
	})
}

// everyLevel runs a test at each of some levels.
func everyLevel(t *testing.T, levels []consistency.Level, s shape, test func(w *world)) {
	inParallel(t)
	for _, level := range levels {
		t.Run(level.String(), func(t *testing.T) {
			s := s
			s.level, s.seed = level, setting(t, "ATTUNE_SIM_FIRST", 0)
			simulate(t, s, test)
		})
	}
}

// bothStorages runs everyLevel without and with data-dir.
func bothStorages(t *testing.T, levels []consistency.Level, s shape, test func(w *world)) {
	inParallel(t)
	t.Run("memory", func(t *testing.T) { everyLevel(t, levels, s, test) })
	s.durable = true
	t.Run("data-dir", func(t *testing.T) { everyLevel(t, levels, s, test) })
}

var (
	allLevels     = []consistency.Level{linearizable, sequential, causal, eventual}
	orderedLevels = []consistency.Level{linearizable, sequential}
	gossipLevels  = []consistency.Level{causal, eventual}
	outerLevels   = []consistency.Level{linearizable, eventual}
)

func (w *world) end() {
	if w.t.Failed() {
		w.t.Logf("%+v\n%s", w.shape, w.journal.story())
	}
	if replays {
		w.t.Logf("digest %016x", w.net.Digest())
	}
	for _, m := range w.running() {
		m.dir = ""
		w.kill(m)
	}
	w.client.Kill()
	for _, s := range w.allServers {
		s.Kill()
	}
	// Tickers would keep the bubble running for ever.
	stuck := time.AfterFunc(time.Minute, func() {
		debug.SetTraceback("all")
		panic(w.t.Name() + ": a controller does not end; a command may never have got its response")
	})
	w.tasks.Wait()
	stuck.Stop()
	time.Sleep(time.Minute) // for the timers of memberlist
}

func (w *world) addMachine() *machine {
	number := len(w.machines) + 1
	m := &machine{name: fmt.Sprint("n", number), ip: netip.AddrFrom4([4]byte{127, 9, 0, byte(number)})}
	if w.durable {
		m.dir = filepath.Join(w.dir, m.name)
	}
	if number > 1 && number <= w.sharers {
		m.servers = w.n(1).servers
	}
	for len(m.servers) < w.serversEach {
		m.servers = append(m.servers, w.newServer(w.server))
	}
	w.machines = append(w.machines, m)
	return m
}

// n returns the machine with a name such as n1.
func (w *world) n(number int) *machine { return w.machines[number-1] }

func (w *world) named(name string) *machine {
	return w.machines[slices.IndexFunc(w.machines, func(m *machine) bool { return m.name == name })]
}

// running returns the machines that were started, and not killed or stopped since.
func (w *world) running() []*machine {
	return slices.DeleteFunc(slices.Clone(w.machines), func(m *machine) bool { return m.process == nil })
}

func (w *world) except(some ...*machine) []*machine {
	return slices.DeleteFunc(slices.Clone(w.machines), func(m *machine) bool { return slices.Contains(some, m) })
}

func (m *machine) String() string       { return m.name }
func (m *machine) addr(port int) string { return fmt.Sprintf("%v:%d", m.ip, port) }

const (
	clientPort = 8000
	adminPort  = 9090
	peerPort   = 7400
	gossipPort = 7946
)

func (w *world) config(m *machine) controller.Config {
	c := config.Default()
	c.Name, c.Level, c.Expect, c.DataDir = m.name, w.level, w.controllers, m.dir
	c.Listen, c.Admin = []string{m.addr(clientPort)}, m.addr(adminPort)
	c.Peer, c.Gossip = m.addr(peerPort), m.addr(gossipPort)
	for _, seed := range w.machines[:w.controllers] {
		c.Join = append(c.Join, seed.addr(gossipPort))
	}
	c.Shards = cmp.Or(w.shards, c.Shards)
	c.Replicas = cmp.Or(w.replicas, c.Replicas)
	c.ReplaceAfter = cmp.Or(w.replaceAfter, c.ReplaceAfter)
	c.TombstoneMaxAge = cmp.Or(w.tombstoneMaxAge, c.TombstoneMaxAge)
	c.EnableFaults = true
	var err error
	c.Keyspaces, err = keyspace.ParseTable(w.keyspaces)
	if err != nil {
		w.t.Fatal(err)
	}
	if w.hash != "" {
		c.ClientHashing = w.hashing(w.hash, w.machines[:w.controllers]...)
	}
	if m.servers != nil {
		c.Backend = m.backend()
	}
	if w.tune != nil {
		w.tune(&c)
	}
	return c
}

// start starts controllers, and does not wait for them.
func (w *world) start(machines ...*machine) {
	for _, m := range machines {
		w.journal.note("start %v", m)
		ctx, cancel := context.WithCancel(context.Background())
		p := &process{host: w.net.Server(m.ip), cancel: cancel, exited: make(chan struct{})}
		m.process = p
		m.starts++
		cfg := w.config(m)
		cfg.Log = w.journal.logger(m, &p.killed)
		hooks := config.Hooks{Net: p.host, Wrap: p.groups.collect(cfg.Hooks.Wrap), AfterStep: func(change config.Change, step int) {
			if fn := w.onStep.Load(); fn != nil && !p.killed.Load() {
				(*fn)(m, change, step)
			}
		}}
		hooks.LogSegment, hooks.AlwaysInPieces = cfg.Hooks.LogSegment, cfg.Hooks.AlwaysInPieces
		hooks.LeaseClock = w.leaseClock(m)
		hooks.Observe = cfg.Hooks.Observe
		if w.judge != nil {
			hooks.Observe = w.judge.hook(m)
		}
		hooks.Disk = mount{&m.disk, &p.killed, ctx}
		w.tasks.Go(func() {
			defer close(p.exited)
			if enterGroup != nil {
				enterGroup(m.group())
			}
			p.err = p.serve(ctx, hooks, cfg)
			if p.err != nil && !p.killed.Load() {
				w.journal.note("%v exits: %v", m, p.err)
			}
			p.host.Kill()
		})
	}
}

// serve does what attune serve does. The end of ctx is SIGTERM.
func (p *process) serve(ctx context.Context, hooks config.Hooks, cfg controller.Config) error {
	cfg.Hooks = hooks
	for {
		node, err := controller.Open(ctx, cfg)
		if ctx.Err() != nil && err != nil {
			return nil
		}
		if err != nil {
			return err
		}
		p.node.Store(node)
		select {
		case err = <-node.Fatal():
		case <-node.ShutdownAsked():
		case <-ctx.Done():
		}
		if p.killed.Load() {
			return node.Abandon()
		}
		if !node.CloseToStartOver(err) {
			defer context.AfterFunc(ctx, node.Hurry)()
			return cmp.Or(err, node.Close(context.Background()))
		}
	}
}

// exited reports whether the controller has ended by itself, and its failure.
func (m *machine) exited() (bool, error) {
	select {
	case <-m.process.exited:
		return true, m.process.err
	default:
		return false, nil
	}
}

// kill is SIGKILL. It comes when no goroutine can run, so that files and network are of one moment.
// The dead controller goes on writing to its directory, which is why the next one gets a copy.
func (w *world) kill(machines ...*machine) {
	synctest.Wait()
	for _, m := range machines {
		w.journal.note("kill %v", m)
		if w.judge != nil && !w.durable {
			w.judge.noteLastRecords(w.judge.replicasAt(m))
		}
		m.process.killed.Store(true)
		if old := m.dir; old != "" {
			m.dir = filepath.Join(w.dir, fmt.Sprint(m.name, "-", m.starts))
			if err := copyDataDir(m.dir, old); err != nil {
				w.t.Fatal(err)
			}
		}
	}
	for _, m := range machines {
		m.process.host.Kill()
	}
	for _, m := range machines {
		m.setFrozen(false)
		m.process.cancel()
		m.process = nil
	}
}

// copyDataDir gives the copies the time of the bubble. With real times they would seem to be from before
// the machine was booted, and be set aside.
func copyDataDir(to, from string) error {
	if err := os.MkdirAll(from, 0o700); err != nil { // the controller may not have got that far
		return err
	}
	if err := os.CopyFS(to, os.DirFS(from)); err != nil {
		return err
	}
	return filepath.WalkDir(to, func(path string, _ fs.DirEntry, err error) error {
		return cmp.Or(err, os.Chtimes(path, time.Now(), time.Now()))
	})
}

// wipe removes the data of a controller that does not run.
func (w *world) wipe(m *machine) {
	if m.dir != "" {
		m.dir = filepath.Join(w.dir, fmt.Sprint(m.name, "-empty-", m.starts))
	}
}

// stop sends SIGTERM to controllers at once, and waits until they have exited. It returns the first failure.
func (w *world) stop(machines ...*machine) error {
	w.terminate(machines...)
	return w.awaitExit(machines...)
}

// terminate sends SIGTERM to controllers.
func (w *world) terminate(machines ...*machine) {
	for _, m := range machines {
		w.journal.note("stop %v", m)
		m.setFrozen(false) // as systemd sends SIGCONT, too
		m.process.cancel()
	}
}

// awaitExit waits until controllers have exited, and returns the first failure.
func (w *world) awaitExit(machines ...*machine) (failure error) {
	for _, m := range machines {
		select {
		case <-m.process.exited:
		case <-time.After(patience):
			w.t.Fatalf("%v does not exit", m)
		}
		failure = cmp.Or(failure, m.process.err)
		m.process = nil
	}
	return failure
}

// restart stops a controller in order, and starts it again.
func (w *world) restart(m *machine) {
	w.must(w.stop(m))
	w.start(m)
}

// partition cuts some machines off from all others. Clients reach both sides.
func (w *world) partition(side ...*machine) {
	w.journal.note("partition %v", side)
	for _, a := range side {
		for _, b := range w.except(side...) {
			w.net.Cut(a.ip, b.ip)
			w.net.Cut(b.ip, a.ip)
		}
	}
}

// cut drops what one machine sends to some others.
func (w *world) cut(from *machine, to ...*machine) {
	w.journal.note("cut %v to %v", from, to)
	for _, m := range to {
		w.net.Cut(from.ip, m.ip)
	}
}

// breakLink cuts both directions between two machines.
func (w *world) breakLink(a, b *machine) {
	w.cut(a, b)
	w.cut(b, a)
}

// resetConnections breaks those between a machine and all others. What is in transit is lost.
func (w *world) resetConnections(m *machine) {
	w.journal.note("reset the connections of %v", m)
	for _, other := range w.except(m) {
		w.net.Reset(m.ip, other.ip)
	}
}

// heal ends all cuts, and resumes all controllers.
func (w *world) heal() {
	w.journal.note("heal")
	w.net.Heal()
	for _, m := range w.running() {
		m.setFrozen(false)
	}
}

// atStep returns a channel with the controller that next completes a step of a change. That controller
// waits for a millisecond then, so that a fault comes before its next step.
func (w *world) atStep(change config.Change, step int) <-chan *machine {
	reached := make(chan *machine, 1)
	var once sync.Once
	w.onStep.Store(new(func(m *machine, c config.Change, s int) {
		if c == change && s == step {
			once.Do(func() { reached <- m })
			time.Sleep(time.Millisecond)
		}
	}))
	return reached
}

func (w *world) between(least, most time.Duration) time.Duration {
	return least + time.Duration(w.rand.Int64N(int64(most-least)))
}

func (w *world) must(err error) {
	w.t.Helper()
	if err != nil {
		w.t.Fatal(err)
	}
}

// patience is the time within which a cluster must do what it does by itself.
const patience = 2 * time.Minute

// await waits until check returns nil.
func (w *world) await(what string, check func() error) {
	w.t.Helper()
	for end := time.Now().Add(patience); ; time.Sleep(250 * time.Millisecond) {
		err := check()
		if err == nil {
			return
		}
		if time.Now().After(end) {
			w.t.Fatalf("not within %v: %s: %v", patience, what, err)
		}
	}
}
