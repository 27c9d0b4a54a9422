package controller

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/attunekv/attune/replica/policy"
	"github.com/attunekv/attune/test/attunetest"
)

// Without eviction, writes are rejected once the server is full;
// stored items are served, and a flush makes room.
func TestValkeyWithoutSpace(t *testing.T) {
	t.Parallel()
	server := attunetest.StartValkey(t, "--maxmemory", "4mb", "--maxmemory-policy", "noeviction")
	cfg := testConfig(t)
	cfg.Backend, cfg.HotCache = "valkey://"+server.Addr+patient, 0
	cfg.Eviction = policy.None
	c := dial(t, start(t, cfg))
	value := strings.Repeat("x", 30_000)
	set := func(i int) string {
		c.send(fmt.Sprintf("set k%d 0 0 %d\r\n%s\r\n", i, len(value), value))
		return c.line()
	}
	stored, answer := 0, "STORED"
	for ; answer == "STORED" && stored < 1000; stored++ {
		answer = set(stored)
	}
	if stored < 10 || !strings.HasPrefix(answer, "SERVER_ERROR") {
		t.Fatalf("after %d sets: %q", stored, answer)
	}
	if got := c.get("k0"); string(got) != value {
		t.Errorf("%d bytes of what was stored before", len(got))
	}
	c.ask("flush_all\r\n", "OK\r\n")
	for end := time.Now().Add(attunetest.Patience); set(0) != "STORED"; time.Sleep(10 * time.Millisecond) {
		if time.Now().After(end) {
			t.Fatal("no room after a flush")
		}
	}
}
