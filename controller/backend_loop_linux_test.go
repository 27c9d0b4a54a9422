package controller

import (
	"fmt"
	"strings"
	"testing"

	"github.com/attunekv/attune/test/attunetest"
)

// An event loop reads from real sockets, which the simulated servers of other tests do not have.
func TestLoopServesWhileAServerHangs(t *testing.T) {
	t.Parallel()
	hung, fine := attunetest.StartMemcached(t), attunetest.StartMemcached(t)
	cfg := testConfig(t)
	cfg.Backend = "memcached://" + hung.Addr + "," + fine.Addr + "?timeout=5s"
	cfg.HotCache, cfg.Threads = 0, 1
	n := start(t, cfg)
	c, other, direct := dial(t, n), dial(t, n), behind(t, fine)
	hit := func(key string) string { return "VALUE " + key + " 0 1\r\nv\r\nEND\r\n" }
	var onHung, onFine string
	for i := range 100 { // meanwhile the loop connects to both
		key := fmt.Sprint("key", i)
		c.set(key, []byte("v"))
		c.ask("get "+key+"\r\n", hit(key))
		if direct.get(key) != nil {
			onFine = key
		} else {
			onHung = key
		}
	}

	hung.Pause()
	defer hung.Resume()
	gone := dial(t, n)
	c.send("get " + onHung + "\r\n")
	gone.send("get " + onHung + "\r\n")
	gone.Close()
	other.ask("get "+onFine+"\r\n", hit(onFine))
	if failed := other.stats("")["backend_errors"]; failed != "0" {
		t.Errorf("the other server was read only after %s errors", failed)
	}
	if got := c.line(); !strings.Contains(got, "no answer within 5s") { // nothing but its deadline wakes the loop
		t.Errorf("the get ends with %q", got)
	}
	c.ask("get "+onFine+"\r\n", hit(onFine))
}
