package sim

import (
	"bufio"
	"fmt"
	"io"
	"net/netip"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/attunekv/attune/lab/history"
	"github.com/attunekv/attune/proxy"
)

func (w *world) pipelineTo(proxy history.Target) *pipeline {
	conn, err := w.client.Dial(w.t.Context(), proxy.Addr)
	w.must(err)
	w.t.Cleanup(func() { conn.Close() })
	return &pipeline{conn, bufio.NewReader(conn)}
}

// A client that writes at one controller, and then connects to the proxy of another, must read its write.
func TestSimNewLinkStartsAtTheNewestState(t *testing.T) {
	for _, shards := range []int{0, 2} {
		t.Run(fmt.Sprint("shards=", shards), func(t *testing.T) {
			everyLevel(t, orderedLevels[1:], shape{controllers: 3, shards: shards}, func(w *world) {
				proxies := w.startProxies()
				for i, lagging := range w.machines { // at least two of them are followers
					w.net.SetDistance(func(_, to netip.Addr) time.Duration {
						if to == lagging.ip {
							return 40 * time.Millisecond
						}
						return 0
					})
					time.Sleep(time.Second)
					for view := range 8 {
						value := fmt.Sprint("value", i, view)
						w.must(w.put(w.bystander(lagging), "k", value))
						p := w.pipelineTo(proxies[i])
						if reply, _, err := speakText(p, "k", ""); reply != value {
							w.t.Errorf("a new client reads %q after %q: %v", reply, value, err)
						}
						p.Close()
					}
				}
			})
		})
	}
}

func TestSimProxyPrefersTheMajority(t *testing.T) {
	everyLevel(t, outerLevels[1:], shape{controllers: 3}, func(w *world) {
		p := w.pipelineTo(w.startProxies()[0])
		w.must(p.ask("set k 0 0 1\r\nv\r\n", "STORED\r\n"))
		time.Sleep(time.Second)
		w.partition(w.n(1))
		w.say(w.n(2), "delete k\r\n", "DELETED\r\n")
		time.Sleep(15 * time.Second)
		for range 6 {
			w.must(p.ask("get k\r\n", "END\r\n"))
			time.Sleep(10 * time.Second)
		}
		w.kill(w.n(2), w.n(3))
		w.must(p.ask("get other\r\n", "END\r\n"))
		time.Sleep(time.Second)
		w.must(p.ask("set k 0 0 1\r\nv\r\n", "STORED\r\n"))
		w.heal()
		w.start(w.n(2), w.n(3))
	})
}

// timeMultiGet returns how long a multi-get of the meta protocol takes.
func (w *world) timeMultiGet(p *pipeline, keys []string) time.Duration {
	began := time.Now()
	p.SetDeadline(began.Add(patience))
	_, err := io.WriteString(p, "mg "+strings.Join(keys, " v k q\r\nmg ")+" v k q\r\nmn\r\n")
	for line := ""; err == nil && line != "MN\r\n"; {
		line, err = p.replies.ReadString('\n')
	}
	w.must(err)
	return time.Since(began)
}

func TestSimLastingFailureIsCheapThroughTheProxy(t *testing.T) {
	everyLevel(t, orderedLevels[:1], shape{controllers: 5, shards: 5, replicas: 3, durable: true}, func(w *world) {
		all, proxies, dead := w.fill(w.n(1), "key", 600, "v"), w.startProxies(), w.holders(w.firstShard())[:2]
		const times = 10
		total := func(connect func() *pipeline) (sum time.Duration) {
			w.timeMultiGet(connect(), all) // it finds out that the failure lasts
			for range times {
				sum += w.timeMultiGet(connect(), all)
			}
			return sum
		}
		time.Sleep(time.Second)
		w.kill(dead...)
		alive := w.except(dead...)
		through := func() *pipeline { return w.pipelineTo(proxies[slices.Index(w.machines, alive[0])]) }
		direct, proxied := total(func() *pipeline { return w.pipeline(alive[0]) }), total(through)
		if proxied > 2*direct {
			w.t.Errorf("with a dead shard, %d multi-gets take %v, and %v without the proxy", times, proxied, direct)
		}
		w.kill(alive...)
		if proxied := total(through); proxied > time.Second {
			w.t.Errorf("without controllers, %d multi-gets take %v", times, proxied)
		}
		w.start(w.machines...)
	})
}

// After a wrong password from the proxy's machine, the controllers delay its next logins for a second.
func TestSimWriteThatWasGivenUpDoesNotWaitBehindALogin(t *testing.T) { giveUpWriteDuringLogin(t, 3) }

// With one controller, the proxy has no other to try, and so waits for the login.
func TestSimWriteThatWasGivenUpDoesNotFollowALogin(t *testing.T) { giveUpWriteDuringLogin(t, 1) }

func giveUpWriteDuringLogin(t *testing.T, controllers int) {
	asApp := asUser("app", "secret")
	t.Run("alone", func(t *testing.T) { giveUpWriteAfter(t, controllers, asApp, "") })
	t.Run("after a read", func(t *testing.T) { giveUpWriteAfter(t, controllers, asApp, "get other\r\n") })
	t.Run("after its own login", func(t *testing.T) { giveUpWriteAfter(t, controllers, nil, logInAs("app", "secret")) })
}

func giveUpWriteAfter(t *testing.T, controllers int, tune func(*proxy.Options), earlier string) {
	users := newAuthFile(t, "app:secret\n")
	simulate(t, shape{controllers: controllers, level: linearizable, tune: users.use}, func(w *world) {
		users.requireLogins(w)
		p, other := w.startCachingProxy(tune), w.startCachingProxy(asUser("app", "secret")).connect()
		time.Sleep(time.Second)
		for _, m := range w.machines {
			conn, err := p.process.host.Dial(w.t.Context(), m.addr(clientPort))
			w.must(err)
			w.must((&pipeline{conn, bufio.NewReader(conn)}).ask(logInAs("app", "former"), "CLIENT_ERROR authentication failure\r\n"))
			conn.Close()
		}
		impatient := p.connect()
		fmt.Fprint(impatient, earlier+setOf("k", "old"))
		time.Sleep(200 * time.Millisecond)
		impatient.Close()
		w.must(other.ask(setOf("k", "new"), "STORED\r\n"))
		time.Sleep(5 * time.Second)
		w.must(other.ask("get k\r\n", hit("k", "new")))
	})
}

// The script closes its sending side while its link is being opened, and still reads the responses.
func TestSimScriptIsServedByADistantController(t *testing.T) {
	const forProbe = 10 * time.Second
	t.Run("measured", func(t *testing.T) { runDistantScript(t, forProbe) })
	t.Run("just started", func(t *testing.T) { runDistantScript(t, 0) })
}

func runDistantScript(t *testing.T, startsAfter time.Duration) {
	users := newAuthFile(t, "app:secret\n")
	simulate(t, shape{controllers: 1, level: linearizable, tune: users.use}, func(w *world) {
		users.requireLogins(w)
		w.net.SetDistance(func(_, _ netip.Addr) time.Duration { return 270 * time.Millisecond })
		p := w.startCachingProxy(asUser("app", "secret"))
		time.Sleep(startsAfter)
		script := p.connect()
		for range 5 {
			fmt.Fprint(script, setOf("k", "v"))
			time.Sleep(2 * time.Millisecond)
		}
		w.must(script.Conn.(interface{ CloseWrite() error }).CloseWrite())
		responses, err := io.ReadAll(script.replies)
		if string(responses) != strings.Repeat("STORED\r\n", 5) {
			t.Errorf("the script has got %q: %v", responses, err)
		}
	})
}
