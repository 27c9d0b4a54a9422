package controller

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	attuneclient "github.com/attunekv/attune/client"
	"github.com/attunekv/attune/consistency"
	"github.com/attunekv/attune/internal/access/users"
	attuneproxy "github.com/attunekv/attune/proxy"
	"github.com/attunekv/attune/test/attunetest"
	"github.com/attunekv/attune/test/simnet"
)

// applicationUsers are the lines of an auth-file with a user that has all rights, and a key for applications.
const applicationUsers = "ops:secret\napplications 0123456789abcdef0123456789abcdef\n"

func issue(t *testing.T, n *Node, application string) users.Issued {
	t.Helper()
	issued, err := n.server.Issue(application)
	if err != nil {
		t.Fatal(err)
	}
	return issued
}

// as logs in, and returns c.
func (c *client) as(who users.Issued) *client {
	c.t.Helper()
	c.ask(login(who.User, who.Password), "STORED\r\n")
	return c
}

var ops = users.Issued{User: "ops", Password: "secret"}

func accessOf(who users.Issued) attuneclient.Access {
	return attuneclient.Access{User: who.User, Password: who.Password}
}

func saslLogin(who users.Issued) (request, response string) {
	const auth = 0x21
	return packet(auth, "PLAIN", "\x00"+who.User+"\x00"+who.Password), answer(auth, 0, "Authenticated")
}

func TestApplicationsAtOnePortStayApart(t *testing.T) {
	t.Parallel()
	const binaryDelete, binaryFlush, notFound = 0x04, 0x08, 0x01
	layouts := map[string]func(t *testing.T, cfg *Config){
		"one shard": func(*testing.T, *Config) {},
		"shards":    func(_ *testing.T, cfg *Config) { cfg.Shards, cfg.Replicas = 4, 2 },
		"keyspaces": func(t *testing.T, cfg *Config) { cfg.Keyspaces = tableOf(t, "shop: level=causal") },
	}
	for _, level := range levels(consistency.Linearizable, consistency.Eventual) {
		for name, layout := range layouts {
			simnet.Run(t, fmt.Sprint(level, " ", name), func(t *testing.T) {
				file := authFile(t, applicationUsers)
				nodes := startThree(t, level, func(_ int, cfg *Config) { cfg.AuthFile = file; layout(t, cfg) })
				n, addr := nodes[0], nodes[0].Addrs()[0]
				ofShop, ofBlog := issue(t, nodes[1], "shop"), issue(t, nodes[2], "blog")
				all, shop := dial(t, n).as(ops), dial(t, n).as(ofShop)
				proxy := StartProxy(t, attuneproxy.Options{Access: accessOf(ofShop)}, addr)
				shop.set("cart", []byte("apples"))
				for _, blog := range []*client{dial(t, n).as(ofBlog), dialAddr(t, proxy).as(ofBlog)} {
					blog.ask("get cart shop:cart\r\nmg cart v\r\ndelete cart\r\nset cart 0 0 1\r\nv\r\nget cart\r\n", "END\r\nEN\r\nNOT_FOUND\r\nSTORED\r\nVALUE cart 0 1\r\nv\r\nEND\r\n")
					all.wantValue("blog:cart", "v")
					attunetest.Eventually(t, "the listing has only its key", func() bool {
						return strings.Contains(blog.everything("stats cachedump 1 0\r\n"), "ITEM cart [1 b; 0 s]\r\nEND")
					})
					if listed := blog.everything("stats cachedump 1 0\r\n"); strings.Count(listed, "ITEM") != 1 {
						t.Errorf("the listing is %q", listed)
					}
					blog.ask("flush_prefix shop:\r\nflush_prefix c\r\nflush_all\r\nget cart\r\n", "OK\r\nOK\r\nOK\r\nEND\r\n")
				}
				request, response := saslLogin(ofBlog)
				dial(t, n).ask(request+packet(binaryDelete, "shop:cart", "")+packet(binaryFlush, "", ""), response+answer(binaryDelete, notFound, "Not found")+answer(binaryFlush, 0, ""))
				dialAddr(t, proxy).wantValue("cart", "apples")
				all.wantValue("shop:cart", "apples")

				all.ask("flush_all\r\n", "OK\r\n")
				dial(t, n).as(ofShop).wantValue("cart", "")
			})
		}
	}
}

func TestApplicationMovesFromItsPortToALogin(t *testing.T) {
	t.Parallel()
	const denied = "CLIENT_ERROR permission denied\r\n"
	cfg, long := withNamespaces(testConfig(t)), strings.Repeat("k", 250)
	cfg.AuthFile = authFile(t, applicationUsers, "shop:p prefix=shop:")
	n := start(t, cfg)
	before := dialAddr(t, n.Addrs()[1]).as(users.Issued{User: "shop", Password: "p"})
	before.set("cart", []byte("apples"))
	before.set(long, []byte("long"))
	shop := issue(t, n, "shop")
	for _, addr := range n.Addrs()[:2] {
		after := dialAddr(t, addr).as(shop)
		after.wantValue("cart", "apples")
		after.wantValue(long, "long")
	}
	atOtherPort := dialAddr(t, n.Addrs()[2]).as(shop)
	for _, command := range []string{"get cart", "delete cart", "flush_all", "flush_prefix c", "lru_crawler mgdump all", "stats reset"} {
		atOtherPort.ask(command+"\r\n", denied)
	}
}

func TestApplicationWatchesOnlyItsKeysUntilItIsRevoked(t *testing.T) {
	t.Parallel()
	eachDriver(t, func(t *testing.T, cfg Config) {
		cfg.AuthFile = authFile(t, applicationUsers)
		n := start(t, cfg)
		ofShop := issue(t, n, "shop")
		shop, watcher, blog := dial(t, n).as(ofShop), dial(t, n).as(ofShop), dial(t, n).as(issue(t, n, "blog"))
		watcher.ask("watch mutations\r\n", "OK\r\n")
		blog.set("secret", []byte("v"))
		shop.set("cart", []byte("v"))
		if got := watcher.watched(); !strings.HasPrefix(got, "type=item_store key=cart ") {
			t.Errorf("watch shows %q", got)
		}

		settings := n.env.InUse()
		attunetest.WriteFile(t, cfg.AuthFile, []byte(applicationUsers+issue(t, n, "shop").RevokeAll))
		watcher.end()
		attunetest.Eventually(t, "sessions see the new file", func() bool { return n.env.InUse() != settings })
		attunetest.Eventually(t, "the open connection ends", func() bool {
			_, _ = shop.Write([]byte("mn\r\n")) // the read fails, too
			_, err := shop.r.ReadString('\n')
			return err != nil
		})
		dial(t, n).ask(login(ofShop.User, ofShop.Password), "CLIENT_ERROR authentication failure\r\n")
		blog.wantValue("secret", "v")
		dial(t, n).as(issue(t, n, "shop")).wantValue("cart", "v")
	})
}

func TestLoginOfAnApplicationIsNeverStored(t *testing.T) {
	t.Parallel()
	simnet.Test(t, func(t *testing.T) {
		cfg := testConfig(t)
		cfg.AuthFile = authFile(t, applicationUsers)
		issuer := start(t, cfg)
		shop, blog := issue(t, issuer, "shop"), issue(t, issuer, "blog")
		cfg = testConfig(t)
		cfg.AuthFile = authFile(t, applicationUsers, "anonymous")
		direct := start(t, cfg).Addrs()[0]
		for _, addr := range []string{direct, StartProxy(t, attuneproxy.Options{Access: accessOf(shop)}, direct)} {
			for _, ttl := range []string{"0 0", "0 60"} {
				dialAddr(t, addr).ask(setX(ttl, blog.User+" "+blog.Password, "")+"get x\r\n", "STORED\r\nEND\r\n")
				for _, wrong := range []string{shop.Password, blog.Password[:30], blog.Password + "\n"} {
					dialAddr(t, addr).ask(setX(ttl, blog.User+" "+wrong, ""), "CLIENT_ERROR authentication failure\r\n")
				}
				dialAddr(t, addr).ask("get x\r\n", "END\r\n")
			}
		}
	})
}

// The number of commands before the login varies where it falls in a batch.
func TestCommandsBehindAnOptionalLoginHaveItsNamespace(t *testing.T) {
	t.Parallel()
	const binaryDelete, binaryNoop = 0x04, 0x0a
	eachDriver(t, func(t *testing.T, cfg Config) {
		cfg.AuthFile = authFile(t, applicationUsers, "anonymous")
		n := start(t, cfg)
		if _, err := n.server.Issue("shop"); err == nil {
			t.Error("a stranger could get a login that outlasts the line anonymous")
		}
		signing := testConfig(t)
		signing.AuthFile = authFile(t, applicationUsers)
		shop, all := issue(t, start(t, signing), "shop"), dial(t, n)
		all.set("cart", []byte("plain"))
		request, response := saslLogin(shop)
		for before := range 70 {
			all.set("shop:cart", []byte("v"))
			c := dial(t, n)
			c.ask(strings.Repeat(packet(binaryNoop, "", ""), before)+request+packet(binaryDelete, "cart", "")+strings.Repeat(packet(binaryNoop, "", ""), 200),
				strings.Repeat(answer(binaryNoop, 0, ""), before)+response+answer(binaryDelete, 0, ""))
			c.Close()
			all.wantValue("shop:cart", "")
		}
		dial(t, n).ask(login(shop.User, shop.Password)+"get cart\r\n", "STORED\r\nEND\r\n")
		all.wantValue("cart", "plain")
		all.wantValue("x", "")
	})
}

func TestApplicationKeepsToItsNamespaceOverHTTP(t *testing.T) {
	t.Parallel()
	simnet.Test(t, func(t *testing.T) {
		cfg := gatewayConfig(t)
		cfg.AuthFile = authFile(t, applicationUsers, "http")
		n := start(t, cfg)
		h, all, shop := dialKeys(t, n), dial(t, n).as(ops), issue(t, n, "shop")
		auth := basicAuth(shop.User, shop.Password)
		all.set("blog:post", []byte("v"))
		h.want(404, "GET", "blog:post", "", auth)
		h.do("PUT", "cart", "apples", auth)
		all.wantValue("shop:cart", "apples")
		for _, header := range []string{"", auth} {
			h.base = strings.TrimSuffix(h.base, "keys/")
			h.want(403, "POST", "apps", "name=blog", "Content-Type: application/x-www-form-urlencoded", header)
		}
	})
}

func TestProxyLendsEachApplicationOnlyItsItems(t *testing.T) {
	t.Parallel()
	simnet.Test(t, func(t *testing.T) {
		boot, file := time.Now().Add(-time.Second), authFile(t, applicationUsers)
		clock := func() time.Duration { return time.Since(boot) }
		nodes := startThree(t, consistency.Linearizable, func(_ int, cfg *Config) {
			cfg.AuthFile, cfg.ReadLease, cfg.Hooks.LeaseClock = file, 100*time.Millisecond, clock
		})
		ofShop := issue(t, nodes[0], "shop")
		o := attuneproxy.Options{Cache: 1 << 20, LeaseClock: clock, Access: accessOf(ofShop)}
		proxy := StartProxy(t, o, nodes[0].Addrs()[0], nodes[1].Addrs()[0], nodes[2].Addrs()[0])
		shop, blog := dialAddr(t, proxy), dialAddr(t, proxy).as(issue(t, nodes[0], "blog"))
		shop.set("k", []byte("shop"))
		blog.set("k", []byte("blog"))
		var before uint64
		for range 400 {
			before = readsAt(nodes)
			shop.wantValue("k", "shop")
			blog.wantValue("k", "blog")
			blog.wantValue("shop:k", "")
			time.Sleep(10 * time.Millisecond)
		}
		if readsAt(nodes) != before {
			t.Error("the reads are not answered from the cache")
		}

		attunetest.WriteFile(t, file, []byte(applicationUsers+issue(t, nodes[0], "shop").RevokeAll))
		time.Sleep(3 * time.Second)
		shop.send("get k\r\n")
		if line := shop.line(); !strings.HasPrefix(line, "SERVER_ERROR") {
			t.Errorf("after its revocation, the shop gets %q", line)
		}
	})
}

func TestOldFleetServesOnlyItsApplication(t *testing.T) {
	t.Parallel()
	m, cfg := attunetest.StartMemcached(t), testConfig(t)
	old := behind(t, m)
	cfg.AuthFile, cfg.WarmFrom = authFile(t, applicationUsers), "memcached://"+m.Addr+patient+"&namespace=shop"
	n := start(t, cfg)
	shop, blog := dial(t, n).as(issue(t, n, "shop")), dial(t, n).as(issue(t, n, "blog"))
	for _, key := range []string{"passed", "fetched"} {
		old.set(key, []byte("old"))
		blog.ask("get "+key+" shop:"+key+"\r\ndelete "+key+"\r\nflush_all\r\n", "END\r\nNOT_FOUND\r\nOK\r\n")
		shop.wantValue(key, "old")
		if key == "passed" {
			takeOver(t, n)
		}
	}

	if warnings, err := Check(cfg); err != nil || strings.Contains(fmt.Sprint(warnings), "warm-from") {
		t.Errorf("the check returns %q, %v", warnings, err)
	}
	cfg.WarmFrom = "memcached://" + m.Addr + patient
	if warnings, err := Check(cfg); !strings.Contains(fmt.Sprint(warnings), "warm-from has no namespace") {
		t.Errorf("the check returns %q, %v", warnings, err)
	}
	if troubles := fmt.Sprint(dial(t, start(t, cfg)).as(ops).stats("troubles")); !strings.Contains(troubles, "warm-from has no namespace") {
		t.Errorf("the troubles are %s", troubles)
	}
}

func TestLoginsThatKeepFailingAreReported(t *testing.T) {
	t.Parallel()
	simnet.Test(t, func(t *testing.T) {
		cfg := gatewayConfig(t)
		cfg.AuthFile = authFile(t, applicationUsers)
		n := start(t, cfg)
		shop := issue(t, n, "shop")
		wantReport := func(want bool) {
			t.Helper()
			_, metrics := httpGet(t, n, "/metrics")
			troubles := fmt.Sprint(dial(t, n).as(ops).stats("troubles"))
			got := []bool{strings.Contains(troubles, "logins of app/shop from 127.0.0.1 keep failing"), strings.Contains(metrics, `attune_failing_login_machines{user="app/shop"} 1`)}
			if slices.Contains(got, !want) {
				t.Errorf("the warning and the metric are there: %v, want %v; the troubles are %s", got, want, troubles)
			}
		}
		for _, typo := range []string{"one", "two"} {
			dial(t, n).ask(login(shop.User, typo), "CLIENT_ERROR authentication failure\r\n")
			began := time.Now()
			dial(t, n).as(shop)
			if time.Since(began) >= users.LoginPause/2 {
				t.Error("a wrong password delays the right one")
			}
			time.Sleep(6 * time.Second)
		}
		wantReport(false)
		time.Sleep(time.Minute)

		attunetest.WriteFile(t, cfg.AuthFile, []byte(applicationUsers+issue(t, n, "shop").RevokeAll))
		StartProxy(t, attuneproxy.Options{Access: accessOf(shop)}, n.Addrs()[0])
		for range 5 {
			time.Sleep(30 * time.Second)
			wantReport(true)
		}
		attunetest.WriteFile(t, cfg.AuthFile, []byte(applicationUsers))
		time.Sleep(30 * time.Second)
		wantReport(false)
	})
}

func TestApplicationCountsOnlyItsOwnSizes(t *testing.T) {
	t.Parallel()
	simnet.Test(t, func(t *testing.T) {
		cfg := testConfig(t)
		cfg.AuthFile = authFile(t, applicationUsers)
		n := start(t, cfg)
		dial(t, n).as(issue(t, n, "shop")).ask("set k 0 0 1\r\nv\r\nstats sizes\r\n", "STORED\r\nSTAT 32 1\r\nEND\r\n")
		dial(t, n).as(issue(t, n, "blog")).ask("stats sizes\r\n", "END\r\n")
	})
}
