package faults

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/attunekv/attune/internal/access/tlsfiles"
	"github.com/attunekv/attune/test/attunetest"
)

// event is a column of the table. It hits the first controller, which haproxy and the Go client prefer.
type event struct {
	name    string
	happen  func(*site)
	stops   int         // how many controllers it stops in order, while others serve
	prepare func(*site) // runs before the applications start; may be nil
}

var (
	// No command needs to time out in these events, so the timeouts are long, and a busy machine causes no failure.
	crashesAndStops = []event{
		{name: "sigterm", happen: func(s *site) { s.Nodes[0].Stop(); s.continueWithoutFirst() }, stops: 1},
		{name: "rolling-restart", happen: (*site).restartInTurn, stops: 3},
		{name: "sigkill", happen: func(s *site) { s.Nodes[0].Kill(); s.continueWithoutFirst() }},
		{name: "memcached-restart", happen: (*site).restartMemcached},
		{name: "restart-all", happen: (*site).restartAll},
		{name: "full-disk", happen: (*site).fillFirstDisk, prepare: (*site).moveFirstToSmallDisk}, // must be the last
	}
	pausesAndCuts = []event{
		{name: "pause", happen: (*site).pauseFirst},
		{name: "two-paused", happen: (*site).pauseTwo},
		{name: "one-cut-off", happen: (*site).cutFirstOff},
		{name: "all-cut", happen: (*site).cutAll},
	}
)

// TestApplications judges what real clients, with the settings of docs/topics/clients.md, make of everyday events. With -v it
// prints a table of their failed commands and stale sessions. If ATTUNE_TEST_BASELINE is "last", or the path of another
// attune, it also prints the tables of the last release or of that program, which it does not judge.
func TestApplications(t *testing.T) {
	programs := []program{{path: attunetest.Binary(t)}}
	switch path := os.Getenv("ATTUNE_TEST_BASELINE"); path {
	case "":
	case "last":
		programs = append(programs, program{attunetest.Released(t, attunetest.LastRelease), true})
	default:
		programs = append(programs, program{path, true})
	}
	installed := installedLibraries(t)
	var tables []*table
	t.Cleanup(func() { // when the parallel tests have ended
		for _, tb := range tables {
			if len(tb.events) > 0 { // -run may have left out all
				t.Log(tb)
			}
		}
	})
	run := func(name, level string, leftOut []string, args ...string) {
		for _, p := range programs {
			tb := &table{title: name}
			if p.baseline {
				tb.title += "-baseline"
			}
			tables = append(tables, tb)
			undergo := func(t *testing.T, opTimeout time.Duration, events []event) {
				events = slices.DeleteFunc(slices.Clone(events), func(e event) bool { return slices.Contains(leftOut, e.name) })
				s := startSite(t, p, level, opTimeout, args...)
				s.table = tb
				s.undergo(events, installed)
			}
			t.Run(tb.title, func(t *testing.T) {
				beside(t)
				t.Run("patient", func(t *testing.T) { undergo(t, 20*time.Second, crashesAndStops) })
				t.Run("hasty", func(t *testing.T) { undergo(t, time.Second, pausesAndCuts) })
			})
		}
	}
	var notLeased []string
	if !long && len(programs) == 1 { // the short matrix keeps the events in which one controller fails while it has a lease
		notLeased = []string{"rolling-restart", "memcached-restart", "restart-all", "full-disk", "two-paused", "all-cut"}
	}
	run(eventual, eventual, nil)
	run(linearizable, linearizable, nil)
	run("leased", linearizable, notLeased, "--read-lease", "100ms")
}

// program is the attune that a site runs.
type program struct {
	path     string
	baseline bool // it runs only for comparison
}

// site is a cluster with its applications.
type site struct {
	*stage
	program       program
	table         *table // receives the results of the events
	level         string
	timeout       time.Duration // of clients
	plain, secure []string      // the addresses for clients
	ca            string        // the file of the authority for secure
	proxy         string        // the address of attune proxy; empty until an application needs it
	event         event
	applications  []*application
}

// errorf reports a harm to an application. At a baseline, that does not fail the test.
func (s *site) errorf(format string, args ...any) {
	s.t.Helper()
	if s.program.baseline {
		s.t.Logf(format, args...)
	} else {
		s.t.Errorf(format, args...)
	}
}

func startSite(t *testing.T, p program, level string, opTimeout time.Duration, args ...string) *site {
	dir, until := t.TempDir(), time.Now().Add(365*24*time.Hour)
	file := func(name string, content []byte) string {
		attunetest.WriteFile(t, filepath.Join(dir, name), content)
		return filepath.Join(dir, name)
	}
	ca, err := tlsfiles.NewCA("test", until)
	if err != nil {
		t.Fatal(err)
	}
	authority, _, authorityErr := ca.PEM()
	cert, key, err := ca.Issue("attune", []string{"127.0.0.1"}, time.Time{}, until)
	if err := errors.Join(authorityErr, err); err != nil {
		t.Fatal(err)
	}
	s := &site{program: p, level: level, timeout: 2 * opTimeout, ca: file("ca", authority)}
	var listen []string
	for range 3 {
		addr := attunetest.FreeAddr(t)
		s.secure = append(s.secure, addr)
		listen = append(listen, "tls:"+addr)
	}
	s.stage = start(t, attunetest.ClusterOptions{
		Binary: p.path, Level: level, Durable: true, Memcached: true, AlsoListen: listen,
		Args: append(args, "--enable-faults", "--op-timeout", opTimeout.String(), "--listen-tls-cert", file("cert", cert), "--listen-tls-key", file("key", key)),
	})
	for _, n := range s.Nodes {
		s.plain = append(s.plain, n.Listen)
	}
	return s
}

// undergo runs events one after the other. Each has new clients, which know nothing of the earlier ones.
func (s *site) undergo(events []event, libraries []library) {
	for _, e := range events {
		s.t.Run(e.name, func(t *testing.T) {
			own := *s
			own.stage = &stage{Cluster: s.Cluster, t: t}
			own.event = e
			if e.prepare != nil {
				e.prepare(&own)
			}
			own.install(libraries)
			own.judge(own.workThroughEvent())
		})
	}
}

// install starts the applications' libraries, and gives all controllers their first items.
func (s *site) install(libraries []library) {
	items := make(map[string]string)
	for _, l := range libraries {
		a := &application{library: l, site: s, cache: l.open(s), prefix: "app-" + s.event.name + "-" + l.name}
		s.applications = append(s.applications, a)
		maps.Copy(items, a.firstItems())
	}
	s.storeEverywhere(items)
}

func (s *site) storeEverywhere(items map[string]string) {
	c := dialRaw(s.t, s.Nodes[0])
	for keys := range slices.Chunk(keysOf(items), 100) {
		attunetest.Eventually(s.t, "the first items are stored", func() bool { return c.store(keys, items) })
	}
	for _, n := range s.Nodes {
		s.spread(n, items)
	}
}

// store sets some keys to their values, and reports whether all are stored.
func (c *rawClient) store(keys []string, values map[string]string) bool {
	var sets strings.Builder
	for _, key := range keys {
		fmt.Fprintf(&sets, "set %s 0 0 %d\r\n%s\r\n", key, len(values[key]), values[key])
	}
	c.send(sets.String())
	stored := 0
	for range keys {
		if c.line() == "STORED" {
			stored++
		}
	}
	return stored == len(keys)
}

// workThroughEvent has the applications work before, during and after the event, and returns how long that took.
func (s *site) workThroughEvent() time.Duration {
	ctx, cancel := context.WithCancel(s.t.Context())
	var working sync.WaitGroup
	defer working.Wait()
	defer cancel()
	for _, a := range s.applications {
		working.Go(func() { a.work(ctx) })
	}
	s.awaitWork("before the event", everyLibrary)
	for _, a := range s.applications {
		a.counting.Store(true)
	}
	began := time.Now()
	s.event.happen(s)
	s.awaitFilled(s.Nodes...)
	took := time.Since(began)
	s.awaitWork("after the event", everyLibrary)
	return took
}

func everyLibrary(library) bool { return true }

// awaitWork waits until the selected applications have had so many successes in a row that they can hardly be using a
// controller that fails.
func (s *site) awaitWork(when string, selected func(library) bool) {
	const streak = 40
	waiting := make(map[*application]bool)
	for _, a := range s.applications {
		if selected(a.library) {
			a.streak.Store(0)
			waiting[a] = true
		}
	}
	for began := time.Now(); len(waiting) > 0 && time.Since(began) < attunetest.Patience; time.Sleep(visitEvery / 2) {
		maps.DeleteFunc(waiting, func(a *application, _ bool) bool { return a.streak.Load() >= streak })
	}
	for a := range waiting {
		s.errorf("%s does not work %s", a.name, when)
	}
}

func (s *site) awaitFilled(nodes ...*attunetest.Controller) {
	s.WaitReady(nodes...)
	for _, n := range nodes {
		attunetest.Eventually(s.t, n.Name+" is filled", func() bool {
			_, err := s.attune(n, "ready", "--filled")
			return err == nil
		})
	}
}

// deadTimeout is the shortest time after which a library tries a failed controller again.
const deadTimeout = 2 * time.Second

func (s *site) judge(took time.Duration) {
	var keys []string
	for _, a := range s.applications {
		keys = slices.Concat(keys, []string{a.counter()}, keysOf(a.confirmed), a.doubtful)
	}
	items := s.agree(keys).Nodes[s.Nodes[0].Name]
	for _, a := range s.applications {
		s.t.Logf("%-16s %3d failed: %v %.70q", a.name, len(a.reasons), a.failures, a.reasons[:min(len(a.reasons), 2)])
		s.table.add(a.name, s.event.name, result{failed: len(a.reasons), stale: a.countStale(items)})
		a.checkKept(items)
		if s.event.stops > 0 {
			a.checkNoWorseThanKills(s.event.stops, took)
		}
	}
}

func (s *site) continueWithoutFirst() {
	s.awaitWork("without the first controller", everyLibrary)
	s.Nodes[0].Start()
}

// restartInTurn follows docs/guide/operate.md.
func (s *site) restartInTurn() {
	for i, n := range s.Nodes {
		if i > 0 {
			time.Sleep(3 * time.Second)
		}
		n.Stop()
		n.Start()
		s.awaitFilled(n)
	}
}

// restartAll stops all controllers at once, as configuration management does, and starts each as soon as it has exited.
func (s *site) restartAll() {
	var restarts sync.WaitGroup
	for _, n := range s.Nodes {
		restarts.Go(func() {
			// The exit status is not 0 if a command was still waiting for the peers that have stopped.
			if _, err := n.Controller.Stop(); err != nil {
				s.t.Log(err)
			}
			n.Start()
		})
	}
	restarts.Wait()
}

func (s *site) restartMemcached() {
	s.Nodes[0].Memcached.Kill()
	time.Sleep(time.Second)
	s.Nodes[0].Memcached.Start()
}

// pauseFirst makes one pause that the clients wait through, and one in which they give up.
func (s *site) pauseFirst() {
	for _, lasts := range []time.Duration{s.timeout * 3 / 4, s.timeout * 3 / 2} {
		s.Nodes[0].Pause()
		time.Sleep(lasts)
		s.Nodes[0].Resume()
		s.awaitWork("after a pause", everyLibrary)
	}
}

// pauseTwo takes the quorum for longer than op-timeout, while the clients still wait.
func (s *site) pauseTwo() {
	for _, n := range s.Nodes[1:] {
		n.Pause()
		defer n.Resume()
	}
	time.Sleep(s.timeout * 3 / 4)
}

func (s *site) cutFirstOff() {
	defer s.cutOff(s.Nodes[0])()
	time.Sleep(3 * time.Second)
	s.awaitWork("while a controller is cut off", func(l library) bool {
		leaves := !l.libmemcached && !l.returns
		return leaves || s.level == eventual
	})
}

func (s *site) cutAll() {
	defer s.cutOff(s.Nodes[:2]...)()
	time.Sleep(6 * time.Second)
}

// cutOff separates controllers from all of their peers, until heal is called.
func (s *site) cutOff(nodes ...*attunetest.Controller) (heal func()) {
	inject := func(n *attunetest.Controller, fault url.Values) {
		if err := n.Fault(fault); err != nil {
			s.t.Error(err)
		}
	}
	for _, n := range nodes {
		inject(n, url.Values{"kind": {"partition"}, "peers": {strings.Join(s.Names(n.Name), ",")}, "for": {"1h"}})
	}
	return func() {
		for _, n := range nodes {
			inject(n, nil)
		}
	}
}
