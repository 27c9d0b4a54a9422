package main

import (
	"fmt"
	"net"
	"os"
	"os/exec"
	"regexp"
	"strings"
	"testing"

	"github.com/attunekv/attune/internal/tests/attunetest"
)

// TestHAProxy runs the configuration of docs/clients.md, and kills the controller that it prefers.
func TestHAProxy(t *testing.T) {
	t.Parallel()
	if _, err := exec.LookPath("haproxy"); err != nil {
		t.Skip("needs haproxy")
	}
	page, err := os.ReadFile("../../docs/clients.md")
	if err != nil {
		t.Fatal(err)
	}
	block := regexp.MustCompile("(?s)```haproxy\n(.*?)```").FindSubmatch(page)
	if block == nil {
		t.Fatal("docs/clients.md has no configuration of haproxy")
	}
	cluster, front := three(t, "--consistency", "eventual"), attunetest.FreeAddr(t)
	addresses := []string{"127.0.0.1:11211", front}
	for i, p := range cluster {
		_, adminPort, _ := net.SplitHostPort(p.admin)
		addresses = append(addresses, fmt.Sprintf("10.0.0.%d:8000 port 9090", i+1), p.addr+" port "+adminPort)
	}
	haproxy := exec.Command("haproxy", "-db", "-f", file(t, strings.NewReplacer(addresses...).Replace(string(block[1]))))
	haproxy.Stderr = t.Output()
	if err := haproxy.Start(); err != nil {
		t.Fatal(err)
	}
	defer func() {
		_ = haproxy.Process.Kill() // it may have exited
		_ = haproxy.Wait()
	}()
	succeeds := func(command ...string) func() bool {
		return func() bool {
			_, _, code := run(t, "", append(command, "-s", front)...)
			return code == 0
		}
	}
	attunetest.Eventually(t, "a value is stored through haproxy", succeeds("set", "k", "v"))
	attunetest.Eventually(t, "the others have it", func() bool {
		_, _, second := run(t, "", "get", "k", "-s", cluster[1].addr)
		_, _, third := run(t, "", "get", "k", "-s", cluster[2].addr)
		return second == 0 && third == 0
	})
	cluster[0].signal(t, os.Kill)
	cluster[0].wait(t)
	attunetest.Eventually(t, "another controller answers through haproxy", succeeds("get", "k"))
}
