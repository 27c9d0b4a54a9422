package controller

import (
	"bufio"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/attunekv/attune/consistency"
	"github.com/attunekv/attune/internal/access/users"
	"github.com/attunekv/attune/internal/report/usage"
	"github.com/attunekv/attune/internal/transport/mux"
	"github.com/attunekv/attune/protocol"
	attuneproxy "github.com/attunekv/attune/proxy"
	"github.com/attunekv/attune/replica/policy"
	"github.com/attunekv/attune/test/attunetest"
	"github.com/attunekv/attune/test/simnet"
)

// endlessMemory is a [mux.Memory] that is never used up.
type endlessMemory struct{}

func (endlessMemory) Add(int64)    {}
func (endlessMemory) Free() int64  { return 1 << 30 }
func (endlessMemory) Limit() int64 { return 1 << 30 }

// dialStream returns the first stream of a new trunk.
func dialStream(t *testing.T, addr string) *client {
	t.Helper()
	c := dialAddr(t, addr)
	c.ask(protocol.TrunkCommand, protocol.TrunkResponse)
	socket := mux.NewSocket(c.Conn)
	stream, err := mux.Dial(t.Context(), mux.Conn{Conn: socket, Socket: socket}, endlessMemory{})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		stream.Trunk().Abort()
		stream.Trunk().Wait()
	})
	return &client{Conn: stream, t: t, r: bufio.NewReader(stream)}
}

const reportOfAFailure = `report {"machine":"web1","interval_ms":5000,"commands":5,"failed":1,"application":"blog","user":"app/blog"}` + "\r\n"

// reportedCounts returns the commands, hits, misses, cached reads and failures in the recent reports of each application.
func reportedCounts(nodes ...*Node) map[string]string {
	sums := make(map[string]usage.Counts)
	for _, n := range nodes {
		for _, p := range n.reports.Proxies(time.Now()) {
			sum := sums[p.Application]
			sum.Add(&p.Recent)
			sums[p.Application] = sum
		}
	}
	all := make(map[string]string)
	for name, c := range sums {
		all[name] = fmt.Sprint(c.Commands, c.Hits, c.Misses, c.Cached, c.Failed)
	}
	return all
}

func TestProxyCountsEachDialectForItsOwnLogin(t *testing.T) {
	t.Parallel()
	simnet.Test(t, func(t *testing.T) {
		const binaryGetQuietly, binaryNoop = 0x09, 0x0a
		cfg := testConfig(t)
		cfg.AuthFile = authFile(t, applicationUsers)
		n := start(t, cfg)
		ofShop, ofBlog := issue(t, n, "shop"), issue(t, n, "blog")
		proxy := StartProxy(t, attuneproxy.Options{Access: accessOf(ofShop)}, n.Addrs()[0])
		shop := dialAddr(t, proxy)
		shop.set("a", []byte("v"))
		shop.ask("get a b  a \r\ngat 0 a b\r\n", "VALUE a 0 1\r\nv\r\nVALUE a 0 1\r\nv\r\nEND\r\nVALUE a 0 1\r\nv\r\nEND\r\n")
		dialAddr(t, proxy).as(ofShop).ask("mg a v\r\nmg a\r\nmg b v q\r\nme b\r\nmd a\r\nmn\r\n", "VA 1\r\nv\r\nHD\r\nEN\r\nHD\r\nMN\r\n")

		dialAddr(t, proxy).as(ofBlog).set("post", []byte("v"))
		blog := dialAddr(t, proxy)
		blog.ask(saslLogin(ofBlog))
		blog.ask(packet(binaryGetQuietly, "none", "")+packet(binaryNoop, "", ""), answer(binaryNoop, 0, ""))
		blog.send(packet(binaryGetQuietly, "post", ""))
		time.Sleep(usage.Every + time.Second)
		if got, want := fmt.Sprint(reportedCounts(n)), "map[blog:3 1 1 0 0 shop:8 5 3 0 0]"; got != want {
			t.Errorf("the reports have %s, want %s", got, want)
		}
	})
}

func TestWriteWithoutRoomCountsAsFailed(t *testing.T) {
	t.Parallel()
	simnet.Test(t, func(t *testing.T) {
		cfg := testConfig(t)
		cfg.MemoryLimit, cfg.Eviction = 8<<20, policy.None
		n := start(t, cfg)
		c, refused := dialAddr(t, StartProxy(t, attuneproxy.Options{}, n.Addrs()[0])), 0
		for i := range 30 {
			c.send(fmt.Sprintf("set k%d 0 0 400000\r\n%0400000d\r\n", i, 0))
			if strings.HasPrefix(c.line(), "SERVER_ERROR out of memory") {
				refused++
			}
		}
		time.Sleep(usage.Every + time.Second)
		if got, want := reportedCounts(n)["(anonymous)"], fmt.Sprint(30, 0, 0, 0, refused); got != want || refused == 0 {
			t.Errorf("the reports have %s, want %s", got, want)
		}
	})
}

func TestProxyReportsItsCachedReads(t *testing.T) {
	t.Parallel()
	simnet.Test(t, func(t *testing.T) {
		boot := time.Now().Add(-time.Second)
		clock := func() time.Duration { return time.Since(boot) }
		nodes := startThree(t, consistency.Linearizable, func(_ int, cfg *Config) { cfg.ReadLease, cfg.Hooks.LeaseClock = 100*time.Millisecond, clock })
		c := dialAddr(t, StartProxy(t, attuneproxy.Options{Cache: 1 << 20, LeaseClock: clock}, nodes[0].Addrs()[0], nodes[1].Addrs()[0], nodes[2].Addrs()[0]))
		c.set("k", []byte("v"))
		before := readsAt(nodes)
		for range 400 {
			c.wantValue("k", "v")
			time.Sleep(10 * time.Millisecond)
		}
		cached := 400 - (readsAt(nodes) - before)
		time.Sleep(usage.Every + time.Second)
		if got, want := reportedCounts(nodes...)["(anonymous)"], fmt.Sprint(401, 400, 0, cached, 0); got != want || cached == 0 {
			t.Errorf("the reports have %s, want %s", got, want)
		}
	})
}

func TestStreamOfReportsIsNoClient(t *testing.T) {
	t.Parallel()
	simnet.Test(t, func(t *testing.T) {
		n := start(t, testConfig(t))
		dialStream(t, n.Addrs()[0]).ask(reportOfAFailure, "OK\r\n")
		if got := n.Clients(); got != 0 {
			t.Errorf("%d connections are counted", got)
		}
	})
}

func TestReportSpeaksOnlyForItsLogin(t *testing.T) {
	t.Parallel()
	simnet.Test(t, func(t *testing.T) {
		cfg := withNamespaces(testConfig(t))
		cfg.AuthFile = authFile(t, applicationUsers, "shop:p prefix=shop:", "other:p prefix=other:")
		n := start(t, cfg)
		plain, ofShop := n.Addrs()[0], n.Addrs()[1]
		for _, c := range []struct {
			addr, want string
			as         users.Issued
		}{
			{plain, "wiki", issue(t, n, "wiki")},
			{ofShop, "forum", issue(t, n, "forum")},
			{ofShop, "user/other", users.Issued{User: "other", Password: "p"}},
			{plain, "user/shop", users.Issued{User: "shop", Password: "p"}},
			{ofShop, "shop", users.Issued{User: "shop", Password: "p"}},
		} {
			before := len(reportedCounts(n))
			dialStream(t, c.addr).as(c.as).ask(reportOfAFailure, "OK\r\n")
			if all := reportedCounts(n); len(all) != before+1 || all[c.want] != "5 0 0 0 1" {
				t.Errorf("after a report of %s, the applications are %v; want a new one, %s", c.as.User, all, c.want)
			}
		}

		before, late := fmt.Sprint(reportedCounts(n)), issue(t, n, "late")
		dial(t, n).as(late).ask(reportOfAFailure, "ERROR\r\n")
		dialAddr(t, StartProxy(t, attuneproxy.Options{Access: accessOf(late)}, plain)).ask(reportOfAFailure, "ERROR\r\n")
		stranger := dialStream(t, plain)
		stranger.send(reportOfAFailure)
		if line := stranger.line(); !protocol.IsUnauthenticated([]byte(line + "\r\n")) {
			t.Errorf("without a login, a report gets %q", line)
		}
		dialStream(t, plain).as(late).ask("report {}\r\nreport\r\n", "CLIENT_ERROR a report covers between 1ms and 10m0s\r\nCLIENT_ERROR a report is an object of JSON, with texts and whole numbers\r\n")
		if after := fmt.Sprint(reportedCounts(n)); after != before {
			t.Errorf("refused reports have changed %s to %s", before, after)
		}
	})
}

func TestApplicationLearnsNothingOfAnother(t *testing.T) {
	t.Parallel()
	simnet.Test(t, func(t *testing.T) {
		cfg := withNamespaces(testConfig(t))
		cfg.AuthFile = authFile(t, applicationUsers, "limited:p prefix=x")
		n := start(t, cfg)
		secret := issue(t, n, "undisclosed")
		dialStream(t, n.Addrs()[0]).as(secret).ask(reportOfAFailure, "OK\r\n")
		for range 3 {
			time.Sleep(3 * time.Second)
			dial(t, n).ask(login(secret.User, "wrong"), "CLIENT_ERROR authentication failure\r\n")
		}
		for section, mentions := range map[string]int{"status": 2, "troubles": 2, "applications": 3} {
			if got := fmt.Sprint(dial(t, n).as(ops).stats(section)); strings.Count(got, "undisclosed") != mentions {
				t.Errorf("an operator's stats %s should name the application %d times: %s", section, mentions, got)
			}
		}
		for _, confined := range []*client{
			dial(t, n).as(issue(t, n, "wiki")), dial(t, n).as(users.Issued{User: "limited", Password: "p"}), dialAddr(t, n.Addrs()[1]).as(ops),
		} {
			confined.ask("stats applications\r\n", "CLIENT_ERROR permission denied\r\n")
			for _, section := range []string{"status", "troubles", "attune"} {
				if got := fmt.Sprint(confined.stats(section)); strings.Contains(got, "undisclosed") || strings.Contains(got, "web1") {
					t.Errorf("stats %s tells of another application: %s", section, got)
				}
			}
		}
	})
}

func TestWarningOfFailingLoginsNamesOnlyRealApplications(t *testing.T) {
	t.Parallel()
	simnet.Test(t, func(t *testing.T) {
		cfg := testConfig(t)
		cfg.AuthFile = authFile(t, applicationUsers)
		signing := start(t, cfg)
		mistyped, revoked := issue(t, signing, "mistyped"), issue(t, signing, "revoked")
		cfg = testConfig(t)
		cfg.AuthFile = authFile(t, applicationUsers, revoked.RevokeAll)
		n := start(t, cfg)
		dial(t, n).as(mistyped) // as attune app add does
		for range 3 {
			time.Sleep(3 * time.Second)
			for _, wrong := range []string{login("app/invented", mistyped.Password), login(mistyped.User, "typo"), login(revoked.User, revoked.Password)} {
				dial(t, n).ask(wrong, "CLIENT_ERROR authentication failure\r\n")
			}
		}
		if got, want := fmt.Sprint(n.server.FailingLogins()), "map[app/*:[127.0.0.1] app/mistyped:[127.0.0.1] app/revoked:[127.0.0.1]]"; got != want {
			t.Errorf("the failing logins are %s, want %s", got, want)
		}
	})
}

func TestRevocationClosesIdleConnections(t *testing.T) {
	t.Parallel()
	eachDriver(t, func(t *testing.T, cfg Config) {
		cfg.AuthFile = authFile(t, applicationUsers)
		n := start(t, cfg)
		ofShop := issue(t, n, "shop")
		idle, reporting, blog, locked := dial(t, n).as(ofShop), dialStream(t, n.Addrs()[0]).as(ofShop), dial(t, n).as(issue(t, n, "blog")), dial(t, n)
		reporting.ask(reportOfAFailure, "OK\r\n")
		mistaken := dial(t, n).as(ops)
		attunetest.WriteFile(t, cfg.AuthFile, []byte(strings.Replace(applicationUsers, "ops", "oops", 1)+ofShop.RevokeAll))
		idle.end()
		reporting.end()
		blog.wantValue("k", "")
		withMistake := n.server.UsersDigest()
		attunetest.WriteFile(t, cfg.AuthFile, []byte(applicationUsers+ofShop.RevokeAll))
		attunetest.Eventually(t, "the user is back", func() bool { return n.server.UsersDigest() != withMistake })
		mistaken.wantValue("k", "")
		locked.as(ops)
	})
}
