package faults

import (
	"fmt"
	"io"
	"net/http"
	"os/exec"
	"strings"

	"github.com/bradfitz/gomemcache/memcache"

	"github.com/attunekv/attune/lab/testbed"
	"github.com/attunekv/attune/test/attunetest"
)

// proxyAddr returns the address of the site's attune proxy, which the first call starts. Like the other clients, it prefers
// the first controller. A proxy chooses at random, so it is started until it does.
func (s *site) proxyAddr() string {
	for s.proxy == "" {
		listen, admin := attunetest.FreeAddr(s.t), attunetest.FreeAddr(s.t)
		cmd := exec.Command(attunetest.Binary(s.t), "proxy", "--listen", listen, "--admin", admin, strings.Join(s.plain, ","))
		exited, err := testbed.Launch(cmd)
		if err != nil {
			s.t.Fatal(err)
		}
		stop := func() {
			_ = cmd.Process.Kill() // it may have been stopped before
			<-exited
		}
		s.t.Cleanup(stop)
		var metrics string
		attunetest.Eventually(s.t, "the proxy finds all controllers ready", func() bool {
			metrics = bodyOf("http://" + admin + "/metrics")
			return all(s.plain, func(addr string) bool { return strings.Contains(metrics, gauge("ready", addr, listen)) })
		})
		if strings.Contains(metrics, gauge("current", s.plain[0], listen)) {
			s.proxy = listen
		} else {
			stop()
		}
	}
	return s.proxy
}

func gauge(name, controller, listen string) string {
	return fmt.Sprintf("attune_proxy_controller_%s{controller=%q,listen=%q} 1", name, controller, listen)
}

func all(addrs []string, holds func(string) bool) bool {
	for _, addr := range addrs {
		if !holds(addr) {
			return false
		}
	}
	return true
}

// bodyOf returns the body of a response, or "" after any error.
func bodyOf(url string) string {
	client := http.Client{Transport: &http.Transport{DisableKeepAlives: true}, Timeout: attunetest.Patience}
	response, err := client.Get(url)
	if err != nil {
		return ""
	}
	defer response.Body.Close()
	body, _ := io.ReadAll(response.Body)
	return string(body)
}

func proxied(command ...string) func(*site) cache {
	return func(s *site) cache { return s.runScript(command, []string{s.proxyAddr()}) }
}

// gomemcacheThroughProxy is a client that cannot fail over by itself.
func gomemcacheThroughProxy(s *site) cache {
	c := memcache.New(s.proxyAddr())
	c.Timeout = s.timeout
	return s.goCache(c)
}
