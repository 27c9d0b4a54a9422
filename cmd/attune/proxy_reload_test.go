//go:build linux

package main

import (
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"syscall"
	"testing"

	"github.com/bradfitz/gomemcache/memcache"
	"go.uber.org/zap"

	"github.com/attunekv/attune/cmd/attune/internal/settings"
	"github.com/attunekv/attune/controller/config"
	"github.com/attunekv/attune/proxy/reload"
	"github.com/attunekv/attune/test/attunetest"
)

// proxyProcess is attune proxy with a file of settings, started by a symbolic link.
type proxyProcess struct {
	t             *testing.T
	dir           string
	listen, admin string
	cmd           *exec.Cmd
}

func newProxyProcess(t *testing.T) *proxyProcess {
	dir, err := os.MkdirTemp("", "proxy") // the path of a socket must be short
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { os.RemoveAll(dir) })
	return &proxyProcess{t: t, dir: dir, listen: attunetest.FreeAddr(t), admin: attunetest.FreeAddr(t)}
}

func (p *proxyProcess) path(name string) string { return filepath.Join(p.dir, name) }

func (p *proxyProcess) configure(lines ...string) {
	attunetest.WriteFile(p.t, p.path("proxy.ini"), []byte("admin = "+p.admin+"\n"+strings.Join(lines, "\n")))
}

func (p *proxyProcess) install(program string) {
	os.Remove(p.path("attune"))
	if err := os.Symlink(program, p.path("attune")); err != nil {
		p.t.Fatal(err)
	}
}

func (p *proxyProcess) start() {
	p.install(attune)
	p.startAs(exec.Command(p.path("attune"), "proxy", "--config", p.path("proxy.ini")))
}

func (p *proxyProcess) startAs(cmd *exec.Cmd) {
	log, err := os.Create(p.path("log"))
	if err != nil {
		p.t.Fatal(err)
	}
	defer log.Close()
	p.cmd = cmd
	p.cmd.Stderr = log
	if err := p.cmd.Start(); err != nil {
		p.t.Fatal(err)
	}
	p.t.Cleanup(func() {
		_ = p.cmd.Process.Kill() // it may have ended
		_ = p.cmd.Wait()
		if p.t.Failed() {
			p.t.Log(textOf(p.t, p.path("log")))
		}
	})
	p.await("/readyz", "ready\n")
}

func (p *proxyProcess) signal(s os.Signal) {
	if err := p.cmd.Process.Signal(s); err != nil {
		p.t.Error(err)
	}
}

// await waits until the lines of a page of the admin address have one that begins with text.
func (p *proxyProcess) await(path, text string) {
	p.t.Helper()
	attunetest.Eventually(p.t, path+" has "+text, func() bool {
		response, err := http.Get("http://" + p.admin + path)
		if err != nil {
			return false
		}
		defer response.Body.Close()
		page, _ := io.ReadAll(response.Body) // a part lacks the text
		return strings.Contains("\n"+string(page), "\n"+text)
	})
}

// reload sends SIGHUP, and waits until so many reloads have had a result.
func (p *proxyProcess) reload(result string, count int) {
	p.t.Helper()
	p.signal(syscall.SIGHUP)
	p.await("/metrics", fmt.Sprintf("attune_proxy_reloads_total{result=%q} %d\n", result, count))
}

// count increments a counter over one connection until stop is called, and requires each result.
func (p *proxyProcess) count(key string) (stop func()) {
	c := dial(p.t, "tcp", p.listen)
	c.send("set " + key + " 0 0 1\r\n0\r\n")
	c.expect("STORED\r\n")
	ctx, cancel := context.WithCancel(context.Background())
	var counting sync.WaitGroup
	counting.Go(func() {
		for i := 1; ctx.Err() == nil; i++ {
			want := fmt.Sprintf("%d\r\nVALUE %s 0 %d\r\n%[1]d\r\nEND\r\n", i, key, len(fmt.Sprint(i)))
			got := make([]byte, len(want))
			fmt.Fprintf(c, "incr %s 1\r\nget %[1]s\r\n", key)
			if _, err := io.ReadFull(c, got); string(got) != want {
				p.t.Errorf("have %q, want %q: %v", got, want, err)
				return
			}
		}
	})
	stop = func() {
		cancel()
		counting.Wait()
	}
	p.t.Cleanup(stop)
	return stop
}

func binaryPacket(magic, opcode byte, key, value string) string {
	header := make([]byte, 24)
	header[0], header[1], header[3], header[11] = magic, opcode, byte(len(key)), byte(len(key)+len(value))
	return string(header) + key + value
}

func TestProxyReloadKeepsConnections(t *testing.T) {
	t.Parallel()
	users := file(t, "shop:secret prefix=shop:\n")
	nodes := attunetest.StartCluster(t, attunetest.ClusterOptions{Binary: attune, Level: "linearizable", Nodes: 1, Args: []string{"--auth-file", users}}).Nodes
	p := newProxyProcess(t)
	_, port, _ := net.SplitHostPort(nodes[0].Listen)
	removed, added, socket := attunetest.FreeAddr(t), attunetest.FreeAddr(t), p.path("socket")
	p.configure("controllers = "+nodes[0].Listen, "listen = "+p.listen+", "+removed+", unix:"+socket)
	p.start()

	const login = "set login 0 0 11\r\nshop secret\r\n"
	text, binary, silent, left := dial(t, "unix", socket), dial(t, "tcp", p.listen), dial(t, "tcp", p.listen), dial(t, "tcp", removed)
	text.send(login + "set shop:half 0 0 200000\r\n" + strings.Repeat("v", 100_000))
	text.expect("STORED\r\n")
	binary.send(binaryPacket(0x80, 0x21, "PLAIN", "\x00shop\x00secret"))
	binary.expect(binaryPacket(0x81, 0x21, "", "Authenticated"))
	left.send(login)
	left.expect("STORED\r\n")

	p.configure("controllers = localhost:"+port, "listen = "+p.listen+", "+added+", unix:"+socket, "unix-socket-mode = 600")
	p.reload("ok", 1)
	text.send(strings.Repeat("v", 100_000) + "\r\nmg shop:half s\r\n")
	text.expect("STORED\r\nHD s200000\r\n")
	binary.send(binaryPacket(0x80, 0x04, "shop:half", ""))
	binary.expect(binaryPacket(0x81, 0x04, "", ""))
	for _, c := range []*wire{silent, dial(t, "tcp", added)} {
		c.send(login + "mg shop:half\r\n")
		c.expect("STORED\r\nEN\r\n")
	}
	if _, err := left.Read(make([]byte, 1)); err != io.EOF {
		t.Errorf("a connection at a removed address gets %v", err)
	}
	if info, err := os.Stat(socket); err != nil || info.Mode().Perm() != 0o600 {
		t.Errorf("the socket is %v: %v", info, err)
	}
	p.signal(syscall.SIGTERM)
	if err := p.cmd.Wait(); err != nil {
		t.Error(err)
	}
	if _, err := os.Stat(socket); err == nil {
		t.Error("the inherited socket outlasts the proxy")
	}
}

func TestProxyWithAUserTakesALoginAcrossAReload(t *testing.T) {
	t.Parallel()
	users := file(t, "app:own\nreader:secret read-only\n")
	nodes := attunetest.StartCluster(t, attunetest.ClusterOptions{Binary: attune, Level: "linearizable", Nodes: 1, Args: []string{"--auth-file", users}}).Nodes
	p := newProxyProcess(t)
	p.configure("controllers = "+nodes[0].Listen, "listen = "+p.listen, "user = app", "password-file = "+file(t, "own\n"))
	p.start()

	const login, denied = "set auth 0 0 13\r\nreader secret\r\n", "CLIENT_ERROR permission denied\r\n"
	before, after, never := dial(t, "tcp", p.listen), dial(t, "tcp", p.listen), dial(t, "tcp", p.listen)
	before.send(login)
	before.expect("STORED\r\n")
	after.send("version\r\n")
	after.expect("VERSION " + config.MemcachedVersion + "\r\n")
	never.send("get k\r\n")
	never.expect("END\r\n")

	p.reload("ok", 1)
	before.send("delete k\r\n")
	before.expect(denied)
	after.send(login + "delete k\r\nget auth\r\n")
	after.expect("STORED\r\n" + denied + "END\r\n")
	never.send(login + "delete auth\r\n")
	never.expect("STORED\r\nDELETED\r\n")
}

func TestProxyReloadsUnderLoadOrChangesNothing(t *testing.T) {
	t.Parallel()
	controller := attunetest.StartCluster(t, attunetest.ClusterOptions{Binary: attune, Level: "linearizable", Nodes: 1}).Nodes[0]
	p := newProxyProcess(t)
	controllers, listen := "controllers = "+controller.Listen, "listen = "+p.listen
	p.configure(controllers, listen)
	p.start()
	for i := range 3 {
		p.count(fmt.Sprint("counter", i))
	}
	p.reload("ok", 1)

	older := p.path("older")
	if err := os.WriteFile(older, []byte("#!/bin/sh\necho \"attune: unknown flag: $2\" >&2\nexit 2\n"), 0o755); err != nil {
		t.Fatal(err)
	}
	failures := 0
	for reason, change := range map[string]func(){
		"did you mean":           func() { p.configure(controllers, listen, "lisen = :1") },
		"address already in use": func() { p.configure(controllers, listen+", "+controller.Admin) },
		"not a directory":        func() { p.configure(controllers, listen, "state-dir = "+p.path("log/state")) },
		"unknown flag":           func() { p.install(older) },
		"no such file":           func() { p.install(p.path("missing")) },
	} {
		change()
		failures++
		p.reload("failed", failures)
		if !strings.Contains(textOf(t, p.path("log")), reason) {
			t.Errorf("the log lacks %q", reason)
		}
		p.install(attune)
		p.configure(controllers, listen)
	}
	p.reload("ok", 2)
	p.await("/metrics", `attune_proxy_reloads_total{result="failed"} 5`)

	attunetest.Eventually(t, "it outlasts signals at any moment", func() bool {
		p.signal(syscall.SIGHUP)
		return strings.Count(textOf(t, p.path("log")), "proxy reloaded") >= 5
	})
}

func TestProxyFollowsItsPassword(t *testing.T) {
	t.Parallel()
	users := file(t, "app:first\n")
	controller := attunetest.StartCluster(t, attunetest.ClusterOptions{Binary: attune, Level: "eventual", Nodes: 1, Args: []string{"--auth-file", users}}).Nodes[0]
	p := newProxyProcess(t)
	password := file(t, "first\n")
	p.configure("controllers = "+controller.Listen, "listen = "+p.listen, "user = app", "password-file = "+password)
	p.start()
	p.count("counter")
	view := func() error {
		c := memcache.New(p.listen)
		defer c.Close()
		c.Timeout = patience
		return c.Set(&memcache.Item{Key: "k"})
	}

	attunetest.WriteFile(t, users, []byte("app:second\n"))
	attunetest.Eventually(t, "the first password is revoked", func() bool { return view() != nil })
	p.await("/readyz", p.listen+": new connections fail")
	attunetest.WriteFile(t, password, []byte("second\n"))
	p.await("/readyz", "ready\n")
	if err := view(); err != nil {
		t.Error(err)
	}
}

func TestProxyReadsAPipeWithItsPasswordOnce(t *testing.T) {
	t.Parallel()
	controller := attunetest.StartCluster(t, attunetest.ClusterOptions{Binary: attune, Level: "eventual", Nodes: 1, Args: []string{"--auth-file", file(t, "app:secret\n")}}).Nodes[0]
	pipe := filepath.Join(t.TempDir(), "password")
	if err := syscall.Mkfifo(pipe, 0o600); err != nil {
		t.Fatal(err)
	}
	go func() { _ = os.WriteFile(pipe, []byte("secret\n"), 0) }() // without it the proxy does not start
	p := newProxyProcess(t)
	p.configure("controllers = "+controller.Listen, "listen = "+p.listen, "user = app", "password-file = "+pipe)
	p.start()
	p.count("counter")
	p.reload("failed", 1)
}

func TestProxyListensAtAllAddressesOfAName(t *testing.T) {
	_, port, _ := net.SplitHostPort(attunetest.FreeAddr(t))
	names := func(context.Context, string) (ips []netip.Addr, _ error) {
		for last := range byte(3) {
			ips = append(ips, netip.AddrFrom4([4]byte{127, 0, 0, 1 + last}))
		}
		return ips, nil
	}
	s := &settings.Proxy{Admin: "off", Ports: []settings.ProxyPort{{Listen: "cache:" + port}, {Listen: "127.0.0.2:" + port}}}
	sockets := proxySockets{settings: s, all: new(reload.Listeners), names: names, log: zap.NewNop()}
	defer sockets.all.Close()
	if err := sockets.open(t.Context()); err != nil {
		t.Fatal(err)
	}
	named := sockets.ports[0].Listeners
	if len(named) != 2 || named[0].Addr().String() != "127.0.0.1:"+port || named[1].Addr().String() != "127.0.0.3:"+port {
		t.Errorf("the name has the listeners %v", named)
	}
}
