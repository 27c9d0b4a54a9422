package faults

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net/url"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/attunekv/attune/internal/tests/attunetest"
	"github.com/attunekv/attune/internal/tlsfiles"
)

// event is a column of the table. It hits the first controller, which haproxy and the Go client prefer.
type event struct {
	name   string
	happen func(*site)
	stops  int // how many controllers it stops in order
}

var (
	// No command needs to time out in these events, so the timeouts are long, and a busy machine causes no failure.
	crashesAndStops = []event{
		{"sigterm", func(s *site) { s.Nodes[0].Stop(); s.continueWithoutFirst() }, 1},
		{"rolling-restart", (*site).restartInTurn, 3},
		{"sigkill", func(s *site) { s.Nodes[0].Kill(); s.continueWithoutFirst() }, 0},
		{"memcached-restart", (*site).restartMemcached, 0},
	}
	pausesAndCuts = []event{
		{"pause", (*site).pauseFirst, 0},
		{"two-paused", (*site).pauseTwo, 0},
		{"one-cut-off", (*site).cutFirstOff, 0},
		{"all-cut", (*site).cutAll, 0},
	}
)

// TestApplications judges what real clients, with the settings of docs/clients.md, make of everyday events. With -v it
// prints how many of their commands have failed.
func TestApplications(t *testing.T) {
	attunetest.Binary(t)
	installed := installedLibraries(t)
	run := func(name, level string, args ...string) {
		t.Run(name, func(t *testing.T) {
			beside(t)
			t.Run("patient", func(t *testing.T) { startSite(t, level, 20*time.Second, args...).undergo(crashesAndStops, installed) })
			t.Run("hasty", func(t *testing.T) { startSite(t, level, time.Second, args...).undergo(pausesAndCuts, installed) })
		})
	}
	run(eventual, eventual)
	run(linearizable, linearizable)
	run("leased", linearizable, "--read-lease", "100ms")
}

// site is a cluster with its applications.
type site struct {
	*stage
	level         string
	timeout       time.Duration // of clients
	plain, secure []string      // the addresses for clients
	ca            string        // the file of the authority for secure
	event         event
	applications  []*application
}

func startSite(t *testing.T, level string, opTimeout time.Duration, args ...string) *site {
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
	s := &site{level: level, timeout: 2 * opTimeout, ca: file("ca", authority)}
	var listen []string
	for range 3 {
		addr := attunetest.FreeAddr(t)
		s.secure = append(s.secure, addr)
		listen = append(listen, "tls:"+addr)
	}
	s.stage = start(t, attunetest.ClusterOptions{
		Level: level, Durable: true, Memcached: true, AlsoListen: listen,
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
		s.t.Errorf("%s does not work %s", a.name, when)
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
		keys = append(append(keys, a.counter()), keysOf(a.confirmed)...)
	}
	items := s.agree(keys).Nodes[s.Nodes[0].Name]
	for _, a := range s.applications {
		s.t.Logf("%-14s %3d failed: %v %.70q", a.name, len(a.reasons), a.failures, a.reasons[:min(len(a.reasons), 2)])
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

// restartInTurn follows docs/operations.md.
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
