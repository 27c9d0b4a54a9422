package valkey_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/attunekv/attune/kvadapter/internal/kvtest"
	"github.com/attunekv/attune/lab/testbed"
	"github.com/attunekv/attune/test/attunetest"
)

func TestValkeyNameWithSeveralAddresses(t *testing.T) {
	first := attunetest.StartValkey(t)
	addr, port := kvtest.SecondLoopback(t, first.Addr)
	path, err := testbed.FindValkey()
	if err != nil {
		t.Fatal(err)
	}
	second, err := testbed.StartValkey(path, addr, t.TempDir())
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = second.Kill() })
	b := kvtest.OpenValkey(t, "valkey://cache.example.:"+port+"?timeout=2m")
	names := kvtest.ResolveToBoth(t, b)
	for i := range 4 {
		attunetest.Eventually(t, "it reads its writes", func() bool { return kvtest.ReadsItsWrites(t.Context(), b, fmt.Sprint(i)) == nil })
		names.Lead("127.0.0.2", "127.0.0.1")
		if _, err := first.Do("CLIENT KILL TYPE normal"); err != nil {
			t.Fatal(err)
		}
	}
	if size, err := second.Do("DBSIZE"); err != nil || strings.Trim(size, ":\r\n") != "0" {
		t.Fatalf("the second server has %q keys, %v", size, err)
	}
	if _, err := first.Do("REPLICAOF 127.0.0.2 " + port); err != nil {
		t.Fatal(err)
	}
	attunetest.Eventually(t, "it has left the replica", func() bool { return kvtest.ReadsItsWrites(t.Context(), b, "after") == nil })
}
