package memcached_test

import (
	"strings"
	"sync"
	"testing"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/internal/resource/limits"
	"github.com/attunekv/attune/kvadapter"
	"github.com/attunekv/attune/kvadapter/internal/kvtest"
	"github.com/attunekv/attune/test/attunetest"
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
	b := openSharing(t, kvadapter.ServerFiles(0, 0), addr)
	large := kvtest.Record(1, strings.Repeat("v", kvadapter.Large))
	var calls sync.WaitGroup
	for range 100 {
		calls.Go(func() {
			if err := b.Put(t.Context(), kvtest.Key("k"), large); err != nil {
				t.Error(err)
			}
		})
	}
	calls.Wait()
	if dials := kvtest.Stat(t, b, "server_0_dials"); dials > limits.FilesPerServer {
		t.Errorf("%d connections", dials)
	}
}

func TestSmallAndLargeReadsKeepTheirConnections(t *testing.T) {
	_, addr := startMemcached(t)
	b := openSharing(t, kvadapter.ServerFiles(100, 0), addr)
	for i := range 100 {
		large := i%2 == 0
		b.(kvadapter.Batcher).GetMulti(t.Context(), []attune.Key{kvtest.Key("k")}, large, make([]kvadapter.Record, 1), make([]error, 1))
	}
	if dials := kvtest.Stat(t, b, "server_0_dials"); dials != 2 {
		t.Errorf("%d connections", dials)
	}
}

// Calls to a paused server stay in flight, so that they can be counted.
func TestBusyServersBorrowFilesAndReadsKeepTheirOwn(t *testing.T) {
	t.Parallel()
	const servers, common = 6, 10
	files := kvadapter.ServerFiles(servers*limits.FilesPerServer+common, 2)
	first, second := attunetest.StartMemcached(t), attunetest.StartMemcached(t)
	a, b := openSharing(t, files, first.Addr), openSharing(t, files, second.Addr)
	openSharing(t, files, "/unused/a,/unused/b,/unused/c,/unused/d")
	large := kvtest.Record(1, strings.Repeat("v", kvadapter.Large))
	kvtest.MustPut(t, a, "small", kvtest.Record(1, "v"))
	var calls sync.WaitGroup
	put := func(to kvadapter.Backend) { calls.Go(func() { kvtest.MustPut(t, to, "k", large) }) }

	first.Pause()
	for range 100 {
		put(a)
	}
	attunetest.Eventually(t, "writes have all common files", func() bool { return kvtest.Stat(t, a, "server_0_busy") == common+1 })
	calls.Go(func() { kvtest.MustGet(t, a, "small", kvtest.Record(1, "v")) })
	attunetest.Eventually(t, "a read passes the writes that wait", func() bool { return kvtest.Stat(t, a, "server_0_busy") == common+2 })
	kvtest.MustPut(t, b, "k", large)
	kvtest.MustGet(t, b, "k", large)
	first.Resume()
	calls.Wait()

	second.Pause()
	attunetest.Eventually(t, "the files go to the server that is busy now", func() bool {
		put(b)
		return kvtest.Stat(t, b, "server_0_busy") == common+1
	})
	second.Resume()
	calls.Wait()
}

func TestLoopsYieldTheirFilesToFurtherServers(t *testing.T) {
	t.Parallel()
	_, addr := startMemcached(t)
	files := kvadapter.ServerFiles(16, 2) // enough for one loop at each of two servers
	b := openSharing(t, files, addr)
	other := openSharing(t, files, "/unused/a").(kvadapter.Fleet)
	first, second := newTestLoop(t, addr), newTestLoop(t, addr)
	first.backend, second.backend = b, b
	kvtest.MustPut(t, b, "k", kvtest.Record(1, "v"))
	first.await(first.send("k"), "v")
	for range 100 {
		if second.takes("k") {
			t.Fatal("a second loop has a connection")
		}
		kvtest.MustGet(t, b, "k", kvtest.Record(1, "v"))
	}

	reload := func(servers string) {
		if err := other.Reconfigure("memcached://" + servers); err != nil {
			t.Fatal(err)
		}
	}
	reload("/unused/a,/unused/b")
	attunetest.Eventually(t, "the loop is woken", func() bool { return len(first.poll()) > 0 })
	first.await(first.send("k"), "retry")
	kvtest.MustGet(t, b, "k", kvtest.Record(1, "v"))

	reload("/unused/b")
	second.await(second.send("k"), "v")
}
