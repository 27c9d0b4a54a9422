package controller

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"go.uber.org/zap"
	"go.uber.org/zap/zaptest/observer"

	"github.com/attunekv/attune/test/simnet"
)

func TestAuditLogNamesTheClientAtAnyLevel(t *testing.T) {
	simnet.Test(t, func(t *testing.T) {
		core, logs := observer.New(zap.ErrorLevel)
		cfg := withScopedPort(gatewayConfig(t))
		cfg.Log, cfg.AuthFile, cfg.EnableShutdown = zap.New(core), authFile(t, "all:x"), true
		cfg.AdminTokenFile = authFile(t, "token")
		n := start(t, cfg)
		wantLine := func(message, field, address string) {
			t.Helper()
			time.Sleep(time.Second)
			lines := logs.FilterMessage(message).All()
			if len(lines) != 1 || !strings.Contains(fmt.Sprint(lines[0].ContextMap()[field]), address) {
				t.Errorf("want one line %q with %s, have %v", message, address, lines)
			}
		}

		h := dialKeys(t, n)
		h.base = strings.TrimSuffix(h.base, "keys/")
		h.want(200, "GET", "snapshot", "", "Authorization: Bearer token")
		wantLine("admin request", "from", "127.0.0.1:")

		stranger := dial(t, n)
		stranger.send(login("nobody", "x"))
		wantLine("login failed", "client", stranger.LocalAddr().String())

		for _, command := range []string{"flush_all", "watch", "shutdown"} {
			c := dialAddr(t, n.Addrs()[1])
			c.ask(login("all", "x"), "STORED\r\n")
			c.send(command + "\r\n")
			wantLine(command, "client", c.LocalAddr().String())
		}
	})
}
