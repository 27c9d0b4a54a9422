package sim

import (
	"bufio"
	"context"
	"encoding/binary"
	"fmt"
	"io"
	"net"
	"slices"
	"strings"
	"testing"
	"time"

	"go.uber.org/zap"
	"go.uber.org/zap/zapcore"
	"go.uber.org/zap/zaptest/observer"

	"github.com/attunekv/attune/client"
	"github.com/attunekv/attune/internal/report/failure"
	"github.com/attunekv/attune/lab/history"
	"github.com/attunekv/attune/proxy"
)

// startProxies starts a proxy for each machine, which prefers its controller, until the test ends. There are four at least,
// as every fourth client of a recorder speaks the text dialect.
func (w *world) startProxies() []history.Target { return w.startProxiesTo(clientPort, client.Access{}) }

// startProxiesTo is startProxies for a port of the controllers, and with a login.
func (w *world) startProxiesTo(port int, access client.Access) []history.Target {
	return w.runProxies(port, func(ctx context.Context, o proxy.Options) {
		o.Access = access
		proxy.New(o).Serve(ctx)
	})
}

// runProxies is startProxies with a function that runs each proxy until ctx ends.
func (w *world) runProxies(port int, run func(ctx context.Context, o proxy.Options)) (all []history.Target) {
	var controllers []string
	for _, m := range w.machines {
		controllers = append(controllers, m.addr(port))
	}
	ctx, stop := context.WithCancel(context.Background())
	w.t.Cleanup(stop)
	for i := range max(len(w.machines), 4) {
		home := w.machines[i%len(w.machines)]
		l, err := w.client.Listen(fmt.Sprint("127.9.1.1:", 11211+100*(port-clientPort)+i))
		w.must(err)
		o := proxy.Options{
			Ports: []proxy.Port{{Listeners: []net.Listener{l}, Controllers: controllers, Learns: true}}, MaxConns: 1000, Memory: 64 << 20, Net: w.client,
			IsLocal: func(ip string) bool { return ip == home.ip.String() }, Log: zap.NewNop(),
		}
		w.tasks.Go(func() { run(ctx, o) })
		all = append(all, history.Target{Name: fmt.Sprint("proxy of ", home), Addr: l.Addr().String(), Dialer: w.client})
	}
	return all
}

// splitAtMinority returns an amendment for the trials of a load. At causal and eventual, a connection may lose its session
// guarantees when its proxy fails over from a partitioned controller. So at that failover, and at no other, it counts as a new session.
func splitAtMinority(l *load, logs *observer.ObservedLogs) func(*history.Trial) {
	return func(trial *history.Trial) {
		for _, move := range logs.FilterField(zap.String("reason", "it cannot reach most of the controllers")).All() {
			at := l.clock(move.Time)
			proxy := l.proxies[slices.IndexFunc(l.proxies, func(p history.Target) bool { return p.Addr == move.ContextMap()["listen"] })]
			for i := range trial.History {
				e := &trial.History[i]
				if e.Node == proxy.Name && e.Return >= at {
					e.Session += 1 << 20
				}
				if e.Node == proxy.Name && e.Call > at { // one that was in flight may have had either controller
					e.Session += 1 << 20
				}
			}
		}
	}
}

func TestExcuseOfAFailoverFromAMinority(t *testing.T) {
	const minority, second = "it cannot reach most of the controllers", int64(time.Second)
	for _, c := range []struct {
		name, reason, listen string
		setAt, missAt        int64 // relative to the failover
		excused              bool
	}{
		{"a miss across the failover", minority, "own", -second, second, true},
		{"a miss before it", minority, "own", -2 * second, -second, false},
		{"a miss of a write after it", minority, "own", second, 2 * second, false},
		{"a failover of another proxy", minority, "other", -second, second, false},
		{"a failover for another reason", "it is stopping", "own", -second, second, false},
	} {
		l := &load{recorders: []*history.Recorder{{}}, proxies: []history.Target{{Name: "own", Addr: "own"}, {Name: "other", Addr: "other"}}}
		l.recorders[0].Begin()
		failover := 3 * second
		core, logs := observer.New(zap.InfoLevel)
		fields := []zap.Field{zap.String("reason", c.reason), zap.String("listen", c.listen)}
		if err := core.Write(zapcore.Entry{Time: l.recorders[0].Time(failover)}, fields); err != nil {
			t.Fatal(err)
		}
		event := func(op history.Op, status history.Status, at int64) history.Event {
			return history.Event{Node: "own", Op: op, Out: history.Outcome{Status: status}, Call: failover + at, Return: failover + at + 1}
		}
		trial := history.Trial{Level: causal.String(), Workload: history.Registers, History: history.History{
			event(history.Op{Kind: history.Set, Key: "k", Value: "v;"}, history.Stored, c.setAt),
			event(history.Op{Kind: history.Get, Key: "k"}, history.Miss, c.missAt),
		}}
		splitAtMinority(l, logs)(&trial)
		if excused := !slices.ContainsFunc(trial.Judge(), func(f history.Finding) bool { return f.Err != nil }); excused != c.excused {
			t.Errorf("%s: excused is %v, want %v", c.name, excused, c.excused)
		}
	}
}

// steadyClient keeps one connection. It sets a key of its own, and reads it, in turn.
type steadyClient struct {
	stop  context.CancelFunc
	ended chan struct{}

	// These are valid after finish.
	broken      error // why the connection has ended
	failedReads []string
	failedSets  []string
	falseReads  []string // those that returned anything but the value of a successful set just before
	slowest     time.Duration
}

// A dialect executes a set, or a get if value is empty. reply is the value of a hit, or the text of an error.
type dialect func(c *pipeline, key, value string) (reply string, failed bool, err error)

func speakText(c *pipeline, key, value string) (string, bool, error) {
	if value != "" {
		return c.exchangeLines(fmt.Sprintf("set %s 0 0 %d\r\n%s\r\n", key, len(value), value), "")
	}
	return c.exchangeLines("get "+key+"\r\n", "END\r\n")
}

func speakMeta(c *pipeline, key, value string) (string, bool, error) {
	if value != "" {
		return c.exchangeLines(fmt.Sprintf("ms %s %d q\r\n%s\r\nmn\r\n", key, len(value), value), "MN\r\n")
	}
	return c.exchangeLines("mg "+key+" v q\r\nmn\r\n", "MN\r\n")
}

// exchangeLines sends commands, and reads lines up to the last one; if that is empty, one line.
func (p *pipeline) exchangeLines(commands, last string) (reply string, failed bool, err error) {
	if _, err := io.WriteString(p, commands); err != nil {
		return "", false, err
	}
	for {
		line, err := p.replies.ReadString('\n')
		if err != nil {
			return "", false, err
		}
		if text, found := strings.CutPrefix(line, "SERVER_ERROR "); found {
			reply, failed = strings.TrimSpace(text), true
		} else if strings.HasPrefix(line, "value") {
			reply = strings.TrimSpace(line)
		}
		endsRead := failed && last == "END\r\n"
		if line == last || last == "" || endsRead {
			return reply, failed, nil
		}
	}
}

func speakBinary(c *pipeline, key, value string) (string, bool, error) {
	const header, get, set, internalError = 24, 0x00, 0x01, 0x84
	packet, body := make([]byte, header), key
	packet[0], packet[1], packet[3] = 0x80, get, byte(len(key))
	if value != "" {
		packet[1], packet[4], body = set, 8, string(make([]byte, 8))+key+value
	}
	binary.BigEndian.PutUint32(packet[8:], uint32(len(body)))
	if _, err := c.Write(append(packet, body...)); err != nil {
		return "", false, err
	}
	if _, err := io.ReadFull(c.replies, packet); err != nil {
		return "", false, err
	}
	response := make([]byte, binary.BigEndian.Uint32(packet[8:]))
	_, err := io.ReadFull(c.replies, response)
	return string(response[packet[4]:]), packet[7] == internalError, err
}

// startSteadyClients gives each proxy a client for each dialect.
func (w *world) startSteadyClients(proxies []history.Target) (all []*steadyClient) {
	for _, at := range proxies {
		for _, speak := range []dialect{speakText, speakMeta, speakBinary} {
			conn, err := w.client.Dial(w.t.Context(), at.Addr)
			w.must(err)
			ctx, stop := context.WithCancel(w.t.Context())
			c, key := &steadyClient{stop: stop, ended: make(chan struct{})}, fmt.Sprint("steady", len(all))
			w.tasks.Go(func() { c.run(ctx, conn, speak, key) })
			all = append(all, c)
		}
	}
	return all
}

func (c *steadyClient) run(ctx context.Context, conn net.Conn, speak dialect, key string) {
	defer close(c.ended)
	defer conn.Close()
	p := &pipeline{conn, bufio.NewReader(conn)}
	timed := func(value string) (reply string, failed bool) {
		began := time.Now()
		conn.SetDeadline(began.Add(patience))
		reply, failed, c.broken = speak(p, key, value)
		c.slowest = max(c.slowest, time.Since(began))
		return reply, failed
	}
	for i := 0; ctx.Err() == nil && c.broken == nil; i++ {
		value := fmt.Sprint("value", i)
		why, setFailed := timed(value)
		if setFailed {
			c.failedSets = append(c.failedSets, why)
		}
		if reply, failed := timed(""); failed {
			c.failedReads = append(c.failedReads, reply)
		} else if !setFailed && reply != value {
			c.falseReads = append(c.falseReads, fmt.Sprintf("%s is %q after %q", key, reply, value))
		}
		time.Sleep(2 * briskly)
	}
}

func (c *steadyClient) finish() {
	c.stop()
	<-c.ended
}

var proxiedWorkloads = []history.Workload{history.Registers, history.Counters, history.Appends, history.Locks, history.UniqueSets}

func TestSimProxyHidesARollingRestart(t *testing.T) {
	for name, s := range map[string]shape{"one shard": {controllers: 3}, "shards": {controllers: 4, shards: 4}} {
		s.durable = setting(t, "ATTUNE_SIM_FIRST", 0)%2 == uint64(s.shards/4) // the next seed has the other two cases
		t.Run(name, func(t *testing.T) {
			everyLevel(t, allLevels, s, func(w *world) {
				proxies := w.startProxies()
				l := (&load{w: w, proxies: proxies}).start(nil, 4*briskly, proxiedWorkloads)
				clients := w.startSteadyClients(proxies)
				for _, m := range w.machines {
					time.Sleep(3 * time.Second) // as the manual says
					w.restart(m)
					w.awaitHealthy()
				}
				for _, c := range clients {
					c.finish()
					if c.broken != nil || len(c.failedReads)+len(c.failedSets)+len(c.falseReads) > 0 {
						w.t.Errorf("a client has noticed the restart: %+v", *c)
					}
				}
				w.noFailures(l.finish())
			})
		})
	}
}

// proxyFaults each harm one controller, and end.
var proxyFaults = map[string]func(w *world, m *machine) (mend func()){
	"killed": func(w *world, m *machine) func() {
		w.kill(m)
		return func() { w.start(m) }
	},
	"paused": func(w *world, m *machine) func() {
		w.freeze(m)
		return w.heal
	},
	"cut off from its peers": func(w *world, m *machine) func() {
		w.partition(m)
		return w.heal
	},
	"cut off from the proxies": func(w *world, m *machine) func() {
		proxies := machine{name: "the proxies", ip: clientIP}
		w.breakLink(m, &proxies)
		return w.heal
	},
	"disk full": func(w *world, m *machine) func() {
		w.fillDisk(m, 1<<20)
		return func() { w.mendDisk(m) }
	},
}

// The checkers find a command that was executed twice, or after a later one, and a reply to the wrong request.
func TestSimProxyOutlastsAController(t *testing.T) {
	for name, fault := range proxyFaults {
		t.Run(name, func(t *testing.T) {
			everyLevel(t, outerLevels, shape{controllers: 3, durable: true}, func(w *world) {
				core, logs := observer.New(zap.InfoLevel)
				proxies := w.runProxies(clientPort, func(ctx context.Context, o proxy.Options) {
					o.Log = zap.New(core)
					proxy.New(o).Serve(ctx)
				})
				workloads, harmed := proxiedWorkloads, w.n(1)
				if w.gossips() { // the others need the owners of their keys
					workloads = []history.Workload{history.Registers, history.UniqueSets}
				} else {
					harmed = w.leader(w.machines...)
				}
				l := (&load{w: w, proxies: proxies}).start(nil, 4*briskly, workloads)
				if w.gossips() {
					l.amend = splitAtMinority(l, logs)
				}
				clients := w.startSteadyClients(proxies)
				time.Sleep(time.Second)
				mend := fault(w, harmed)
				time.Sleep(6 * time.Second)
				mend()
				w.awaitHealthy()
				for _, c := range clients {
					c.finish()
					w.requireOnlyUnknownWrites(c, name == "disk full")
				}
				for _, e := range failures(l.finish()) {
					if !strings.HasPrefix(e.Out.Value, "SERVER_ERROR ") || e.Op.Kind == history.Get {
						w.t.Errorf("a command has failed: %v", e)
					}
				}
			})
		})
	}
}

// requireOnlyUnknownWrites requires that a client has lost at most two writes, and nothing else.
func (w *world) requireOnlyUnknownWrites(c *steadyClient, orNone bool) {
	w.t.Helper()
	const pythonTimeout = 3 * time.Second
	wrong := c.broken != nil || len(c.failedReads) > 0 || c.slowest >= pythonTimeout || len(c.failedSets) > 2
	for _, why := range c.failedSets {
		wrong = wrong || orNone || failure.OutcomeOf(why) != failure.Unknown
	}
	// At causal and eventual, a controller that fails may keep a write to itself.
	losesReads := len(c.falseReads) > 0 && (orNone || !w.gossips())
	if wrong || losesReads {
		w.t.Errorf("a client has met more than unknown outcomes: %+v", *c)
	}
}
