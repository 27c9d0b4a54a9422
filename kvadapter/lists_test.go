package kvadapter_test

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/internal/tests/attunetest"
	"github.com/attunekv/attune/kvadapter"
)

// managed is a memcached or Valkey backend, with helpers that fail its test.
type managed struct {
	kvadapter.Managed
	t *testing.T
}

// patient adds a timeout to a URL, so that a slow machine fails no test.
func patient(spec string) string {
	if strings.Contains(spec, "?") {
		return spec + "&timeout=2m"
	}
	return spec + "?timeout=2m"
}

func openManaged(t *testing.T, spec string, opts ...kvadapter.Option) managed {
	t.Helper()
	b, err := kvadapter.Open(patient(spec), opts...)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { b.Close() })
	return managed{b.(kvadapter.Managed), t}
}

func (m managed) reconfigure(spec string) {
	m.t.Helper()
	if err := m.Managed.(kvadapter.Fleet).Reconfigure(patient(spec)); err != nil {
		m.t.Error(err)
	}
}

func (m managed) write(writes ...kvadapter.Write) {
	m.t.Helper()
	errs := make([]error, len(writes))
	m.WriteMulti(m.t.Context(), writes, errs)
	if err := cmp.Or(errs...); err != nil {
		m.t.Fatal(err)
	}
}

func (m managed) probe(key string, rec kvadapter.Record) error {
	errs := make([]error, 1)
	m.Probe(m.t.Context(), []kvadapter.Expected{{Key: mkey(key), Stamp: rec.Stamp, Size: len(rec.Value)}}, errs)
	return errs[0]
}

// move does what a replica does for each record after a change of the list.
func (m managed) move(key string, rec kvadapter.Record) {
	m.t.Helper()
	if m.probe(key, rec) != nil {
		m.write(kvadapter.Write{Key: mkey(key), Record: rec, Move: true})
	}
}

// mustHold checks that reads, renewals and listings find exactly these records.
func (m managed) mustHold(want map[string]kvadapter.Record) {
	m.t.Helper()
	for key, rec := range want {
		mustGet(m.t, m, key, rec)
		m.write(kvadapter.Write{Key: mkey(key), Renew: true, Keep: time.Hour})
	}
	keys, records := 0, 0
	err := cmp.Or(
		m.Keys(m.t.Context(), func([]byte) bool { keys++; return true }),
		m.Scan(m.t.Context(), func([]byte, kvadapter.Stamp, int) bool { records++; return true }))
	if err != nil || keys != len(want) || records != len(want) {
		m.t.Fatalf("%d keys and %d records are listed, %v; want %d", keys, records, err, len(want))
	}
}

func anotherName(addr string) string { return strings.Replace(addr, ":", ":0", 1) }

func TestChangesOfTheListLoseNothing(t *testing.T) {
	attunetest.Slow(t)
	t.Parallel()
	t.Run("memcached", func(t *testing.T) {
		a, b, c := attunetest.StartMemcached(t).Addr, attunetest.StartMemcached(t).Addr, attunetest.StartMemcached(t).Addr
		changeAtRandom(t, "memcached://", a, a+","+b, b+","+a, a+","+b+","+c, c, anotherName(c), c+"?max_idle=3", b+","+b+","+anotherName(a))
	})
	t.Run("valkey", func(t *testing.T) {
		a, b := attunetest.StartValkey(t).Addr, attunetest.StartValkey(t).Addr
		changeAtRandom(t, "valkey://", a, b, anotherName(b), a+"/1", a+"?prefix=other:")
	})
}

// changeAtRandom changes among lists, often before all records have moved. Since lists return, a record that was left
// behind shows in a later listing.
func changeAtRandom(t *testing.T, scheme string, lists ...string) {
	seed := rand.Uint64()
	t.Log("seed", seed)
	random := rand.New(rand.NewPCG(seed, 0))
	m, want := openManaged(t, scheme+lists[0]), make(map[string]kvadapter.Record)
	release := m.Pin()
	for round := range attune.Version(24) {
		m.reconfigure(scheme + lists[random.IntN(len(lists))])
		for i := range 40 {
			key := fmt.Sprint("key", strings.Repeat(" ", i%2), i)
			switch rec, exists := want[key]; random.IntN(8) {
			case 0, 1:
				want[key] = mrec(round, key)
				mustPut(t, m, key, want[key])
			case 2:
				delete(want, key)
				m.write(kvadapter.Write{Key: mkey(key), Delete: true})
				mustMiss(t, m, key)
			case 3, 4:
				if exists {
					m.write(kvadapter.Write{Key: mkey(key), Record: rec, Move: true})
				}
			}
		}
		if round%4 == 3 {
			next := m.Pin()
			for key, rec := range want {
				m.move(key, rec)
			}
			release()
			release = next
		}
		m.mustHold(want)
	}
	if m.Measured().Moving {
		t.Error("Moving is set after the last move")
	}
}

// hookedConn calls a function before each write, and counts the open connections.
type hookedConn struct {
	net.Conn
	hooks *connHooks
}

type connHooks struct {
	open        atomic.Int64
	beforeWrite func(request string) // may be nil
}

func (h *connHooks) option() kvadapter.Option {
	return kvadapter.Dial(func(ctx context.Context, network, addr string) (net.Conn, error) {
		nc, err := new(net.Dialer).DialContext(ctx, network, addr)
		if err != nil {
			return nil, err
		}
		h.open.Add(1)
		return hookedConn{nc, h}, nil
	})
}

// before calls fn once, before the nth request that begins with a command.
func (h *connHooks) before(command string, n int, fn func()) {
	h.beforeWrite = func(request string) {
		if strings.HasPrefix(request, command) {
			n--
			if n == 0 {
				fn()
			}
		}
	}
}

func (c hookedConn) Write(p []byte) (int, error) {
	if c.hooks.beforeWrite != nil {
		c.hooks.beforeWrite(string(p))
	}
	return c.Conn.Write(p)
}

func (c hookedConn) Close() error {
	c.hooks.open.Add(-1)
	return c.Conn.Close()
}

func memcachedURL(t *testing.T, args ...string) string {
	return "memcached://" + attunetest.StartMemcached(t, args...).Addr
}

func TestCallsThatOverlapAMove(t *testing.T) {
	t.Parallel()
	var hooks connHooks
	a, b, rec := memcachedURL(t), memcachedURL(t), mrec(1, "v")
	m := openManaged(t, a, hooks.option())
	release := m.Pin()
	mustPut(t, m, "k", rec)

	// The list changes, and the record moves, while a read is on its way.
	hooks.before("get", 1, func() { m.reconfigure(b); m.move("k", rec) })
	mustGet(t, m, "k", rec)

	// The record moves between the reads at its two places.
	m.reconfigure(a)
	hooks.before("get", 2, func() { m.move("k", rec) })
	mustGet(t, m, "k", rec)

	// The source of a move is the current server again before the record is deleted there.
	m.reconfigure(b)
	hooks.before("delete", 1, func() { m.reconfigure(a) })
	m.move("k", rec)
	release()
	mustGet(t, m, "k", rec)
}

func TestLastReleaseClosesFormerServers(t *testing.T) {
	t.Parallel()
	var hooks connHooks
	a := memcachedURL(t)
	m := openManaged(t, a, hooks.option())
	first, second := m.Pin(), m.Pin()
	m.reconfigure(a + "?max_idle=3")
	if got := m.measure(); got.Moving || got.Resets != 0 {
		t.Errorf("after a change of options: %+v", got)
	}
	mustPut(t, m, "k", mrec(1, "v"))
	m.reconfigure(memcachedURL(t))
	defer m.Pin()()
	first()
	first()
	if got := m.Measured(); !got.Moving || got.Resets != 1 || hooks.open.Load() == 0 {
		t.Errorf("with one pin left: %+v, %d connections", got, hooks.open.Load())
	}
	second()
	if got := m.Measured(); got.Moving || hooks.open.Load() != 0 {
		t.Errorf("after the last release: %+v, %d connections", got, hooks.open.Load())
	}
	mustMiss(t, m, "k")
}

func TestFailuresDuringAMove(t *testing.T) {
	t.Parallel()
	former, rec := attunetest.StartMemcached(t, "-I", "2m"), mrec(1, strings.Repeat("v", 1<<20))
	m := openManaged(t, "memcached://"+former.Addr)
	defer m.Pin()()
	mustPut(t, m, "k", rec)
	m.reconfigure(memcachedURL(t))
	mustFail(t, kvadapter.WriteOne(t.Context(), m, kvadapter.Write{Key: mkey("k"), Record: rec, Move: true}), kvadapter.ErrTooLarge)
	mustGet(t, m, "k", rec)

	former.Kill()
	_, err := m.Get(t.Context(), mkey("k"), nil)
	mustFail(t, err, kvadapter.ErrUnavailable, former.Addr)
	mustPut(t, m, "new", mrec(2, "v"))
	mustGet(t, m, "new", mrec(2, "v"))
	mustMiss(t, m, "k") // after three failures it counts as down
	m.mustHold(map[string]kvadapter.Record{"new": mrec(2, "v")})
}

func TestAFailingServerThatStaysListedLosesNothingInAMove(t *testing.T) {
	t.Parallel()
	stays := attunetest.StartMemcached(t)
	m := openManaged(t, "memcached://"+stays.Addr)
	defer m.Pin()()
	m.reconfigure("memcached://" + stays.Addr + "," + attunetest.StartMemcached(t).Addr)
	key := mkey("k")
	for m.Server(key) == 0 {
		key = mkey(string(key.Text) + "k")
	}
	stays.Kill()
	for range 5 { // after three failures it counts as down
		_, err := m.Get(t.Context(), key, nil)
		mustFail(t, err, kvadapter.ErrUnavailable, stays.Addr)
		mustFail(t, kvadapter.WriteOne(t.Context(), m, kvadapter.Write{Key: key, Renew: true, Keep: time.Hour}), kvadapter.ErrUnavailable, stays.Addr)
	}
	mustPut(t, m, string(key.Text), mrec(2, "v"))
	mustGet(t, m, string(key.Text), mrec(2, "v"))
}

func TestLeftoversOnANewServerHideNoRecord(t *testing.T) {
	t.Parallel()
	next, rec := memcachedURL(t), mrec(5, "v")
	m, earlier := openManaged(t, memcachedURL(t)), openManaged(t, next)
	defer m.Pin()()
	leftovers := map[string]kvadapter.Record{"version": mrec(4, "v"), "cluster": {Stamp: kvadapter.Stamp{Gen: 99, Version: 6}}}
	for key, leftover := range leftovers {
		mustPut(t, earlier, key, leftover)
		mustPut(t, m, key, rec)
	}
	m.reconfigure(next)
	for key := range leftovers {
		if err := m.probe(key, rec); !errors.Is(err, kvadapter.ErrNotFound) {
			t.Errorf("probe of %s: %v", key, err)
		}
		mustGet(t, m, key, rec)
	}
}

func TestFormerListsAreBounded(t *testing.T) {
	dir := t.TempDir()
	list := func(i int) string { return fmt.Sprintf("memcached://%s/%d", dir, i) }
	m := openManaged(t, list(0))
	release := m.Pin()
	for i := range 8 {
		m.reconfigure(list(i + 1))
	}
	err := m.Managed.(kvadapter.Fleet).Reconfigure(list(9))
	if err == nil || !strings.Contains(err.Error(), "8 former lists") || m.Measured().Resets != 8 {
		t.Errorf("a ninth change: %v, %+v", err, m.Measured())
	}
	m.reconfigure(list(0)) // going back adds no list
	release()
	m.reconfigure(list(9))
}
