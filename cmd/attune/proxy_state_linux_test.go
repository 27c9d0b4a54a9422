package main

import (
	"bufio"
	"os/exec"
	"strings"
	"syscall"
	"testing"

	"github.com/attunekv/attune/test/attunetest"
)

func TestProxyRemovesAnOldValueAfterAReloadAndACrash(t *testing.T) {
	t.Parallel()
	cluster := attunetest.StartCluster(t, attunetest.ClusterOptions{Binary: attune, Level: "linearizable", Nodes: 1, Durable: true})
	controller := cluster.Nodes[0]
	direct := dial(t, "tcp", controller.Listen)
	direct.send("set k 0 0 3\r\nold\r\n")
	direct.expect("STORED\r\n")

	p := newProxyProcess(t)
	p.configure("listen = "+p.listen, "state-dir = "+p.path("state"), "controllers = "+controller.Listen)
	p.start()
	second, err := exec.Command(attune, "proxy", "--listen", attunetest.FreeAddr(t), "--admin", "off", "--state-dir", p.path("state"), controller.Listen).CombinedOutput()
	if err == nil || !strings.Contains(string(second), "in use by another process") {
		t.Errorf("a second proxy prints %s: %v", second, err)
	}

	c := dial(t, "tcp", p.listen)
	c.send("get j\r\n")
	c.expect("END\r\n")
	controller.Stop()
	c.send("delete k\r\n")
	if line, err := bufio.NewReader(c).ReadString('\n'); !strings.HasPrefix(line, "SERVER_ERROR outcome unknown") {
		t.Fatalf("the delete gets %q: %v", line, err)
	}
	p.reload("ok", 1)
	p.signal(syscall.SIGKILL)
	_ = p.cmd.Wait() // it reports the signal
	controller.Start()
	cluster.WaitReady(controller)
	direct = dial(t, "tcp", controller.Listen)
	direct.send("get k\r\n")
	direct.expect("VALUE k 0 3\r\nold\r\nEND\r\n")

	p.start()
	p.await("/metrics", "attune_proxy_removal_file_bytes 0\n")
	direct.send("get k\r\n")
	direct.expect("END\r\n")
}
