package session

import (
	"errors"
	"testing"
	"time"

	"go.uber.org/goleak"

	"github.com/attunekv/attune/controller/config"
	"github.com/attunekv/attune/controller/env"
	"github.com/attunekv/attune/controller/login"
	"github.com/attunekv/attune/controller/route"
	"github.com/attunekv/attune/controller/shard"
	"github.com/attunekv/attune/internal/transport/pauses"
	"github.com/attunekv/attune/test/attunetest"
)

// The tests here drive sessions over one shard, without a socket or a cluster. Those of whole controllers are in package controller.

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

func testConfig() config.Config {
	cfg := config.Default()
	cfg.OpTimeout = attunetest.Patience
	return cfg
}

// newShared opens one shard for sessions, and closes it with the test. After a first Beat of their detector, a second
// without one is a pause.
func newShared(t testing.TB, cfg config.Config) *Shared {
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
	t.Cleanup(func() {
		e.Cancel(nil)
		must(errors.Join(sh.Close(), storage.Close()))
		e.Close()
	})
	detector := pauses.NewDetector(time.Second, func(time.Duration) bool { return true })
	return NewShared(e, gate, func(c Inspection) { c.RespondText("ERROR") }, new(login.Logins), detector)
}
