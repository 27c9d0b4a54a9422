package main

import (
	"fmt"
	"os/exec"
	"strings"
	"syscall"
	"testing"

	"github.com/attunekv/attune/test/attunetest"
)

// The README's cluster of attune memcached has no admin addresses, and keeps its items through the documented restarts.
func TestRestartingAClusterOfAttuneMemcached(t *testing.T) {
	t.Parallel()
	s := newStage(t)
	hosts := []string{s.net + "1", s.net + "2", s.net + "3"}
	start := func(host string) *exec.Cmd {
		cmd := exec.Command(attune, "memcached", "-p", "11211", "-l", host, "--join", strings.Join(hosts, ","), "--op-timeout", opTimeout)
		cmd.Stderr = t.Output()
		if err := cmd.Start(); err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() {
			_ = cmd.Process.Kill() // it may have exited
			_ = cmd.Wait()
		})
		return cmd
	}
	var cluster []*exec.Cmd
	for _, host := range hosts {
		cluster = append(cluster, start(host))
	}
	for _, host := range hosts {
		awaitReadyAsClient(t, 0, "ready\n", host+":11211")
	}
	if out, errs, code := run(t, "", "set", "cart", "3 books", "-s", hosts[0]+":11211"); code != 0 {
		t.Fatal(out, errs)
	}
	for i, host := range hosts {
		if err := cluster[i].Process.Signal(syscall.SIGTERM); err != nil {
			t.Fatal(err)
		}
		if err := cluster[i].Wait(); err != nil {
			t.Fatalf("the stop of %s: %v", host, err)
		}
		start(host)
		s.replace = []string{"10.0.0.1", host}
		s.run(t, markedBlock(t, "docs/topics/in-place.md", "after a restart of attune memcached"))
	}
	for _, host := range hosts {
		if out, errs, _ := run(t, "", "get", "cart", "-s", host+":11211"); out != "3 books\n" {
			t.Errorf("after the restarts, %s answers %q, %s", host, out, errs)
		}
	}
}

func TestReadyWithoutAdminAddressReportsTheBackend(t *testing.T) {
	t.Parallel()
	first, second := attunetest.StartMemcached(t), attunetest.StartMemcached(t)
	p := startServe(t, "--admin", "off", "--backend", fmt.Sprintf("memcached://%s,%s?timeout=1m", first.Addr, second.Addr))
	awaitReadyAsClient(t, 0, "ready\n", p.addr, "--filled")
	first.Kill()
	awaitReadyAsClient(t, 1, "the backend of n1 is down", p.addr, "--filled")
	awaitReadyAsClient(t, 0, "the cluster is degraded", p.addr)
	second.Kill()
	awaitReadyAsClient(t, 1, p.addr+" is not ready: ", p.addr)
}

// A controller waits a second for a peer that hangs, but that only costs the warnings of attune ready.
func TestReadyWithoutAdminAddressBesideAPausedPeer(t *testing.T) {
	t.Parallel()
	gossip := attunetest.FreeAddr(t)
	flags := []string{"--admin", "off", "--consistency", "eventual", "--peer", "127.0.0.1:0", "--join", gossip, "--expect", "1"}
	asked := startServe(t, append(flags, "--name", "n1", "--gossip", gossip)...)
	peer := startServe(t, append(flags, "--name", "n2", "--gossip", "127.0.0.1:0")...)
	awaitMembers(t, asked, 2)
	peer.signal(t, syscall.SIGSTOP)
	defer peer.signal(t, syscall.SIGCONT)
	if out, errs, code := run(t, "", "ready", "--timeout", "1s", "--server", asked.addr); code != 0 || out != "ready\n" {
		t.Errorf("exit status %d, %s%s", code, out, errs)
	}
}

// If each shard waited for a server that hangs, the reason would come too late.
func TestReadyFilledNamesAHungBackend(t *testing.T) {
	t.Parallel()
	hung, other := attunetest.StartMemcached(t), attunetest.StartMemcached(t)
	p := startServe(t, "--shards", "16", "--peer", "127.0.0.1:0", "--gossip", "127.0.0.1:0", "--admin", "off",
		"--backend", fmt.Sprintf("memcached://%s,%s", hung.Addr, other.Addr))
	awaitReadyAsClient(t, 0, "ready\n", p.addr, "--filled")
	hung.Pause()
	awaitReadyAsClient(t, 0, hung.Addr+" is down", p.addr)
	if out, errs, code := run(t, "", "ready", "--filled", "--server", p.addr); code != 1 || !strings.Contains(errs, "the backend of n1 is down") {
		t.Errorf("exit status %d, %s%s", code, out, errs)
	}
	hung.Resume()
	awaitReadyAsClient(t, 0, "ready\n", p.addr, "--filled")
}

func TestReadyWithAdminOffInTheConfigFile(t *testing.T) {
	t.Parallel()
	listen := "tls:" + attunetest.FreeAddr(t)
	config := file(t, fmt.Sprintf("admin = off\nlisten = %s\ntls-cert = %[2]s/n.crt\ntls-key = %[2]s/n.key\ntls-ca = %[2]s/ca.crt\n", listen, certificates(t)))
	startServe(t, "--config", config, "--listen", listen, "--admin", "off")
	if out, errs, code := run(t, "", "ready", "--filled", "--timeout", "1m", "--config", config); code != 0 || out != "ready\n" {
		t.Errorf("exit status %d, %s%s", code, out, errs)
	}
	if _, errs, code := run(t, "", "ready", "--admin", "off"); code != 1 || !strings.Contains(errs, "--server") {
		t.Errorf("without an address for clients: exit status %d, %s", code, errs)
	}
}

// awaitReadyAsClient repeats attune ready for the address server until it exits with the status want, and prints says.
func awaitReadyAsClient(t *testing.T, want int, says, server string, flags ...string) {
	t.Helper()
	args := append([]string{"ready", "--timeout", "1m", "--server", server}, flags...)
	attunetest.Eventually(t, "attune ready says "+says, func() bool {
		out, errs, code := run(t, "", args...)
		return code == want && strings.Contains(out+errs, says)
	})
}
