package kvadapter_test

import (
	"cmp"
	"errors"
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"
	"time"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/kvadapter"
	"github.com/attunekv/attune/kvadapter/internal/kvtest"
	"github.com/attunekv/attune/test/attunetest"
)

// move does what a replica does for each record after a change of the list.
func move(t *testing.T, m kvtest.Managed, key string, rec kvadapter.Record) {
	t.Helper()
	if m.ProbeOne(key, rec) != nil {
		m.MustWrite(kvadapter.Write{Key: kvtest.Key(key), Record: rec, Kind: kvadapter.Move})
	}
}

// mustHold checks that reads, renewals and listings find exactly these records.
func mustHold(t *testing.T, m kvtest.Managed, want map[string]kvadapter.Record) {
	t.Helper()
	for key, rec := range want {
		kvtest.MustGet(t, m, key, rec)
		m.MustWrite(kvadapter.Write{Key: kvtest.Key(key), Kind: kvadapter.Renew, Keep: time.Hour})
	}
	keys, records := 0, 0
	err := cmp.Or(
		m.Keys(t.Context(), func([]byte) bool { keys++; return true }),
		m.Scan(t.Context(), func([]byte, kvadapter.Stamp, int) bool { records++; return true }))
	if err != nil || keys != len(want) || records != len(want) {
		t.Fatalf("%d keys and %d records are listed, %v; want %d", keys, records, err, len(want))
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
	m, want := kvtest.OpenManaged(t, scheme+lists[0]), make(map[string]kvadapter.Record)
	release := m.Pin()
	for round := range attune.Version(24) {
		m.MustReconfigure(scheme + lists[random.IntN(len(lists))])
		for i := range 40 {
			key := fmt.Sprint("key", strings.Repeat(" ", i%2), i)
			switch rec, exists := want[key]; random.IntN(8) {
			case 0, 1:
				want[key] = kvtest.Record(round, key)
				kvtest.MustPut(t, m, key, want[key])
			case 2:
				delete(want, key)
				m.MustWrite(kvadapter.Write{Key: kvtest.Key(key), Kind: kvadapter.Delete})
				kvtest.MustMiss(t, m, key)
			case 3, 4:
				if exists {
					m.MustWrite(kvadapter.Write{Key: kvtest.Key(key), Record: rec, Kind: kvadapter.Move})
				}
			}
		}
		if round%4 == 3 {
			next := m.Pin()
			for key, rec := range want {
				move(t, m, key, rec)
			}
			release()
			release = next
		}
		mustHold(t, m, want)
	}
	if m.Measured().Moving {
		t.Error("Moving is set after the last move")
	}
}

func TestCallsThatOverlapAMove(t *testing.T) {
	t.Parallel()
	var hooks kvtest.ConnHooks
	a, b, rec := kvtest.MemcachedURL(t), kvtest.MemcachedURL(t), kvtest.Record(1, "v")
	m := kvtest.OpenManaged(t, a, hooks.Option())
	release := m.Pin()
	kvtest.MustPut(t, m, "k", rec)

	// The list changes, and the record moves, while a read is on its way.
	hooks.Before("get", 1, func() { m.MustReconfigure(b); move(t, m, "k", rec) })
	kvtest.MustGet(t, m, "k", rec)

	// The record moves between the reads at its two places.
	m.MustReconfigure(a)
	hooks.Before("get", 2, func() { move(t, m, "k", rec) })
	kvtest.MustGet(t, m, "k", rec)

	// The source of a move is the current server again before the record is deleted there.
	m.MustReconfigure(b)
	hooks.Before("delete", 1, func() { m.MustReconfigure(a) })
	move(t, m, "k", rec)
	release()
	kvtest.MustGet(t, m, "k", rec)
}

func TestLastReleaseClosesFormerServers(t *testing.T) {
	t.Parallel()
	var hooks kvtest.ConnHooks
	a := kvtest.MemcachedURL(t)
	m := kvtest.OpenManaged(t, a, hooks.Option())
	first, second := m.Pin(), m.Pin()
	m.MustReconfigure(a + "?max_idle=3")
	if got := m.MustMeasure(); got.Moving || got.Resets != 0 {
		t.Errorf("after a change of options: %+v", got)
	}
	kvtest.MustPut(t, m, "k", kvtest.Record(1, "v"))
	m.MustReconfigure(kvtest.MemcachedURL(t))
	defer m.Pin()()
	first()
	first()
	if got := m.Measured(); !got.Moving || got.Resets != 1 || hooks.Open.Load() == 0 {
		t.Errorf("with one pin left: %+v, %d connections", got, hooks.Open.Load())
	}
	second()
	if got := m.Measured(); got.Moving || hooks.Open.Load() != 0 {
		t.Errorf("after the last release: %+v, %d connections", got, hooks.Open.Load())
	}
	kvtest.MustMiss(t, m, "k")
}

func TestFailuresDuringAMove(t *testing.T) {
	t.Parallel()
	former, rec := attunetest.StartMemcached(t, "-I", "2m"), kvtest.Record(1, strings.Repeat("v", 1<<20))
	m := kvtest.OpenManaged(t, "memcached://"+former.Addr)
	defer m.Pin()()
	kvtest.MustPut(t, m, "k", rec)
	m.MustReconfigure(kvtest.MemcachedURL(t))
	kvtest.MustFail(t, kvadapter.WriteOne(t.Context(), m, kvadapter.Write{Key: kvtest.Key("k"), Record: rec, Kind: kvadapter.Move}), kvadapter.ErrTooLarge)
	kvtest.MustGet(t, m, "k", rec)

	former.Kill()
	_, err := m.Get(t.Context(), kvtest.Key("k"), nil)
	kvtest.MustFail(t, err, kvadapter.ErrUnavailable, former.Addr)
	kvtest.MustPut(t, m, "new", kvtest.Record(2, "v"))
	kvtest.MustGet(t, m, "new", kvtest.Record(2, "v"))
	kvtest.MustMiss(t, m, "k") // after three failures it counts as down
	mustHold(t, m, map[string]kvadapter.Record{"new": kvtest.Record(2, "v")})
}

func TestAFailingServerThatStaysListedLosesNothingInAMove(t *testing.T) {
	t.Parallel()
	stays := attunetest.StartMemcached(t)
	m := kvtest.OpenManaged(t, "memcached://"+stays.Addr)
	defer m.Pin()()
	m.MustReconfigure("memcached://" + stays.Addr + "," + attunetest.StartMemcached(t).Addr)
	key := kvtest.Key("k")
	for m.Server(key) == 0 {
		key = kvtest.Key(string(key.Text) + "k")
	}
	stays.Kill()
	for range 5 { // after three failures it counts as down
		_, err := m.Get(t.Context(), key, nil)
		kvtest.MustFail(t, err, kvadapter.ErrUnavailable, stays.Addr)
		kvtest.MustFail(t, kvadapter.WriteOne(t.Context(), m, kvadapter.Write{Key: key, Kind: kvadapter.Renew, Keep: time.Hour}), kvadapter.ErrUnavailable, stays.Addr)
	}
	kvtest.MustPut(t, m, string(key.Text), kvtest.Record(2, "v"))
	kvtest.MustGet(t, m, string(key.Text), kvtest.Record(2, "v"))
}

func TestLeftoversOnANewServerHideNoRecord(t *testing.T) {
	t.Parallel()
	next, rec := kvtest.MemcachedURL(t), kvtest.Record(5, "v")
	m, earlier := kvtest.OpenManaged(t, kvtest.MemcachedURL(t)), kvtest.OpenManaged(t, next)
	defer m.Pin()()
	leftovers := map[string]kvadapter.Record{"version": kvtest.Record(4, "v"), "cluster": {Stamp: kvadapter.Stamp{Gen: 99, Version: 6}}}
	for key, leftover := range leftovers {
		kvtest.MustPut(t, earlier, key, leftover)
		kvtest.MustPut(t, m, key, rec)
	}
	m.MustReconfigure(next)
	for key := range leftovers {
		if err := m.ProbeOne(key, rec); !errors.Is(err, kvadapter.ErrNotFound) {
			t.Errorf("probe of %s: %v", key, err)
		}
		kvtest.MustGet(t, m, key, rec)
	}
}

func TestFormerListsAreBounded(t *testing.T) {
	dir := t.TempDir()
	list := func(i int) string { return fmt.Sprintf("memcached://%s/%d", dir, i) }
	m := kvtest.OpenManaged(t, list(0))
	release := m.Pin()
	for i := range 8 {
		m.MustReconfigure(list(i + 1))
	}
	err := m.Managed.(kvadapter.Fleet).Reconfigure(list(9))
	if err == nil || !strings.Contains(err.Error(), "8 former lists") || m.Measured().Resets != 8 {
		t.Errorf("a ninth change: %v, %+v", err, m.Measured())
	}
	m.MustReconfigure(list(0)) // going back adds no list
	release()
	m.MustReconfigure(list(9))
}
