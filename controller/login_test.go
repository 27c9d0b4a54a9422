package controller

import (
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"golang.org/x/crypto/bcrypt"

	"github.com/attunekv/attune/controller/config"
	"github.com/attunekv/attune/test/attunetest"
)

// authFile writes a file of users.
func authFile(t testing.TB, lines ...string) string {
	t.Helper()
	path := filepath.Join(t.TempDir(), "users")
	if err := os.WriteFile(path, []byte(strings.Join(lines, "\n")), 0o644); err != nil {
		t.Fatal(err)
	}
	return path
}

// hashed is a line for a user with the cheapest hash there is.
func hashed(t testing.TB, name, password, rest string) string {
	t.Helper()
	hash, err := bcrypt.GenerateFromPassword([]byte(password), bcrypt.MinCost)
	if err != nil {
		t.Fatal(err)
	}
	return name + ":" + string(hash) + rest
}

// login is how the text protocol logs in.
func login(user, password string) string {
	return fmt.Sprintf("set x 0 0 %d\r\n%s %s\r\n", len(user)+1+len(password), user, password)
}

// eachConnection runs a test with sockets in epoll, with pumps, and with TLS. addr is
// that of a node that test starts from cfg, dialed as its clients would.
func eachConnection(t *testing.T, test func(t *testing.T, cfg Config, dial func(n *Node) *client)) {
	t.Run("loop", func(t *testing.T) {
		test(t, testConfig(t), func(n *Node) *client { return dial(t, n) })
	})
	t.Run("goroutine", func(t *testing.T) {
		cfg := testConfig(t)
		cfg.Hooks.Goroutines = true
		test(t, cfg, func(n *Node) *client { return dial(t, n) })
	})
	for _, goroutines := range []bool{false, true} {
		name := "TLS loop"
		if goroutines {
			name = "TLS goroutine"
		}
		t.Run(name, func(t *testing.T) {
			pki := newPKI(t)
			cfg := pki.config()
			cfg.Hooks.Goroutines = goroutines
			test(t, cfg, func(n *Node) *client { return pki.dial(t, n, nil) })
		})
	}
}

// TestTextLogin asks what memcached answers, too, where there is one.
func TestTextLogin(t *testing.T) {
	t.Parallel()
	eachConnection(t, func(t *testing.T, cfg Config, dial func(n *Node) *client) {
		cfg.AuthFile = authFile(t, "foo:bar", "other:bar", hashed(t, "baaaz", "qu ux", ""))
		n := start(t, cfg)
		for _, again := range []string{"first", "remembered"} {
			c := dial(n)
			c.ask("get foo\r\n", "CLIENT_ERROR unauthenticated\r\n")
			c.ask("set foo 0 0 2\r\nhi\r\n", "CLIENT_ERROR bad authentication token format\r\n")
			c.ask(login("baaaz", "qu ux")+"set toast 0 0 2\r\nhi\r\nget toast\r\n", "STORED\r\nSTORED\r\nVALUE toast 0 2\r\nhi\r\nEND\r\n")
			c.ask("set toast 0 0 7\r\nfoo bab\r\n", "STORED\r\n") // is no login any more
			if t.Failed() {
				t.Fatal(again)
			}
		}
		c := dial(n)
		c.ask(login("foo", "bab"), "CLIENT_ERROR authentication failure\r\n")
		c.end()
		c = dial(n)
		c.ask(login("other", "bar")+"get none\r\n", "STORED\r\nEND\r\n")
		if got := c.stats(""); got["auth_cmds"] != "4" || got["auth_errors"] != "1" {
			t.Errorf("auth_cmds %s, auth_errors %s; want 4 and 1", got["auth_cmds"], got["auth_errors"])
		}
	})
	t.Run("memcached", func(t *testing.T) {
		m := attunetest.StartMemcached(t, "-Y", authFile(t, "foo:bar", "b:c", ""))
		cfg := testConfig(t)
		cfg.AuthFile = authFile(t, "foo:bar", "b:c", "")
		n := start(t, cfg)
		for _, lines := range [][]string{
			{"get foo\r\n", "version\r\n", "stats\r\n", login("foo", "bar"), "get foo\r\n"},
			{"get a\r\n", login("foo", "bab")},
			{"set foo 0 0 2\r\nhi\r\n", "set foo 0 0 x\r\n", "set foo 0 0\r\n", "set foo 0 0 7 noreply\r\nfoo bar\r\n"},
			{"set foo 0 0 7\r\nfoo barxx", "set k 0 0 7 9 9\r\nfoo bar\r\n"},
		} {
			ours, theirs := dial(t, n), behind(t, m)
			for _, line := range lines {
				ours.send(line)
				theirs.send(line)
				if got, want := ours.line(), theirs.line(); got != want {
					t.Errorf("%q: %q, and memcached %q", line, got, want)
				}
			}
		}
	})
}

// packet is a request of the binary protocol.
func packet(opcode byte, key, value string) string {
	b := make([]byte, 24, 24+len(key)+len(value))
	b[0], b[1], b[15] = 0x80, opcode, 7
	binary.BigEndian.PutUint16(b[2:], uint16(len(key)))
	binary.BigEndian.PutUint32(b[8:], uint32(len(key)+len(value)))
	return string(b) + key + value
}

// answer is a reply without extras, key or cas unique.
func answer(opcode, status byte, body string) string {
	b := make([]byte, 24)
	b[0], b[1], b[7], b[11], b[15] = 0x81, opcode, status, byte(len(body)), 7
	return string(b) + body
}

// TestSASL has what a memcached of Debian with -S answered.
func TestSASL(t *testing.T) {
	t.Parallel()
	const list, auth, step, get, noop, version = 0x20, 0x21, 0x22, 0x00, 0x0a, 0x0b
	const good, wrong = "\x00user\x00secret", "\x00user\x00wrong"
	failure := func(opcode byte) string { return answer(opcode, 0x20, "Auth failure.") }
	is := answer(version, 0, config.MemcachedVersion)
	eachConnection(t, func(t *testing.T, cfg Config, dial func(n *Node) *client) {
		cfg.AuthFile = authFile(t, hashed(t, "user", "secret", ""), "other:password")
		n := start(t, cfg)
		for _, c := range []struct {
			in, want string
			closed   bool
		}{
			{packet(version, "", "") + packet(list, "", "") + packet(get, "a", ""), is + answer(list, 0, "PLAIN") + failure(get), true},
			{packet(0x17, "", ""), failure(0x17), true},
			{packet(auth, "PLAIN", good) + packet(get, "a", "") + packet(noop, "", ""), answer(auth, 0, "Authenticated") + answer(get, 1, "Not found") + answer(noop, 0, ""), false},
			{packet(auth, "PLAIN", good) + packet(auth, "PLAIN", good) + packet(get, "a", ""), answer(auth, 0, "Authenticated") + failure(auth) + failure(get), true},
			{packet(auth, "PLAIN", "") + packet(step, "PLAIN", good) + packet(noop, "", ""), answer(auth, 0x21, "") + answer(step, 0, "Authenticated") + answer(noop, 0, ""), false},
			{packet(step, "PLAIN", good) + packet(auth, "CRAM-MD5", good) + packet(version, "", ""), failure(step) + failure(auth) + is, false},
			{packet(auth, strings.Repeat("X", 40), good) + packet(version, "", ""), answer(auth, 4, "Invalid arguments") + is, false},
			{packet(auth, "", good), answer(auth, 4, "Invalid arguments"), true},
			{packet(auth, "plain", "user"+good), answer(auth, 0, "Authenticated"), false},
			{packet(auth, "PLAIN", "\x00user@cache.example\x00secret"), answer(auth, 0, "Authenticated"), false},
			{packet(auth, "PLAIN", "other"+good) + packet(auth, "PLAIN", good+"\x00"), failure(auth) + failure(auth), false},
			{packet(auth, "PLAIN", wrong), failure(auth), true},
		} {
			d := dial(n)
			d.ask(c.in, c.want)
			if c.closed {
				d.end()
			}
		}
	})
}

// TestMemjsMessages sends what memjs does, which waits for each reply: it asks for the mechanisms,
// takes PLAIN whatever they are, and tells replies apart by their opaque number.
func TestMemjsMessages(t *testing.T) {
	t.Parallel()
	eachConnection(t, func(t *testing.T, cfg Config, dial func(n *Node) *client) {
		cfg.AuthFile = authFile(t, hashed(t, "user", "secret", ""))
		c := dial(start(t, cfg))
		for i, m := range []struct {
			opcode             byte
			extras, key, value string
			status             byte
			body               string // with extras
		}{
			{0x20, "", "", "", 0, "PLAIN"},
			{0x21, "", "PLAIN", "\x00user\x00secret", 0, "Authenticated"},
			{0x01, "\x00\x00\x00\x00\x00\x00\x00\x3c", "k", "v", 0, ""}, // set with flags and expiry
			{0x00, "", "k", "", 0, "\x00\x00\x00\x00v"},
			{0x00, "", "none", "", 1, "Not found"},
			{0x05, strings.Repeat("\x00", 7) + "\x02" + strings.Repeat("\x00", 7) + "\x05" + "\x00\x00\x00\x00", "n", "", 0, strings.Repeat("\x00", 7) + "\x05"},
		} {
			request := []byte(packet(m.opcode, m.key, m.value))
			request[4], request[11], request[15] = byte(len(m.extras)), byte(len(m.extras)+len(m.key)+len(m.value)), byte(i)
			c.send(string(request[:24]) + m.extras + m.key + m.value)
			var head [24]byte
			if _, err := io.ReadFull(c.r, head[:]); err != nil {
				t.Fatal(err)
			}
			body := make([]byte, head[11])
			if _, err := io.ReadFull(c.r, body); err != nil {
				t.Fatal(err)
			}
			if head[0] != 0x81 || head[1] != m.opcode || head[7] != m.status || head[15] != byte(i) || string(body) != m.body {
				t.Errorf("opcode %#x: % x with %q, want status %d with %q", m.opcode, head, body, m.status, m.body)
			}
		}
	})
}

func TestWhatUsersMayDo(t *testing.T) {
	t.Parallel()
	const denied = "CLIENT_ERROR permission denied\r\n"
	cfg := testConfig(t)
	cfg.EnableShutdown = true
	cfg.AuthFile = authFile(t, "all:x", hashed(t, "reader", "x", " read-only"), hashed(t, "shop", "x", " prefix=shop: prefix=cart:"))
	n := start(t, cfg)
	all, reader, shop := dial(t, n), dial(t, n), dial(t, n)
	all.ask(login("all", "x")+"set shop:1 0 0 1\r\n1\r\nset z 0 0 1\r\n2\r\n", "STORED\r\nSTORED\r\nSTORED\r\n")
	reader.ask(login("reader", "x"), "STORED\r\n")
	shop.ask(login("shop", "x"), "STORED\r\n")
	for _, c := range []struct {
		as       *client
		in, want string
	}{
		{reader, "get shop:1 z\r\n", "VALUE shop:1 0 1\r\n1\r\nVALUE z 0 1\r\n2\r\nEND\r\n"},
		{reader, "mg z v\r\nme none\r\n", "VA 1\r\n2\r\nEN\r\n"},
		{reader, "set z 0 0 1\r\n3\r\nincr z 1\r\ngat 9 z\r\nmg z N9\r\nmg z R9\r\nmd z\r\nflush_all\r\n", strings.Repeat(denied, 7)},
		{reader, "delete z noreply\r\nget z\r\n", "VALUE z 0 1\r\n2\r\nEND\r\n"},
		{shop, "set cart:1 0 0 1\r\n3\r\nget cart:1\r\n", "STORED\r\nVALUE cart:1 0 1\r\n3\r\nEND\r\n"},
		{shop, "get shop:1 z cart:1\r\nget z z\r\nget cart:1\r\n", denied + denied + "VALUE cart:1 0 1\r\n3\r\nEND\r\n"},
		{shop, "set z 0 0 1\r\n3\r\nset shop:2 0 0 1\r\n4\r\nmg eg== b v\r\n", denied + "STORED\r\n" + denied},
		{shop, "flush_all\r\nlru_crawler metadump all\r\nstats cachedump 1 1\r\nshutdown\r\n", strings.Repeat(denied, 4)},
		{all, "get shop:2 z\r\n", "VALUE shop:2 0 1\r\n4\r\nVALUE z 0 1\r\n2\r\nEND\r\n"},
	} {
		c.as.ask(c.in, c.want)
	}
	b := dial(t, n)
	b.ask(packet(0x21, "PLAIN", "\x00shop\x00x")+packet(0x00, "z", "")+packet(0x0a, "", ""),
		answer(0x21, 0, "Authenticated")+answer(0x00, 0x20, "Auth failure.")+answer(0x0a, 0, ""))
	// An incr of z: libmemcached's assertion on 0x20 would end the client's process.
	b.ask("\x80\x05\x00\x01\x14"+strings.Repeat("\x00", 6)+"\x15\x00\x00\x00\x07"+strings.Repeat("\x00", 8+20)+"z", answer(0x05, 0x84, "Internal error"))
}

func TestStartWithoutUsers(t *testing.T) {
	t.Parallel()
	cfg := testConfig(t)
	cfg.AuthFile = filepath.Join(t.TempDir(), "missing")
	if n, err := Open(t.Context(), cfg); n != nil || !errors.Is(err, os.ErrNotExist) {
		t.Errorf("it started with %v", err)
	}
}

func TestUsersChange(t *testing.T) {
	t.Parallel()
	cfg := testConfig(t)
	cfg.AuthFile = authFile(t, "a:x", "b:x")
	n := start(t, cfg)
	a, b := dial(t, n), dial(t, n)
	a.ask(login("a", "x"), "STORED\r\n")
	b.ask(login("b", "x"), "STORED\r\n")
	if err := os.WriteFile(cfg.AuthFile, []byte("c:x\n"+hashed(t, "a", "y", " read-only")), 0o644); err != nil {
		t.Fatal(err)
	}
	attunetest.Eventually(t, "c may log in", func() bool {
		c := dial(t, n) // a failed login ends the connection
		c.send(login("c", "x"))
		return c.line() == "STORED"
	})
	attunetest.Eventually(t, "a may only read", func() bool {
		a.send("delete k\r\n")
		return a.line() == "CLIENT_ERROR permission denied"
	})
	b.send("get k\r\n")
	b.end()
}

// TestLoginsAreIntroduced while clients work: those that log in already are served beside those that
// do not yet, until these are closed.
func TestLoginsAreIntroduced(t *testing.T) {
	t.Parallel()
	eachConnection(t, func(t *testing.T, cfg Config, dial func(n *Node) *client) {
		cfg.AuthFile = authFile(t, "anonymous", hashed(t, "user", "secret", ""), "reader:"+strings.TrimPrefix(hashed(t, "", "x", " read-only"), ":"))
		n := start(t, cfg)
		old, early, reader, wrong := dial(n), dial(n), dial(n), dial(n)
		old.ask("set a 0 0 1\r\n1\r\n", "STORED\r\n")
		noop := packet(0x0a, "", "")
		early.ask(packet(0x21, "PLAIN", "\x00user\x00secret")+noop, answer(0x21, 0, "Authenticated")+answer(0x0a, 0, ""))
		reader.ask(packet(0x21, "PLAIN", "\x00reader\x00x"), answer(0x21, 0, "Authenticated"))
		reader.ask(packet(0x04, "a", ""), answer(0x04, 0x20, "Auth failure."))
		wrong.ask(packet(0x21, "PLAIN", "\x00user\x00wrong")+noop, answer(0x21, 0x20, "Auth failure."))
		wrong.end()
		before := n.env.InUse() // open connections notice a change when this is replaced
		if err := os.WriteFile(cfg.AuthFile, []byte(hashed(t, "user", "secret", "")), 0o644); err != nil {
			t.Fatal(err)
		}
		attunetest.Eventually(t, "a login is required", func() bool {
			c := dial(n)
			defer c.Close()
			c.send("get a\r\n")
			line, _ := c.r.ReadString('\n') // one that came before the change is closed
			return line == "CLIENT_ERROR unauthenticated\r\n" && n.env.InUse() != before
		})
		old.send("get a\r\n")
		old.end()
		early.ask(noop, answer(0x0a, 0, ""))
	})
}

// A client gets that delay, too.
func TestFailedLoginDelaysItsClient(t *testing.T) {
	t.Parallel()
	cfg := testConfig(t)
	cfg.AuthFile = authFile(t, "a:x")
	n := start(t, cfg)
	begin := time.Now()
	dial(t, n).ask(login("a", "wrong"), "CLIENT_ERROR authentication failure\r\n")
	dial(t, n).ask(login("a", "x"), "STORED\r\n")
	if took := time.Since(begin); took < time.Second {
		t.Errorf("the right password was accepted %v after a wrong one", took)
	}
}

func TestConnectionsPerAddress(t *testing.T) {
	t.Parallel()
	cfg := testConfig(t)
	cfg.MaxConnsPerAddress = 2
	n := start(t, cfg)
	a, b := dial(t, n), dial(t, n)
	a.ask("mn\r\n", "MN\r\n")
	b.ask("mn\r\n", "MN\r\n")
	c := dial(t, n)
	c.want("ERROR Too many open connections\r\n")
	a.Close()
	attunetest.Eventually(t, "another may come", func() bool {
		d := dial(t, n)
		d.send("mn\r\n")
		return d.line() == "MN"
	})
}
