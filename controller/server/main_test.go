package server

import (
	"errors"
	"net"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"go.uber.org/goleak"

	"github.com/attunekv/attune/controller/config"
	"github.com/attunekv/attune/controller/env"
	"github.com/attunekv/attune/controller/route"
	"github.com/attunekv/attune/controller/session"
	"github.com/attunekv/attune/controller/shard"
	"github.com/attunekv/attune/protocol"
	"github.com/attunekv/attune/test/attunetest"
)

// The tests here have a server over one shard, without a cluster. Those of whole controllers are in package controller.

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

func testConfig() config.Config {
	cfg := config.Default()
	cfg.Listen, cfg.OpTimeout = []string{"127.0.0.1:0"}, attunetest.Patience
	return cfg
}

// start opens a server, and closes it with the test.
func start(t testing.TB, cfg config.Config) *Server {
	t.Helper()
	srv := startLoops(t, cfg)
	if err := srv.OpenListeners(t.Context()); err != nil {
		t.Fatal(err)
	}
	return srv
}

// startLoops is start without the listeners, and without the beats that show that the process runs.
func startLoops(t testing.TB, cfg config.Config) *Server {
	t.Helper()
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	e := env.New(cfg, func(error) {})
	storage := shard.NewStorage(e)
	must(storage.OpenBackends(t.Context()))
	backend, release, err := storage.Backends[""].Whole()
	must(err)
	sh, err := storage.Open(t.Context(), shard.Options{Level: cfg.Level, Backend: backend, Release: release})
	must(err)
	gate := route.NewGate()
	gate.Use(route.Single(sh))
	srv := New(e, gate, inspect)
	t.Cleanup(func() {
		srv.Close()
		e.Cancel(nil)
		must(errors.Join(sh.Close(), storage.Close()))
		e.Close()
	})
	must(srv.OpenUsers(t.Context()))
	must(srv.OpenLoops(t.Context()))
	return srv
}

// inspect takes any report, and knows no other command.
func inspect(c session.Inspection) {
	if c.Kind != protocol.Report {
		c.RespondText("ERROR")
		return
	}
	c.ReserveForReports()
	c.RespondText(protocol.ReportTaken)
}

func dial(t *testing.T, srv *Server) net.Conn {
	t.Helper()
	c, err := net.Dial("tcp", srv.Addrs()[0])
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { c.Close() })
	c.SetDeadline(time.Now().Add(attunetest.Patience))
	return c
}

func authFile(t testing.TB, lines ...string) string {
	t.Helper()
	path := filepath.Join(t.TempDir(), "users")
	if err := os.WriteFile(path, []byte(strings.Join(lines, "\n")), 0o644); err != nil {
		t.Fatal(err)
	}
	return path
}
