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
	check(0, 184)
	c.KeyspaceBackends = map[string]string{"a": url("memcacheds", 30), "b": url("valkey", 3) + "/1"}
	check(73*4-224, 240)
}
