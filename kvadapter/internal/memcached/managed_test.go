package memcached_test

import (
	"bufio"
	"fmt"
	"io"
	"net"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/bradfitz/gomemcache/memcache"

	"github.com/attunekv/attune/kvadapter"
	"github.com/attunekv/attune/kvadapter/internal/kvtest"
	"github.com/attunekv/attune/test/attunetest"
)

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
		m := kvtest.OpenManaged(t, "memcached://"+server.Addr)
		m.MustMeasure()
		var want, used, perPage int64
		for size := 0; size < 2_000_000; size += 1 + size/8 {
			for _, key := range []string{fmt.Sprint(size), fmt.Sprintf("%0253d", size)} {
				kvtest.MustPut(t, m, key, kvtest.Record(1, strings.Repeat("v", size)))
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
	m := kvtest.OpenManaged(t, "memcached://"+server.Addr)
	check := func(when string, capacity, resets int64) {
		t.Helper()
		if got := m.MustMeasure(); got.Capacity != capacity || got.Resets != resets || !got.ReportsResets {
			t.Errorf("%s: %+v; want a capacity of %d and %d resets", when, got, capacity, resets)
		}
	}
	check("at first", 57<<20, 0)
	if err := m.Takes(kvtest.Key("k"), 2<<20); err != nil {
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
	m.MustReconfigure(strings.Join([]string{kvtest.MemcachedURL(t, "-m", "64"), server.Addr, server.Addr, t.TempDir() + "/none"}, ","))
	if got, err := m.Measure(t.Context(), time.Hour); err == nil || got.Capacity != 114<<20*31/32 || got.Resets != 4 || got.ReportsResets {
		t.Errorf("with another list: %+v, %v", got, err)
	}
}

func TestProbeReadsOnlyRecordsWithoutADigest(t *testing.T) {
	t.Parallel()
	server := attunetest.StartMemcached(t)
	m, rec := kvtest.OpenManaged(t, "memcached://"+server.Addr), kvtest.Record(1, "v")
	kvtest.MustPut(t, m, "new", rec)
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
	hooks := kvtest.ConnHooks{BeforeWrite: func(request string) {
		if key, ok := strings.CutPrefix(request, "gets "); ok {
			reads = append(reads, strings.TrimSpace(key))
		}
	}}
	m = kvtest.OpenManaged(t, "memcached://"+server.Addr, hooks.Option())
	for _, key := range []string{"new", "old"} {
		if err := m.ProbeOne(key, rec); err != nil {
			t.Errorf("%s: %v", key, err)
		}
		kvtest.MustFail(t, m.ProbeOne(key, kvtest.Record(2, "v")), kvadapter.ErrNotFound)
		kvtest.MustFail(t, m.ProbeOne(key, kvtest.Record(1, "longer")), kvadapter.ErrNotFound)
	}
	dials, gets := kvtest.Stat(t, m.Managed, "server_0_dials"), kvtest.Stat(t, m.Managed, "server_0_gets")
	if fmt.Sprint(reads) != "[old old]" || dials != 1 || gets != 0 {
		t.Errorf("it read %q, and counted %d dials and %d gets", reads, dials, gets)
	}
}

func TestProxyIsNotAskedAgainForWhatItRejects(t *testing.T) {
	t.Parallel()
	l, rejected := kvtest.Listen(t), new(atomic.Int64)
	kvtest.ServeEach(t, l, func(nc net.Conn) {
		for in := bufio.NewScanner(nc); in.Scan() && strings.HasPrefix(in.Text(), "gets "); {
			io.WriteString(nc, "END\r\n")
		}
		rejected.Add(1)
	})
	m := kvtest.OpenManaged(t, "memcached://"+l.Addr().String())
	round := func() int64 {
		got := m.MustMeasure()
		if got != (kvadapter.Measurement{ItemLimit: got.ItemLimit}) || got.ItemLimit.Bytes != 1<<20 { // the limit that is assumed
			t.Errorf("measured %+v", got)
		}
		kvtest.MustFail(t, m.ProbeOne("k", kvtest.Record(1, "v")), kvadapter.ErrNotFound)
		return rejected.Load()
	}
	if first, second := round(), round(); first != second {
		t.Errorf("it rejected %d commands, and then %d more", first, second-first)
	}
}

func TestDeletionsAreSentBeforePuts(t *testing.T) {
	t.Parallel()
	var first atomic.Pointer[string]
	hooks := kvtest.ConnHooks{BeforeWrite: func(request string) { first.CompareAndSwap(nil, &request) }}
	m := kvtest.OpenManaged(t, kvtest.MemcachedURL(t), hooks.Option())
	for _, size := range []int{1, kvadapter.Large} {
		m.MustWrite(kvadapter.Write{Key: kvtest.Key("new"), Record: kvtest.Record(1, strings.Repeat("v", size))}, kvadapter.Write{Key: kvtest.Key("old"), Kind: kvadapter.Delete})
		if request := *first.Swap(nil); !strings.HasPrefix(request, "delete old") {
			t.Errorf("with a value of %d bytes the first request is %.40q", size, request)
		}
	}
}

func TestGetLinesFitElastiCacheServerless(t *testing.T) {
	t.Parallel()
	var sent strings.Builder
	hooks := kvtest.ConnHooks{BeforeWrite: func(request string) { sent.WriteString(request) }}
	m := kvtest.OpenManaged(t, kvtest.MemcachedURL(t), hooks.Option())
	var keys []string
	for i := range 200 {
		keys = append(keys, fmt.Sprintf("%0250d", i))
	}
	kvtest.GetMulti(t.Context(), m, keys...)
	if line, _, _ := strings.Cut(sent.String(), "\n"); len(line) >= 16_000 || len(line) < 1000 {
		t.Errorf("the first line has %d bytes", len(line))
	}
}
