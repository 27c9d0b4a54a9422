package config

import (
	"fmt"
	"strings"
	"testing"
)

func TestServersTakeFilesFromClientsOnlyIfTheyMust(t *testing.T) {
	url := func(scheme string, n int) string {
		var addrs []string
		for i := range n {
			addrs = append(addrs, fmt.Sprintf("cache%d:11211", i))
		}
		return scheme + "://" + strings.Join(addrs, ",")
	}
	c := Config{Threads: 64, Backend: "embedded"}
	usual := c.ConnsThatFit(4096)
	check := func(fewerClients, memcachedFiles int) {
		t.Helper()
		if fewer, files := usual-c.ConnsThatFit(4096), c.MemcachedFiles(4096); fewer != fewerClients || files != memcachedFiles {
			t.Errorf("%d fewer clients and %d files for memcached, want %d and %d", fewer, files, fewerClients, memcachedFiles)
		}
	}
	c.Backend = url("memcached", 30)
	check(0, 224)
	c.WarmFrom = url("memcached", 10) + "?hash=any"
	check(0, 194)
	c.KeyspaceBackends = map[string]string{"a": url("memcacheds", 30), "b": url("valkey", 3) + "/1"}
	check(73*3+16-224, 196)

	c = Config{Threads: 2, Backend: "embedded"}
	usual = c.ConnsThatFit(1024)
	for _, want := range []struct {
		servers, clients int
		warning          string
	}{
		{12, usual, "slower"},
		{30, usual - 50, "slower"},
		{100, usual - 260, "slower"},
		{200, usual - 560, "slower"},
		{300, usual / 4, "run out"},
	} {
		c.Backend = url("memcached", want.servers)
		clients, warning := c.ConnsThatFit(1024), c.ServerFilesWarning(1024)
		if clients != want.clients || !strings.Contains(warning, want.warning) {
			t.Errorf("%d clients and %q, want %+v", clients, warning, want)
		}
		if warning := c.ServerFilesWarning(65536); warning != "" {
			t.Error(warning)
		}
	}
}
