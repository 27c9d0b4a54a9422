package faults

import (
	"fmt"
	"maps"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/attunekv/attune/test/attunetest"
)

// TestApplicationsWhenSomeKeysFail requires that a failure of one keyspace harms no command for the other keys.
func TestApplicationsWhenSomeKeysFail(t *testing.T) {
	current := program{path: attunetest.Binary(t)}
	installed := installedLibraries(t)
	beside(t)
	server := attunetest.StartMemcached(t)
	s := startSite(t, current, eventual, 3*time.Second, "--hot-cache", "0", "--keyspace-backends", "other=memcached://"+server.Addr,
		"--keyspaces", "app-dead- backend=other, app-full- eviction=none memory=2%, app-ordered- level=linearizable")
	s.timeout = attunetest.Patience
	s.event.name = "partial"
	s.install(installed)
	for _, e := range []event{
		{name: "full", happen: (*site).fillKeyspace},
		{name: "dead", happen: func(s *site) {
			s.awaitFilled(s.Nodes...)
			server.Kill()
		}},
		{name: "ordered", happen: func(s *site) { s.cutOff(s.Nodes[:2]...) }},
	} {
		failing := (&application{prefix: "app-" + e.name}).sessions("regular", 5)
		s.storeEverywhere(failing)
		e.happen(s)
		var working sync.WaitGroup
		for _, a := range s.applications {
			working.Go(func() { a.workBeside(failing) })
		}
		working.Wait()
	}
	s.Nodes[0].Kill()
	s.Nodes[1].Kill()
	for _, a := range s.applications {
		if a.name == "haproxy" || a.name == "nginx" {
			attunetest.Eventually(t, a.name+" finds the last controller, which is not ready", func() bool {
				return a.cache("get", a.key("regular", 0), "").status == replyOK
			})
		}
	}
}

// fillKeyspace stores ever smaller items, until no controller has room for one of a byte.
func (s *site) fillKeyspace() {
	number := 0
	for _, n := range s.Nodes {
		c := dialRaw(s.t, n)
		for size := 1 << 16; size > 0; number++ {
			c.send(fmt.Sprintf("set app-full-%d 0 0 %d\r\n%s\r\n", number, size, strings.Repeat("v", size)))
			if strings.Contains(c.line(), "out of memory") {
				size /= 4
			}
		}
	}
}

// workBeside alternates between commands that concern some failing sessions, and others, which must succeed.
func (a *application) workBeside(failing map[string]string) {
	regular := a.sessions("regular", regulars)
	a.confirmed = maps.Clone(regular)
	maps.Copy(a.confirmed, failing)
	othersWork := func(after string) {
		failures := 0
		for _, key := range keysOf(regular)[:20] {
			got := a.cache("get", key, "")
			if got.status == replyFailed && failures < a.reconnects {
				failures++
			} else if got != (reply{replyOK, regular[key]}) {
				a.site.t.Errorf("after %s, %s is read as %v", after, key, got)
				return
			}
		}
	}
	for _, key := range keysOf(failing)[:2] {
		a.cache("get", key, "")
		othersWork("a get of " + key)
		if a.has("multi") {
			a.readMany(append(keysOf(failing), keysOf(regular)...))
			othersWork("a multi-get with " + key)
		}
		if a.has("incr") { // unlike a set, it cannot be queued for a dead server
			a.cache("incr", key, "")
			othersWork("an incr of " + key)
		}
		if a.has("set") {
			a.cache("set", key+"-new", sessionOf(key+"-new"))
			othersWork("a set of " + key + "-new")
		}
	}
}
