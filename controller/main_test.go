package controller

import (
	"bufio"
	"bytes"
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"strconv"
	"strings"
	"testing"
	"time"

	"go.uber.org/goleak"

	"github.com/attunekv/attune/consistency"
	"github.com/attunekv/attune/controller/config"
	"github.com/attunekv/attune/controller/enginetest"
	"github.com/attunekv/attune/internal/transport/address"
	"github.com/attunekv/attune/test/attunetest"
	"github.com/attunekv/attune/test/simnet"
)

// Tests run in parallel, unless they measure or change something of the whole process: descriptors,
// memory, goroutines, processor time.
func TestMain(m *testing.M) {
	// Most of them wait for timers and peers, so more run at a time than there are cores. -parallel
	// overrides this. With the race detector even a lightly loaded cluster takes a sixth of a core, and
	// clusters that get less miss their own deadlines.
	if attunetest.RaceDetector {
		attunetest.SetParallel(2)
	} else {
		attunetest.SetParallel(3)
	}
	// The Shutdown of memberlist does not wait for a probe of a dead peer, which times out by itself.
	goleak.VerifyTestMain(m, goleak.IgnoreTopFunction("github.com/hashicorp/memberlist.(*Memberlist).probeNode"))
}

// long is set by make faults: then tests run with all combinations of level, driver and backend, and
// with more input.
var long = os.Getenv("ATTUNE_FAULTS") == "long"

// shortOr returns short, or full in the long run.
func shortOr[T any](short, full T) T {
	if long {
		return full
	}
	return short
}

var allLevels = []consistency.Level{consistency.Linearizable, consistency.Sequential, consistency.Causal, consistency.Eventual}

// levels returns these levels, which should be one of each engine, or all in the long run.
func levels(short ...consistency.Level) []consistency.Level { return shortOr(short, allLevels) }

const patience = attunetest.Patience

// stuck is the limit for a step that takes moments if it works, and a minute or more if not. A busy
// machine stays below it.
const stuck = 30 * time.Second

// patient is the query of a backend or an old fleet whose requests a busy machine does not time out.
const patient = "?timeout=1m"

// oneShot is an HTTP client that keeps no connection.
func oneShot(t testing.TB) *http.Client {
	return &http.Client{Transport: &http.Transport{DialContext: simnet.Dialer(t), DisableKeepAlives: true}, Timeout: patience}
}

// testConfig is a node on ports of its own, without admin. In simulated time it has the timeouts of production.
// In real time they only end a test that hangs.
func testConfig(t testing.TB) Config {
	cfg := config.Default()
	cfg.Listen = []string{"127.0.0.1:0"}
	cfg.Admin, cfg.Hooks.Net = "", simnet.Loopback(t)
	if cfg.Hooks.Net == nil {
		cfg.OpTimeout, cfg.DrainTimeout, cfg.Hooks.HoldTimeout = patience, stuck, patience
	}
	return cfg
}

// openAgain is Open for a node whose addresses may have been those of a node that is closed.
func openAgain(t testing.TB, cfg Config) (*Node, error) {
	t.Helper()
	if cfg.Hooks.Net == nil && len(cfg.Join) > 0 {
		attunetest.AwaitFree(t, cfg.Peer)
		attunetest.AwaitFree(t, cfg.Gossip)
	}
	if cfg.Hooks.Net == nil && cfg.Admin != "" {
		attunetest.AwaitFree(t, cfg.Admin)
	}
	ctx, cancel := context.WithTimeout(context.Background(), patience)
	defer cancel()
	return Open(ctx, cfg)
}

// start opens a node and closes it with the test.
func start(t testing.TB, cfg Config) *Node {
	t.Helper()
	n, err := openAgain(t, cfg)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		ctx, cancel := context.WithTimeout(context.Background(), cfg.DrainTimeout)
		defer cancel()
		n.Close(ctx) // tests that care about the error close the node themselves
	})
	return n
}

// eachDriver runs a test with sockets in epoll and with pumps,
// with an engine that answers at once and one that does not, with those of
// clusters, and before a memcached if there is one. The long run has more of their
// combinations, and -short only each driver once.
func eachDriver(t *testing.T, test func(t *testing.T, cfg Config)) {
	alone := func(t *testing.T) Config { return testConfig(t) }
	later := func(t *testing.T) Config {
		cfg := testConfig(t)
		cfg.Hooks.Wrap = enginetest.AnswerLater(t)
		return cfg
	}
	clustered := func(level consistency.Level, shards int) func(*testing.T) Config {
		return func(t *testing.T) Config {
			cfg := clusterConfig(t, level)
			cfg.Shards = shards
			return cfg
		}
	}
	memcached := func(t *testing.T) Config {
		cfg := testConfig(t)
		cfg.Backend = "memcached://" + attunetest.StartMemcached(t, "-I", "32m", "-m", "256").Addr + patient
		return cfg
	}
	for _, c := range []struct {
		name             string
		config           func(*testing.T) Config
		goroutines, runs bool
	}{
		{"loop", alone, false, true},
		{"loop later", later, false, long},
		{"goroutine", alone, true, long},
		{"goroutine later", later, true, true},
		{"linearizable", clustered(consistency.Linearizable, 1), false, !testing.Short()},
		{"eventual", clustered(consistency.Eventual, 1), false, !testing.Short()},
		{"shards", clustered(consistency.Linearizable, 8), false, !testing.Short()},
		{"memcached", memcached, false, !testing.Short()},
		{"memcached goroutine", memcached, true, long},
	} {
		if c.runs {
			t.Run(c.name, func(t *testing.T) {
				cfg := c.config(t)
				cfg.Hooks.Goroutines = c.goroutines
				test(t, cfg)
			})
		}
	}
}

// clusterConfig is that of a cluster of one.
func clusterConfig(t testing.TB, level consistency.Level) Config {
	cfg := testConfig(t)
	cfg.Level = level
	cfg.Peer, cfg.Gossip = simnet.FreeAddr(t), simnet.FreeAddr(t)
	cfg.Join = []string{cfg.Gossip} // else one at the level eventual is alone
	return cfg
}

// client is a connection that speaks text.
type client struct {
	net.Conn
	r *bufio.Reader
	t testing.TB
}

func dial(t testing.TB, n *Node) *client {
	t.Helper()
	return dialAddr(t, n.Addrs()[0])
}

func dialAddr(t testing.TB, addr string) *client {
	t.Helper()
	to := address.Of(addr)
	c, err := simnet.Dialer(t)(context.Background(), to.Network(), to.Target())
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { c.Close() })
	c.SetDeadline(time.Now().Add(patience))
	return &client{Conn: c, r: bufio.NewReaderSize(c, 64<<10), t: t}
}

func (c *client) send(s string) {
	c.t.Helper()
	c.SetDeadline(time.Now().Add(patience))
	if _, err := io.WriteString(c, s); err != nil {
		c.t.Fatalf("send %.60q: %v", s, err)
	}
}

// line reads one reply line, without its end.
func (c *client) line() string {
	c.t.Helper()
	s, err := c.r.ReadString('\n')
	if err != nil {
		c.t.Fatalf("after %.60q: %v", s, err)
	}
	return strings.TrimSuffix(s, "\r\n")
}

// want reads exactly these bytes.
func (c *client) want(s string) {
	c.t.Helper()
	got := make([]byte, len(s))
	n, err := io.ReadFull(c.r, got)
	if err != nil || string(got) != s {
		at := 0
		for at < n && got[at] == s[at] {
			at++
		}
		from := max(0, at-40)
		c.t.Fatalf("reply differs at byte %d: got %.120q (%v), want %.120q", at, got[from:n], err, s[from:])
	}
}

// ask sends a command and wants exactly this reply.
func (c *client) ask(command, reply string) {
	c.t.Helper()
	c.send(command)
	c.want(reply)
}

// end wants the connection closed by the server, and nothing more said.
func (c *client) end() {
	c.t.Helper()
	rest, err := io.ReadAll(c.r)
	if err != nil || len(rest) > 0 {
		c.t.Fatalf("got %.80q, %v; want the end", rest, err)
	}
}

// set stores a value and wants it stored.
func (c *client) set(key string, value []byte) {
	c.t.Helper()
	c.ask(fmt.Sprintf("set %s 0 0 %d\r\n%s\r\n", key, len(value), value), "STORED\r\n")
}

// get reads one key: nil if it is a miss.
func (c *client) get(key string) []byte {
	c.t.Helper()
	c.send("get " + key + "\r\n")
	head := c.line()
	if head == "END" {
		return nil
	}
	words := strings.Fields(head)
	if len(words) != 4 || words[0] != "VALUE" || words[1] != key {
		c.t.Fatalf("get %s: %q", key, head)
	}
	size, _ := strconv.Atoi(words[3])
	value := make([]byte, size)
	if _, err := io.ReadFull(c.r, value); err != nil {
		c.t.Fatal(err)
	}
	c.want("\r\nEND\r\n")
	return value
}

// stats reads a section of stats.
func (c *client) stats(section string) map[string]string {
	c.t.Helper()
	c.send(strings.TrimSpace("stats "+section) + "\r\n")
	all := make(map[string]string)
	for {
		line := c.line()
		if line == "END" {
			return all
		}
		words := strings.SplitN(line, " ", 3)
		if len(words) != 3 || words[0] != "STAT" {
			c.t.Fatalf("stats %s: %q", section, line)
		}
		if _, twice := all[words[1]]; twice {
			c.t.Errorf("stats %s: %s twice", section, words[1])
		}
		all[words[1]] = words[2]
	}
}

// pattern is size bytes that differ from those of another seed at every offset.
func pattern(size, seed int) []byte {
	const period = 251 * 90
	b := make([]byte, min(size, period))
	for i := range b {
		b[i] = byte('!' + (i*7+i/251+seed)%90)
	}
	return bytes.Repeat(b, size/period+1)[:size:size]
}

// ttlLeft reports whether reply is head and then the seconds that are left of a ttl that was set after
// since. They may be rounded down.
func ttlLeft(reply, head string, ttl int, since time.Time) bool {
	digits, ok := strings.CutPrefix(reply, head)
	left, err := strconv.Atoi(digits)
	return ok && err == nil && left <= ttl && left >= ttl-1-int(time.Since(since).Seconds())
}

// openFiles counts this process's descriptors.
func openFiles(t testing.TB) int {
	t.Helper()
	d, err := os.ReadDir("/proc/self/fd")
	if err != nil {
		t.Skip("counting descriptors needs /proc:", err)
	}
	return len(d)
}

// behind speaks to the memcached itself, behind the node's back.
func behind(t testing.TB, m *attunetest.Memcached) *client {
	t.Helper()
	c := m.Dial()
	c.SetDeadline(time.Now().Add(patience))
	return &client{Conn: c, r: bufio.NewReader(c), t: t}
}

// eachHeld runs a test with sockets in epoll and with pumps, with an engine that answers when told.
// The function it gets starts the node, and the engine with it.
func eachHeld(t *testing.T, test func(t *testing.T, cfg Config, open func(cfg Config) (*Node, *enginetest.Held))) {
	for _, goroutines := range []bool{false, true} {
		t.Run(fmt.Sprint("goroutines=", goroutines), func(t *testing.T) {
			cfg := testConfig(t)
			cfg.Hooks.Goroutines = goroutines
			test(t, cfg, func(cfg Config) (*Node, *enginetest.Held) {
				engine := enginetest.Hold(&cfg)
				return start(t, cfg), engine
			})
		})
	}
}

// replyBuffer is how many bytes of responses a connection gathers before it writes them.
const replyBuffer = 64 << 10
