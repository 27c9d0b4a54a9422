package main

import (
	"net"
	"os"
	"os/exec"
	"strings"
	"syscall"
	"testing"
)

// activated returns the command that starts the proxy as systemd does, with a listening socket.
func (p *proxyProcess) activated(socket net.Listener) *exec.Cmd {
	file, err := socket.(interface{ File() (*os.File, error) }).File()
	if err != nil {
		p.t.Fatal(err)
	}
	p.t.Cleanup(func() { file.Close() })
	p.install(attune)
	cmd := exec.Command("sh", "-c", `LISTEN_PID=$$ LISTEN_FDS=1 exec "$@"`, "sh", p.path("attune"), "proxy", "--config", p.path("proxy.ini"))
	cmd.ExtraFiles = []*os.File{file}
	return cmd
}

func TestProxyServesConnectionsThatWaitedAtTheSocketOfSystemd(t *testing.T) {
	t.Parallel()
	controller := startServe(t)
	for network, prefix := range map[string]string{"tcp": "", "unix": "unix://"} {
		p := newProxyProcess(t)
		at := map[string]string{"tcp": "127.0.0.1:0", "unix": p.path("socket")}[network]
		socket, err := net.Listen(network, at)
		if err != nil {
			t.Fatal(err)
		}
		defer socket.Close()
		at = socket.Addr().String()
		controllers := "controllers = " + controller.addr
		for _, end := range []syscall.Signal{syscall.SIGTERM, syscall.SIGKILL, syscall.SIGTERM} {
			c := dial(t, network, at)
			c.send("set k 0 0 1\r\nv\r\n")
			impatient := dial(t, network, at)
			impatient.send("set given-up 0 0 1\r\nv\r\n")
			impatient.Close()
			p.configure(controllers, "listen = "+prefix+at)
			p.startAs(p.activated(socket))
			c.expect("STORED\r\n")

			p.await("/metrics", `attune_proxy_failed_commands_total{outcome="not_executed"} 1`)
			c.send("get given-up\r\n")
			c.expect("END\r\n")

			p.reload("ok", 1)
			p.configure(controllers, "listen = "+p.listen) // the clients of the socket would wait for ever
			p.reload("failed", 1)
			c.send("delete k\r\n")
			c.expect("DELETED\r\n")
			p.signal(end)
			_ = p.cmd.Wait() // it reports the signal
		}

		out, err := p.activated(socket).CombinedOutput()
		if err == nil || !strings.Contains(string(out), at+" for this proxy, but listen lacks") {
			t.Errorf("a start without the address of the socket: %v: %s", err, out)
		}
	}
}

func TestProxyKnowsTheSocketOfSystemdByAnotherSpelling(t *testing.T) {
	t.Parallel()
	controllers := "controllers = " + startServe(t).addr
	p := newProxyProcess(t)
	if err := os.Symlink(p.dir, p.path("link")); err != nil { // as /var/run is to /run
		t.Fatal(err)
	}
	socket, err := net.Listen("unix", p.path("socket"))
	if err != nil {
		t.Fatal(err)
	}
	defer socket.Close()
	p.configure(controllers, "listen = unix:"+p.path("link/socket"))
	p.startAs(p.activated(socket))
	p.reload("ok", 1)
	c := dial(t, "unix", p.path("socket"))
	c.send("get k\r\n")
	c.expect("END\r\n")

	wildcard, err := net.Listen("tcp", ":0") // ListenStream with only a port
	if err != nil {
		t.Fatal(err)
	}
	defer wildcard.Close()
	_, port, _ := net.SplitHostPort(wildcard.Addr().String())
	p.configure(controllers, "listen = localhost:"+port)
	if out, err := p.activated(wildcard).CombinedOutput(); err == nil || !strings.Contains(string(out), "ListenStream of the socket unit") {
		t.Errorf("a start with another address than that of the socket: %v: %s", err, out)
	}
}
