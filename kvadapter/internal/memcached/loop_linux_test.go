package memcached_test

import (
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/attunekv/attune/kvadapter"
	"github.com/attunekv/attune/kvadapter/internal/kvtest"
	"github.com/attunekv/attune/test/attunetest"
)

// testLoop drives a LoopReader as an event loop does. Gets time out only when the test calls Expire.
type testLoop struct {
	*kvadapter.LoopReader
	t       *testing.T
	epoll   int
	backend kvadapter.Backend
}

func newTestLoop(t *testing.T, servers ...string) testLoop {
	epoll, err := unix.EpollCreate1(unix.EPOLL_CLOEXEC)
	if err != nil {
		t.Fatal(err)
	}
	l := testLoop{kvadapter.NewLoopReader(epoll), t, epoll, kvtest.OpenMemcached(t, strings.Join(servers, ","), "?timeout=2m")}
	t.Cleanup(func() {
		l.Close()
		unix.Close(epoll)
	})
	return l
}

// loopOutcome is the value or the error of a get, or "retry". It is empty while the get waits.
type loopOutcome string

func (o *loopOutcome) Retry(int) { *o += "retry" }

func (o *loopOutcome) Receive(_ int, rec kvadapter.Record, err error) {
	*o += loopOutcome(rec.Value)
	if err != nil {
		*o += loopOutcome(err.Error())
	}
}

// send sends a get as soon as the reader has a connection for it.
func (l testLoop) send(key string) *loopOutcome {
	o := new(loopOutcome)
	attunetest.Eventually(l.t, "the reader takes a get", func() bool { return l.Get(l.backend, kvtest.Key(key), 1, o, 0) })
	l.Send()
	return o
}

func (l testLoop) takes(key string) bool {
	return l.Get(l.backend, kvtest.Key(key), 1, new(loopOutcome), 0)
}

func (l testLoop) poll() []unix.EpollEvent {
	events := make([]unix.EpollEvent, 8)
	n, _ := unix.EpollWait(l.epoll, events, 10)
	return events[:max(n, 0)]
}

func (l testLoop) await(o *loopOutcome, want string) {
	l.t.Helper()
	attunetest.Eventually(l.t, "the get ends", func() bool {
		for _, event := range l.poll() {
			l.Receive(int(event.Fd))
		}
		return *o != ""
	})
	if string(*o) != want {
		l.t.Fatalf("got %.100q, want %.100q", *o, want)
	}
}

func TestLoopReaderReadsSmallRecords(t *testing.T) {
	_, addr := startMemcached(t)
	l := newTestLoop(t, addr)
	key, longest := strings.Repeat("no text ", 31), strings.Repeat("v", kvadapter.Large-1)
	kvtest.MustPut(t, l.backend, key, kvtest.Record(1, longest))
	var all []*loopOutcome
	for range 20 { // more than one read takes
		all = append(all, l.send(key))
	}
	l.await(l.send("absent"), kvadapter.ErrNotFound.Error())
	for _, o := range all {
		l.await(o, longest)
	}
	if gets, hits := kvtest.Stat(t, l.backend, "server_0_gets"), kvtest.Stat(t, l.backend, "server_0_hits"); gets != 21 || hits != 20 {
		t.Errorf("%d gets and %d hits are counted", gets, hits)
	}
	kvtest.MustPut(t, l.backend, key, kvtest.Record(2, longest+longest))
	l.await(l.send(key), "retry")
}

func TestLoopReaderWithAServerThatHangs(t *testing.T) {
	hung, addr := startMemcached(t)
	_, other := startMemcached(t)
	servers := []string{addr, other}
	l := newTestLoop(t, servers...)
	stuck, fine := on(t, servers, 0, 1)[0], on(t, servers, 1, 1)[0]
	kvtest.MustPut(t, l.backend, fine, kvtest.Record(1, "v"))
	hung.Pause()
	defer hung.Resume()
	first, second := l.send(stuck), l.send(stuck)
	for n := 0; l.takes(stuck); n++ {
		if n == 1000 {
			t.Fatal("the gets that wait have no bound")
		}
	}
	l.await(l.send(fine), "v")
	l.Expire(l.Deadline().Add(-time.Second))
	if *first != "" {
		t.Fatalf("before its time: %s", *first)
	}
	l.Expire(l.Deadline())
	l.await(first, "backend "+addr+": backend unavailable: no answer within 2m0s")
	l.await(second, "retry")
	if kvtest.Stat(t, l.backend, "server_0_timeouts") != 1 || !l.Deadline().IsZero() {
		t.Errorf("deadline %v, and %v", l.Deadline(), l.backend.(kvadapter.Statter).Stats())
	}
}

func TestLoopReaderBlamesNoServerForItsOwnPause(t *testing.T) {
	_, addr := startMemcached(t)
	l := newTestLoop(t, addr)
	o := l.send("absent")
	attunetest.Eventually(t, "the response arrives", func() bool { return len(l.poll()) > 0 })
	l.Expire(time.Now().Add(time.Hour))
	l.await(o, kvadapter.ErrNotFound.Error())
}

func TestLoopReaderFollowsARestart(t *testing.T) {
	t.Parallel()
	server, addr := startMemcached(t)
	l := newTestLoop(t, addr)
	l.await(l.send("k"), kvadapter.ErrNotFound.Error())
	server.Kill()
	server.Start()
	l.await(l.send("k"), "retry")
	kvtest.MustPut(t, l.backend, "k", kvtest.Record(1, "v"))
	l.await(l.send("k"), "v")
}

func TestLoopReaderLeavesMovingRecordsAlone(t *testing.T) {
	_, old := startMemcached(t)
	_, next := startMemcached(t)
	l := newTestLoop(t, old)
	release := l.backend.(kvadapter.Managed).Pin()
	o := l.send("k")
	if err := l.backend.(kvadapter.Fleet).Reconfigure("memcached://" + next + "?timeout=2m"); err != nil {
		t.Fatal(err)
	}
	l.await(o, "retry")
	release()
	kvtest.MustPut(t, l.backend, "k", kvtest.Record(1, "v"))
	l.await(l.send("k"), "v")

	defer l.backend.(kvadapter.Managed).Pin()()
	if err := l.backend.(kvadapter.Fleet).Reconfigure("memcached://" + next + "," + old + "?timeout=2m"); err != nil {
		t.Fatal(err)
	}
	if l.takes(on(t, []string{next, old}, 0, 1)[0]) {
		t.Error("it would ask only the current server")
	}
}

func TestLoopReaderGivesUpTheLastConnection(t *testing.T) {
	server := attunetest.StartMemcached(t, "-c", "40")
	l := newTestLoop(t, server.Addr)
	l.await(l.send("k"), kvadapter.ErrNotFound.Error())
	crowd(t, server.Addr, 0)
	kvtest.MustPut(t, l.backend, "k", kvtest.Record(1, "v"))
	kvtest.MustGet(t, l.backend, "k", kvtest.Record(1, "v"))
}
