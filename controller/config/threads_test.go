package config

import (
	"runtime"
	"testing"

	"github.com/attunekv/attune/consistency"
)

func TestFilesGetASecondThread(t *testing.T) {
	for _, tc := range []struct {
		backend, dataDir         string
		threads, available, want int
	}{
		{"embedded", "", 1, 8, 1},
		{"embedded", "", 0, 1, 0},
		{"embedded", "/data", 1, 8, 2},
		{"embedded", "/data", 0, 8, 0},
		{"pebble:///data", "", 1, 8, 2},
		{"pebble:///data", "", 0, 1, 2},
		{"pebble:///data", "", 0, 8, 0},
		{"pebble:///data", "", 4, 8, 4},
	} {
		c := Default()
		c.Backend, c.DataDir, c.Threads = tc.backend, tc.dataDir, tc.threads
		if got := c.MaxProcs(tc.available); got != tc.want {
			t.Errorf("%+v: got %d", tc, got)
		}
	}
}

func TestWhoAdaptsThreads(t *testing.T) {
	for name, tc := range map[string]struct {
		change func(*Config)
		want   bool
	}{
		"in memory":      {func(*Config) {}, true},
		"memcached":      {func(c *Config) { c.Backend = "memcached://127.0.0.1:11211" }, true},
		"threads":        {func(c *Config) { c.Threads = 4 }, false},
		"data-dir":       {func(c *Config) { c.DataDir = "/data" }, false},
		"pebble":         {func(c *Config) { c.Backend = "pebble:///data" }, false},
		"a named pebble": {func(c *Config) { c.KeyspaceBackends = map[string]string{"disk": "pebble:///data"} }, false},
		"auth-file":      {func(c *Config) { c.AuthFile = "/users" }, false},
		"TLS":            {func(c *Config) { c.Listen = []string{":8000", "mtls::8443"} }, false},
		"no cluster":     {func(c *Config) { c.Level = consistency.Eventual }, false},
	} {
		c := Default()
		c.Level = consistency.Linearizable
		tc.change(&c)
		if got := c.AdaptsThreads(); got != tc.want {
			t.Errorf("%s: got %v", name, got)
		}
	}
}

// Statistics and the budget of open files count the loops long after these have started.
func TestEventLoopsOutlastAChangeOfThreads(t *testing.T) {
	c := Default()
	before := c.EventLoops()
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(before + 1))
	if now := c.EventLoops(); now != before {
		t.Errorf("%d loops have become %d", before, now)
	}
}
