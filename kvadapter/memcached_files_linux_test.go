package kvadapter_test

import (
	"strings"
	"sync"
	"testing"

	"github.com/attunekv/attune/internal/tests/attunetest"
	"github.com/attunekv/attune/kvadapter"
)

func openSharing(t *testing.T, files kvadapter.Option, addr string) kvadapter.Backend {
	b, err := kvadapter.Open("memcached://"+addr+"?timeout=2m", files)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { b.Close() })
	return b
}

func TestCallsStayWithinTheirServersShare(t *testing.T) {
	_, addr := startMemcached(t)
	b := openSharing(t, kvadapter.ServerFiles(0), addr)
	large := mrec(1, strings.Repeat("v", kvadapter.Large))
	var calls sync.WaitGroup
	for range 100 {
		calls.Go(func() {
			if err := b.Put(t.Context(), mkey("k"), large); err != nil {
				t.Error(err)
			}
		})
	}
	calls.Wait()
	if dials := mstat(t, b, "server_0_dials"); dials > kvadapter.LeastServerFiles {
		t.Errorf("%d connections", dials)
	}
}

func TestLoopsYieldTheirFilesToFurtherServers(t *testing.T) {
	t.Parallel()
	_, addr := startMemcached(t)
	files := kvadapter.ServerFiles(16) // enough for one loop at each of two servers
	b := openSharing(t, files, addr)
	other := openSharing(t, files, "/unused/a").(kvadapter.Fleet)
	first, second := newTestLoop(t, addr), newTestLoop(t, addr)
	first.backend, second.backend = b, b
	mustPut(t, b, "k", mrec(1, "v"))
	first.await(first.send("k"), "v")
	for range 100 {
		if second.takes("k") {
			t.Fatal("a second loop has a connection")
		}
		mustGet(t, b, "k", mrec(1, "v"))
	}

	reload := func(servers string) {
		if err := other.Reconfigure("memcached://" + servers); err != nil {
			t.Fatal(err)
		}
	}
	reload("/unused/a,/unused/b")
	attunetest.Eventually(t, "the loop is woken", func() bool { return len(first.poll()) > 0 })
	first.await(first.send("k"), "retry")
	mustGet(t, b, "k", mrec(1, "v"))

	reload("/unused/b")
	second.await(second.send("k"), "v")
}
