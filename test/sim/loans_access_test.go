package sim

import (
	"fmt"
	"net"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"go.uber.org/zap"
	"go.uber.org/zap/zaptest/observer"

	"github.com/attunekv/attune/client"
	"github.com/attunekv/attune/controller"
	"github.com/attunekv/attune/internal/transport/loan"
	"github.com/attunekv/attune/proxy"
)

// authFile is the path of an auth-file.
type authFile string

// newAuthFile returns a file that also admits clients without a login, as the probes of a new cluster have none.
func newAuthFile(t *testing.T, users string) authFile {
	f := authFile(filepath.Join(t.TempDir(), "users"))
	f.write(t, "anonymous\n"+users)
	return f
}

func (f authFile) write(t *testing.T, users string) {
	if err := os.WriteFile(string(f), []byte(users), 0o600); err != nil {
		t.Fatal(err)
	}
}

func (f authFile) use(c *controller.Config) { c.AuthFile = string(f) }

// requireLogins removes the line anonymous.
func (f authFile) requireLogins(w *world) {
	text, err := os.ReadFile(string(f))
	w.must(err)
	f.change(w, strings.TrimPrefix(string(text), "anonymous\n"), func() {})
}

// change returns when all controllers have read the new users.
func (f authFile) change(w *world, users string, meanwhile func()) {
	const reloaded = "auth-file reloaded"
	all := w.journal.count(reloaded) + len(w.machines)
	f.write(w.t, users)
	for end := time.Now().Add(patience); w.journal.count(reloaded) < all; time.Sleep(briskly / 4) {
		if time.Now().After(end) {
			w.t.Fatal("auth-file is not reloaded")
		}
		meanwhile()
	}
}

func logInAs(user, password string) string { return setOf("auth", user+" "+password) }

func asUser(user, password string) func(*proxy.Options) {
	return func(o *proxy.Options) { o.Access = client.Access{User: user, Password: password} }
}

// firstLine returns the first line of the reply to a command, or nothing if the connection ends.
func (p *pipeline) firstLine(command string) string {
	p.SetDeadline(time.Now().Add(patience))
	fmt.Fprint(p, command)
	line, _ := p.replies.ReadString('\n')
	return line
}

// readsOld reports whether a get returns "old". If not, the connection cannot be used any more.
func (p *pipeline) readsOld(key string) bool { return p.ask("get "+key+"\r\n", hit(key, "old")) == nil }

func TestSimCopiesStayWithinTheirLoginAndNamespace(t *testing.T) {
	users := newAuthFile(t, "app:secret\nguest:secret prefix=public\n")
	tune := func(c *controller.Config) {
		users.use(c)
		host, _, _ := strings.Cut(c.Listen[0], ":")
		c.Listen = append(c.Listen, fmt.Sprint(host, ":", shopPort, "?namespace=shop"))
	}
	simulateLending(t, advisedLease, shape{tune: tune}, func(w *world) {
		users.requireLogins(w)
		p := w.startCachingProxy(func(o *proxy.Options) {
			shop := proxy.Port{Listeners: []net.Listener{nil}}
			var err error
			shop.Listeners[0], err = o.Net.Listen(fmt.Sprint("0.0.0.0:", shopPort))
			w.must(err)
			for _, m := range w.machines {
				shop.Controllers = append(shop.Controllers, m.addr(shopPort))
			}
			o.Ports = append(o.Ports, shop)
		})
		shopTarget := p.target()
		shopTarget.Addr = p.addr(shopPort)
		app, shop, guest := p.connect(), w.pipelineTo(shopTarget), p.connect()
		w.must(app.ask(logInAs("app", "secret")+setOf("k", "old")+setOf("public", "old"), "STORED\r\nSTORED\r\nSTORED\r\n"))
		w.must(shop.ask(logInAs("app", "secret")+setOf("k", "shop's"), "STORED\r\nSTORED\r\n"))
		w.must(guest.ask(logInAs("guest", "secret"), "STORED\r\n"))
		p.warm(app, "get k\r\n", hit("k", "old"))
		p.warm(shop, "get k\r\n", hit("k", "shop's"))
		p.warm(guest, "get public\r\n", hit("public", "old"))
		for range 3 * loan.Rest / briskly {
			w.must(app.ask("get k\r\n", hit("k", "old")))
			if line := guest.firstLine("mg k v\r\n"); !strings.Contains(line, "permission denied") {
				w.t.Fatalf("the guest gets %q", line)
			}
			time.Sleep(briskly)
		}
		if p.connect().readsOld("k") {
			w.t.Error("a client without a login reads k")
		}
		p.warm(shop, "get k\r\n", hit("k", "shop's"))
		w.must(app.ask(setOf("shop:k", "new"), "STORED\r\n"))
		w.must(shop.ask("get k\r\n", hit("k", "new")))
		p.warm(shop, "get k\r\n", hit("k", "new"))
		w.must(shop.ask("flush_all\r\nget k\r\n", "OK\r\nEND\r\n"))
		w.must(app.ask("get k\r\n", hit("k", "old")))
	})
}

func TestSimRevokedRightsEndCopies(t *testing.T) {
	for name, after := range map[string]string{
		"a narrower prefix": "other:secret\napp:secret prefix=public\n",
		"a deleted user":    "other:secret\n",
	} {
		t.Run(name, func(t *testing.T) {
			users := newAuthFile(t, "other:secret\napp:secret\n")
			simulateLending(t, longestLease, shape{tune: users.use}, func(w *world) {
				users.requireLogins(w)
				p := w.startCachingProxy(asUser("app", "secret"))
				c := p.borrowed("k")
				finds := func(c *pipeline) bool { return c.firstLine("mg k\r\n") == "HD\r\n" }
				users.change(w, after, func() { finds(c) })
				time.Sleep(time.Millisecond) // for the way to the proxy
				if finds(c) || finds(p.connect()) {
					w.t.Error("a client finds k just after the change")
				}
				for range 3 * loan.Rest / briskly {
					if finds(c) {
						w.t.Fatal("the client finds k again")
					}
					time.Sleep(briskly)
				}
			})
		})
	}
}

// The user has two lines, so the pipe with the former password keeps its rights.
func TestSimNewPasswordOfAProxyHasItsOwnCopies(t *testing.T) {
	users := newAuthFile(t, "app:former\napp:present prefix=public\n")
	simulateLending(t, advisedLease, shape{tune: users.use}, func(w *world) {
		users.requireLogins(w)
		var password atomic.Value
		password.Store("former")
		p := w.startCachingProxy(func(o *proxy.Options) {
			o.Access.User, o.Password = "app", func() string { return password.Load().(string) }
		})
		earlier := p.borrowed("k")
		password.Store("present")
		later := p.connect()
		for range 3 {
			p.warm(earlier, "get k\r\n", hit("k", "old"))
			if line := later.firstLine("mg k\r\n"); !strings.Contains(line, "permission denied") {
				w.t.Fatalf("a client with the present password gets %q", line)
			}
		}
	})
}

// As at a controller, those who have logged in keep their rights.
func TestSimChangedPasswordAdmitsNoClientToTheCache(t *testing.T) {
	users := newAuthFile(t, "app:secret\n")
	simulateLending(t, advisedLease, shape{tune: users.use}, func(w *world) {
		users.requireLogins(w)
		p := w.startCachingProxy(asUser("app", "secret"))
		c := p.borrowed("k")
		users.change(w, "app:another\n", func() { c.readsOld("k") })
		const get = "mg k v\r\n"
		for _, commands := range [][]string{{get, get}, {"version\r\n", get, get}, {"mn\r\n", get}, {logInAs("app", "secret"), get, get}} {
			late := p.connect()
			for _, command := range commands {
				p.warm(c, "get k\r\n", hit("k", "old"))
				if line := late.firstLine(command); strings.HasPrefix(line, "VA") {
					w.t.Fatalf("a new client gets %q for %q", line, commands)
				}
			}
		}
	})
}

// The user hangs whenever it has a copy, and then comes back as a new process.
func TestSimReaderCannotDelayWritesAgainAndAgain(t *testing.T) {
	users := newAuthFile(t, "app:secret\nreader:secret read-only\n")
	simulate(t, lending(t, advisedLease, shape{controllers: 3, tune: users.use}), func(w *world) {
		users.requireLogins(w)
		honest, hanging := w.startCachingProxy(asUser("app", "secret")), w.startCachingProxy(asUser("reader", "secret"))
		writer := honest.borrowed("k")
		// Within prompt, a proxy confirms in time, and the leader notices the end of a sublease.
		const lasts, prompt = 2 * time.Minute, 30 * time.Millisecond
		var waits []time.Duration
		for end := time.Now().Add(lasts); time.Now().Before(end); {
			c := hanging.connect()
			read := func() { w.must(c.ask("get k\r\n", hit("k", "old"))) }
			// The first sublease is any rest of the leader's lease, and a short delay is forgiven. After a pause, the lease is new.
			if hanging.warms(3*loan.Rest, read) {
				time.Sleep(3 * advisedLease)
				hanging.warms(advisedLease, read)
			}
			w.freeze(hanging.machine)
			wait := took(func() { w.must(writer.ask(setOf("k", "old"), "STORED\r\n")) })
			if wait > prompt {
				waits = append(waits, wait)
			}
			hanging.kill()
			hanging.start()
		}
		if len(waits) != 1 || waits[0] < advisedLease/2 {
			w.t.Errorf("writes have waited for %v", waits)
		}
		honest.warm(writer, "get k\r\n", hit("k", "old"))
	})
}

// The gets are too rare for a series of denials.
func TestSimProxySaysThatItHasConfirmedTooLate(t *testing.T) {
	users := newAuthFile(t, "app:secret\nreader:secret read-only\n")
	simulate(t, lending(t, advisedLease, shape{controllers: 3, tune: users.use}), func(w *world) {
		users.requireLogins(w)
		core, logs := observer.New(zap.WarnLevel)
		writer := w.startCachingProxy(asUser("app", "secret")).connect()
		p := w.startCachingProxy(func(o *proxy.Options) {
			asUser("reader", "secret")(o)
			o.Log = zap.New(core)
		})
		c := p.connect()
		w.must(writer.ask(setOf("k", "old")+setOf("other", "old"), "STORED\r\nSTORED\r\n"))
		p.warm(c, "get k\r\n", hit("k", "old"))
		p.warm(c, "get other\r\n", hit("other", "old"))
		w.freeze(p.machine)
		w.must(writer.ask(setOf("other", "new"), "STORED\r\n"))
		p.mend()
		for range 5 {
			time.Sleep(time.Second)
			w.must(c.ask("get k\r\n", hit("k", "old")))
		}
		if lines := logs.All(); len(lines) != 1 || !strings.Contains(fmt.Sprint(lines[0].ContextMap()), "too late") {
			w.t.Errorf("the proxy has logged %v", lines)
		}
	})
}
