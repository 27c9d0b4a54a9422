package sim

import (
	"io"
	"strings"
	"testing"
	"time"

	"github.com/attunekv/attune/consistency"
	"github.com/attunekv/attune/consistency/keyspace"
	"github.com/attunekv/attune/controller"
)

// dismisses reports whether a port ends the connection at once. Only a set gets an error first, without a carriage return.
func (w *world) dismisses(addr, command string) bool {
	c, err := w.client.Dial(w.t.Context(), addr)
	w.must(err)
	defer c.Close()
	c.SetDeadline(time.Now().Add(10 * time.Millisecond))
	_, err = io.WriteString(c, command)
	w.must(err)
	reply, err := io.ReadAll(c)
	if !strings.HasPrefix(command, "set ") {
		return err == nil && len(reply) == 0
	}
	return err == nil && strings.HasPrefix(string(reply), "SERVER_ERROR ") && !strings.Contains(string(reply), "\r")
}

func TestSimPortThatServesNothingDismissesClients(t *testing.T) {
	const eventualPort, linearizablePort = 8001, 8002
	for name, c := range map[string]struct {
		shape
		reads     keyspace.Reads
		dismisses [3]bool // at clientPort, eventualPort and linearizablePort
	}{
		"linearizable":      {dismisses: [3]bool{true, false, true}},
		"shards":            {shape: shape{shards: 4}, dismisses: [3]bool{true, false, true}},
		"remote shards":     {shape: shape{shards: 6, replicas: 2}, dismisses: [3]bool{true, false, true}},
		"fallback":          {reads: keyspace.Reads{Fallback: keyspace.Local}, dismisses: [3]bool{false, false, true}},
		"sequential":        {shape: shape{level: sequential}, dismisses: [3]bool{false, false, true}},
		"too stale":         {shape{level: sequential}, keyspace.Reads{MaxStaleness: time.Second}, [3]bool{true, true, true}},
		"eventual":          {shape: shape{level: eventual}},
		"eventual keyspace": {shape: shape{keyspaces: "e: level=eventual"}},
	} {
		c.controllers = 3
		c.tune = func(cfg *controller.Config) {
			host, _, _ := strings.Cut(cfg.Listen[0], ":")
			cfg.Listen = append(cfg.Listen, host+":8001?read=eventual", host+":8002?read=linearizable")
			cfg.Reads = c.reads
		}
		t.Run(name, func(t *testing.T) {
			everyLevel(t, []consistency.Level{c.level}, c.shape, func(w *world) {
				m := w.n(3)
				require := func(when string, want [3]bool) {
					for i, port := range []int{clientPort, eventualPort, linearizablePort} {
						for _, command := range []string{"version\r\n", "get a b\r\n", "set a 0 0 1\r\nv\r\n"} {
							if got := w.dismisses(m.addr(port), command); got != want[i] {
								w.t.Errorf("%s, port %d dismisses %q: %v", when, port, command, got)
							}
						}
					}
				}
				w.partition(m)
				time.Sleep(2 * time.Second)
				require("during an election", [3]bool{})
				time.Sleep(6 * time.Second)
				require("when cut off", c.dismisses)
				if got := w.dismisses(m.addr(clientPort), "mg a v Pread=eventual\r\n"); got != c.dismisses[1] {
					w.t.Errorf("a weaker read is dismissed: %v", got)
				}
				if w.stats(m)["name"] != m.name {
					w.t.Error("stats fails")
				}
				if why := w.stats(m)["dismisses_clients"]; (why != "") != c.dismisses[0] {
					w.t.Errorf("dismisses_clients is %q", why)
				}
				w.heal()
				w.await("it is ready", w.allReady)
				if c.reads.Fallback != "" { // it has been ready all along
					w.awaitHealthy()
				}
				require("when ready", [3]bool{})
			})
		})
	}
}

// Two of three controllers restart without their data, so the third reaches them, and has no quorum all the same.
func TestSimControllerThatReachesAMajorityDismissesNoClient(t *testing.T) {
	linearizableLayouts(t, func(w *world) {
		w.kill(w.n(1))
		w.kill(w.n(2))
		time.Sleep(10 * time.Second)
		if !w.dismisses(w.n(3).addr(clientPort), "version\r\n") {
			w.t.Error("it keeps its clients while it is alone")
		}
		w.start(w.n(1))
		w.start(w.n(2))
		time.Sleep(5 * time.Second)
		if w.dismisses(w.n(3).addr(clientPort), "version\r\n") {
			w.t.Error("it dismisses its clients while its peers respond")
		}
	})
}
