package kvadapter_test

import (
	"bufio"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/bradfitz/gomemcache/memcache"

	"github.com/attunekv/attune/internal/tests/attunetest"
	"github.com/attunekv/attune/kvadapter"
)

func (m managed) measure() kvadapter.Measurement {
	m.t.Helper()
	got, err := m.Measure(m.t.Context(), 0)
	if err != nil {
		m.t.Fatal(err)
	}
	return got
}

// filler keeps records of one size within a number of bytes, by deleting random ones.
type filler struct {
	managed
	rec  kvadapter.Record
	keys []string
	next int
}

// fill writes records that cost total bytes.
func (f *filler) fill(total, within int64) {
	f.t.Helper()
	cost := f.Cost()(len("key:00000000"), len(f.rec.Value))
	batch := min(max(512<<10/cost, 1), 500)
	for ; total > 0; total -= batch * cost {
		var deletes, puts []kvadapter.Write
		for (int64(len(f.keys))+batch)*cost > within {
			i, last := rand.IntN(len(f.keys)), len(f.keys)-1
			deletes = append(deletes, kvadapter.Write{Key: mkey(f.keys[i]), Delete: true})
			f.keys[i], f.keys = f.keys[last], f.keys[:last]
		}
		for range batch {
			key := fmt.Sprintf("key:%08d", f.next)
			f.next, f.keys = f.next+1, append(f.keys, key)
			puts = append(puts, kvadapter.Write{Key: mkey(key), Record: f.rec, Keep: time.Hour})
		}
		f.write(append(puts, deletes...)...)
	}
}

// Servers evict nothing within the capacity, and they do evict at a third more.
func TestCapacityIsWhatServersHold(t *testing.T) {
	attunetest.Slow(t)
	for name, start := range map[string]func(*testing.T) string{
		"memcached": func(t *testing.T) string { return memcachedURL(t, "-m", "32") },
		"valkey": func(t *testing.T) string {
			return "valkey://" + attunetest.StartValkey(t, "--maxmemory", "32mb", "--maxmemory-policy", "allkeys-random").Addr
		},
	} {
		for _, size := range []int{100, 4000, 100_000, 700_000} {
			t.Run(fmt.Sprint(name, " ", size), func(t *testing.T) {
				f := filler{managed: openManaged(t, start(t)), rec: mrec(1, strings.Repeat("v", size))}
				capacity := f.measure().Capacity
				f.fill(2*capacity, capacity)
				if got := f.measure(); got.Evictions != 0 || got.Resets != 0 {
					t.Fatalf("within %d bytes: %+v", capacity, got)
				}
				if name == "valkey" && size == 100 {
					return // the overhead of a key depends on the release, and Cost assumes the highest
				}
				f.fill(capacity/3, 2*capacity)
				if got := f.measure(); got.Evictions == 0 {
					t.Errorf("at a third more than %d bytes: %+v", capacity, got)
				}
			})
		}
	}
}

// tell sends memcached a command, and returns the lines of its response before OK or END.
func tell(t *testing.T, server *attunetest.Memcached, command string) (lines []string) {
	t.Helper()
	nc := server.Dial()
	defer nc.Close()
	fmt.Fprintf(nc, "%s\r\nquit\r\n", command)
	for in := bufio.NewScanner(nc); in.Scan(); lines = append(lines, in.Text()) {
		if in.Text() == "OK" || in.Text() == "END" {
			return lines
		}
	}
	t.Fatalf("%s: %q", command, lines)
	return nil
}

func TestCostIsTheChunksThatMemcachedUses(t *testing.T) {
	attunetest.Slow(t)
	t.Parallel()
	for _, args := range [][]string{nil, {"-C"}, {"-f", "1.08", "-n", "70"}, {"-f", "2"}} {
		server := attunetest.StartMemcached(t, append(args, "-m", "256", "-I", "2m")...)
		m := openManaged(t, "memcached://"+server.Addr)
		m.measure()
		var want, used, perPage int64
		for size := 0; size < 2_000_000; size += 1 + size/8 {
			for _, key := range []string{fmt.Sprint(size), fmt.Sprintf("%0253d", size)} {
				mustPut(t, m, key, mrec(1, strings.Repeat("v", size)))
				want += m.Cost()(len(key), size)
			}
		}
		for _, line := range tell(t, server, "stats slabs") {
			var class, n int64
			var name string
			fmt.Sscanf(line, "STAT %d:%s %d", &class, &name, &n)
			switch name {
			case "chunks_per_page":
				perPage = n
			case "used_chunks":
				used += n * (1 << 20 / perPage)
			}
		}
		if used != want {
			t.Errorf("with %q the records take %d bytes, and cost %d", args, used, want)
		}
	}
}

func TestMeasureFollowsMemcached(t *testing.T) {
	t.Parallel()
	server := attunetest.StartMemcached(t, "-m", "64", "-I", "4m")
	tell(t, server, "flush_all")
	m := openManaged(t, "memcached://"+server.Addr)
	check := func(when string, capacity, resets int64) {
		t.Helper()
		if got := m.measure(); got.Capacity != capacity || got.Resets != resets || !got.ReportsResets {
			t.Errorf("%s: %+v; want a capacity of %d and %d resets", when, got, capacity, resets)
		}
	}
	check("at first", 57<<20, 0)
	if err := m.Takes(mkey("k"), 2<<20); err != nil {
		t.Error(err)
	}
	tell(t, server, "cache_memlimit 128")
	tell(t, server, "flush_all")
	if got, _ := m.Measure(t.Context(), time.Hour); got.Resets != 0 {
		t.Error("the server was asked again within maxAge")
	}
	check("after a flush and with more memory", 119<<20, 1)
	for resets := int64(2); resets <= 3; resets++ {
		server.Kill()
		if got, err := m.Measure(t.Context(), 0); err == nil || got.Capacity == 0 {
			t.Errorf("without the server: %+v, %v", got, err)
		}
		server.Start()
		check("after a restart", 57<<20, resets)
	}
	// The server has two of four slots, and one of the others is never reached.
	m.reconfigure(strings.Join([]string{memcachedURL(t, "-m", "64"), server.Addr, server.Addr, t.TempDir() + "/none"}, ","))
	if got, err := m.Measure(t.Context(), time.Hour); err == nil || got.Capacity != 114<<20*31/32 || got.Resets != 4 || got.ReportsResets {
		t.Errorf("with another list: %+v, %v", got, err)
	}
}

func TestMeasureFollowsValkey(t *testing.T) {
	t.Parallel()
	server := attunetest.StartValkey(t)
	m := openManaged(t, "valkey://cache@"+server.Addr+"?password_file="+addDocumentedUser(t, server, "cache", "secret"))
	if got := m.measure(); got != (kvadapter.Measurement{ReportsResets: true}) {
		t.Errorf("without a limit: %+v", got)
	}
	mustFail(t, m.probe("k", mrec(1, "v")), kvadapter.ErrNotFound)
	say(t, server, "CONFIG SET maxmemory 64mb")
	say(t, server, "FLUSHDB")
	if got := m.measure(); got.Capacity < 48<<20 || got.Capacity > 60<<20 || got.Resets != 1 {
		t.Errorf("after a flush and with a limit: %+v", got)
	}
}

func TestProbeReadsOnlyRecordsWithoutADigest(t *testing.T) {
	t.Parallel()
	server := attunetest.StartMemcached(t)
	m, rec := openManaged(t, "memcached://"+server.Addr), mrec(1, "v")
	mustPut(t, m, "new", rec)
	client := memcache.New(server.Addr)
	client.Timeout = 2 * time.Minute
	defer client.Close()
	item, err := client.Get("new")
	if err != nil {
		t.Fatal(err)
	}
	if err := client.Set(&memcache.Item{Key: "old", Value: item.Value}); err != nil {
		t.Fatal(err)
	}
	var reads []string
	hooks := connHooks{beforeWrite: func(request string) {
		if key, ok := strings.CutPrefix(request, "gets "); ok {
			reads = append(reads, strings.TrimSpace(key))
		}
	}}
	m = openManaged(t, "memcached://"+server.Addr, hooks.option())
	for _, key := range []string{"new", "old"} {
		if err := m.probe(key, rec); err != nil {
			t.Errorf("%s: %v", key, err)
		}
		mustFail(t, m.probe(key, mrec(2, "v")), kvadapter.ErrNotFound)
		mustFail(t, m.probe(key, mrec(1, "longer")), kvadapter.ErrNotFound)
	}
	dials, gets := mstat(t, m.Managed, "server_0_dials"), mstat(t, m.Managed, "server_0_gets")
	if fmt.Sprint(reads) != "[old old]" || dials != 1 || gets != 0 {
		t.Errorf("it read %q, and counted %d dials and %d gets", reads, dials, gets)
	}
}

func TestProxyIsNotAskedAgainForWhatItRejects(t *testing.T) {
	t.Parallel()
	l, rejected := listen(t), new(atomic.Int64)
	serveEach(t, l, func(nc net.Conn) {
		for in := bufio.NewScanner(nc); in.Scan() && strings.HasPrefix(in.Text(), "gets "); {
			io.WriteString(nc, "END\r\n")
		}
		rejected.Add(1)
	})
	m := openManaged(t, "memcached://"+l.Addr().String())
	round := func() int64 {
		got := m.measure()
		if got != (kvadapter.Measurement{ItemLimit: got.ItemLimit}) || got.ItemLimit.Bytes != 1<<20 { // the limit that is assumed
			t.Errorf("measured %+v", got)
		}
		mustFail(t, m.probe("k", mrec(1, "v")), kvadapter.ErrNotFound)
		return rejected.Load()
	}
	if first, second := round(), round(); first != second {
		t.Errorf("it rejected %d commands, and then %d more", first, second-first)
	}
}

func TestDeletionsAreSentBeforePuts(t *testing.T) {
	t.Parallel()
	var first atomic.Pointer[string]
	hooks := connHooks{beforeWrite: func(request string) { first.CompareAndSwap(nil, &request) }}
	m := openManaged(t, memcachedURL(t), hooks.option())
	for _, size := range []int{1, kvadapter.Large} {
		m.write(kvadapter.Write{Key: mkey("new"), Record: mrec(1, strings.Repeat("v", size))}, kvadapter.Write{Key: mkey("old"), Delete: true})
		if request := *first.Swap(nil); !strings.HasPrefix(request, "delete old") {
			t.Errorf("with a value of %d bytes the first request is %.40q", size, request)
		}
	}
}

func TestGetLinesFitElastiCacheServerless(t *testing.T) {
	t.Parallel()
	var sent strings.Builder
	hooks := connHooks{beforeWrite: func(request string) { sent.WriteString(request) }}
	m := openManaged(t, memcachedURL(t), hooks.option())
	var keys []string
	for i := range 200 {
		keys = append(keys, fmt.Sprintf("%0250d", i))
	}
	multi(t.Context(), m, keys...)
	if line, _, _ := strings.Cut(sent.String(), "\n"); len(line) >= 16_000 || len(line) < 1000 {
		t.Errorf("the first line has %d bytes", len(line))
	}
}

func TestDeleteInherited(t *testing.T) {
	t.Parallel()
	for _, spec := range []string{memcachedURL(t), "valkey://" + attunetest.StartValkey(t).Addr} {
		m := openManaged(t, spec)
		for key, gen := range map[string]uint32{"own": 7, "resharded": 8, "earlier": 99, "earlier and hashed": 99} {
			mustPut(t, m, key, kvadapter.Record{Stamp: kvadapter.Stamp{Gen: gen, Version: 10}})
		}
		mustPut(t, m, "last", kvadapter.Record{Stamp: kvadapter.Stamp{Gen: 99, Version: 30}})
		for _, c := range []struct {
			start kvadapter.Stamp
			left  int64
		}{{kvadapter.Stamp{Gen: 7, Version: 20}, 5}, {kvadapter.Stamp{Gen: 7, Version: 40}, 2}} {
			if err := m.Managed.(kvadapter.Inheritor).DeleteInherited(t.Context(), c.start, func(int64) {}); err != nil {
				t.Fatal(err)
			}
			if list, err := listed(t, m.Managed); int64(len(list)) != c.left || err != nil {
				t.Errorf("%s after a start at %v: %d records are left, want %d; %v", spec, c.start, len(list), c.left, err)
			}
		}
	}
}
