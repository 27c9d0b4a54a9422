package memcached_test

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/bradfitz/gomemcache/memcache"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/kvadapter"
	"github.com/attunekv/attune/kvadapter/internal/kvtest"
	"github.com/attunekv/attune/test/attunetest"
)

// rawSet sets items 0 to n of a server, each to a record of version 1.
func rawSet(t testing.TB, addr string, n int) {
	t.Helper()
	nc, err := net.Dial("tcp", addr)
	if err != nil {
		t.Fatal(err)
	}
	defer nc.Close()
	out := bufio.NewWriter(nc)
	for i := range n {
		fmt.Fprintf(out, "set k%d 0 0 17 noreply\r\n\xa7\x54\x01\x00\x07\x00\x00\x00\x01\x00\x00\x00\x00\x00\x00\x00v\r\n", i)
	}
	out.WriteString("version\r\n")
	if err := out.Flush(); err != nil {
		t.Fatal(err)
	}
	if line, err := bufio.NewReader(nc).ReadString('\n'); !strings.HasPrefix(line, "VERSION") {
		t.Fatalf("%q, %v", line, err)
	}
}

// TestMemcachedKeysFetchNothing, but for keys that memcached has in another form.
func TestMemcachedKeysFetchNothing(t *testing.T) {
	server := attunetest.StartMemcached(t)
	b := kvtest.OpenMemcached(t, server.Addr, "?timeout=2m")
	rawSet(t, server.Addr, 1000)
	kvtest.MustPut(t, b, "with a space", kvtest.Record(1, "v"))
	n := 0
	if err := b.(kvadapter.Lister).Keys(t.Context(), func([]byte) bool { n++; return true }); err != nil || n != 1001 {
		t.Errorf("%d keys, %v", n, err)
	}
	c := server.Dial()
	if _, err := io.WriteString(c, "stats\r\n"); err != nil {
		t.Fatal(err)
	}
	for in := bufio.NewScanner(c); in.Scan(); {
		if line := in.Text(); strings.HasPrefix(line, "STAT cmd_get ") {
			if line != "STAT cmd_get 1" {
				t.Error(line)
			}
			return
		}
	}
	t.Error("memcached does not report it")
}

func TestMemcachedScanPassesOverWhatIsNotOurs(t *testing.T) {
	_, one := startMemcached(t)
	_, two := startMemcached(t)
	servers := []string{one, two}
	b := kvtest.OpenMemcached(t, one+","+two, "?timeout=2m")
	ours := on(t, servers, 0, 3)
	for _, key := range ours {
		kvtest.MustPut(t, b, key, kvtest.Record(1, "v"))
	}
	other := memcache.New(one)
	defer other.Close()
	item, err := other.Get(ours[0])
	if err != nil {
		t.Fatal(err)
	}
	hashed := "\xff0123456789abcdef0123456789abcdef"
	for _, key := range append(on(t, servers, 1, 2), hashed, "\xff", hashed+"0") {
		if err := other.Set(&memcache.Item{Key: key, Value: item.Value}); err != nil { // on the wrong server, or without its text
			t.Fatal(err)
		}
	}
	if err := other.Set(&memcache.Item{Key: ours[2], Value: []byte("overwritten by another client")}); err != nil {
		t.Fatal(err)
	}
	seen, err := kvtest.Listed(t, b)
	if err != nil || len(seen) != 2 || seen[ours[0]] != 1 || seen[ours[1]] != 1 {
		t.Errorf("%v, %v; want %q", seen, err, ours[:2])
	}
}

// TestMemcachedScanWhileWritten checks that a record that exists throughout is listed once, even if
// it is constantly read and overwritten.
func TestMemcachedScanWhileWritten(t *testing.T) {
	const items = 20_000
	server := attunetest.StartMemcached(t, "-m", "256")
	rawSet(t, server.Addr, items)
	b := kvtest.OpenMemcached(t, server.Addr, "?timeout=2m")
	var busy sync.WaitGroup
	var stop atomic.Bool
	for w := range 4 {
		busy.Go(func() {
			for i := w; !stop.Load(); i += 7 {
				key := kvtest.Key(fmt.Sprintf("k%d", i%items))
				if _, err := b.Get(t.Context(), key, nil); err != nil {
					t.Error(err)
				}
				if err := b.Put(t.Context(), key, kvtest.Record(attune.Version(i), "new")); err != nil {
					t.Error(err)
				}
				if err := b.Put(t.Context(), kvtest.Key(fmt.Sprintf("more %d", i)), kvtest.Record(1, "v")); err != nil {
					t.Error(err)
				}
			}
		})
	}
	seen, err := kvtest.Listed(t, b)
	stop.Store(true)
	busy.Wait()
	if err != nil {
		t.Fatal(err)
	}
	for i := range items {
		if n := seen[fmt.Sprintf("k%d", i)]; n != 1 {
			t.Fatalf("k%d is listed %d times", i, n)
		}
	}
}

func TestMemcachedScanOfServersThatAreDown(t *testing.T) {
	t.Parallel()
	server, alive := startMemcached(t)
	servers := []string{attunetest.FreeAddr(t), alive, attunetest.FreeAddr(t)}
	b := kvtest.OpenMemcached(t, strings.Join(servers, ","), "?timeout=2m")
	key := on(t, servers, 1, 1)[0]
	kvtest.MustPut(t, b, key, kvtest.Record(1, "v"))
	seen, err := kvtest.Listed(t, b)
	kvtest.MustFail(t, err, kvadapter.ErrUnavailable, servers[0], servers[2], "connection refused")
	if len(seen) != 1 || seen[key] != 1 {
		t.Errorf("of the server that is up %v is listed, want %s", seen, key)
	}
	_, err = b.(kvadapter.Counter).Items(t.Context())
	kvtest.MustFail(t, err, kvadapter.ErrUnavailable, servers[0])

	hung := kvtest.OpenMemcached(t, alive, "?timeout=200ms")
	server.Pause()
	defer server.Resume()
	_, err = hung.(kvadapter.Counter).Items(t.Context())
	kvtest.MustFail(t, err, kvadapter.ErrUnavailable, alive, "no answer within 200ms")
	ctx, cancel := context.WithCancelCause(t.Context())
	reason := errors.New("drained")
	timer := time.AfterFunc(50*time.Millisecond, func() { cancel(reason) })
	defer timer.Stop()
	if err := hung.(kvadapter.Scanner).Scan(ctx, nil); !errors.Is(err, reason) {
		t.Errorf("got %v, want the cause", err)
	}
}

// TestMemcachedScanAcrossRestart empties the server during a scan: listed keys without a record are
// skipped, and the next scan finds the new ones.
func TestMemcachedScanAcrossRestart(t *testing.T) {
	server, addr := startMemcached(t)
	b := kvtest.OpenMemcached(t, addr, "?timeout=2m")
	for i := range 1000 {
		kvtest.MustPut(t, b, fmt.Sprint(i), kvtest.Record(1, "v"))
	}
	n := 0
	err := b.(kvadapter.Scanner).Scan(t.Context(), func([]byte, kvadapter.Stamp, int) bool {
		n++
		if n == 50 {
			server.Kill()
			server.Start()
			kvtest.MustPut(t, b, "new", kvtest.Record(1, "v"))
		}
		return true
	})
	if err != nil || n < 50 || n > 150 {
		t.Errorf("%d listed, %v; want the batch that was fetched, and no more", n, err)
	}
	seen, err := kvtest.Listed(t, b)
	if err != nil || len(seen) != 1 || seen["new"] != 1 {
		t.Errorf("%v, %v; want new", seen, err)
	}
	n = 0
	err = b.(kvadapter.Scanner).Scan(t.Context(), func([]byte, kvadapter.Stamp, int) bool {
		n++
		if n == 1 {
			server.Kill()
		}
		return true
	})
	if err != nil || n != 1 {
		t.Errorf("%d listed, %v", n, err)
	}
}

// TestMemcachedScanNeedsListing uses servers that cannot list, or send unexpected responses.
func TestMemcachedScanNeedsListing(t *testing.T) {
	t.Parallel()
	server := attunetest.StartMemcached(t)
	nc := server.Dial()
	if _, err := io.WriteString(nc, "lru_crawler disable\r\n"); err != nil {
		t.Fatal(err)
	}
	if line, err := bufio.NewReader(nc).ReadString('\n'); line != "OK\r\n" {
		t.Fatalf("%q, %v", line, err)
	}
	b := kvtest.OpenMemcached(t, server.Addr, "?timeout=2m")
	attunetest.Eventually(t, "its crawler has ended", func() bool {
		_, err := kvtest.Listed(t, b)
		return err != nil && !strings.Contains(err.Error(), "an unknown error happened")
	})
	_, err := kvtest.Listed(t, b)
	kvtest.MustFail(t, err, kvadapter.ErrUnavailable, server.Addr, "no_lru_crawler")

	for _, test := range []struct{ answer, want string }{
		{"BADCLASS invalid class id\r\n", "1.6.9"},
		{"ERROR\r\n", "a proxy, a hosted service"},
		{"CLIENT_ERROR bad command line format\r\n", "1.6.9"},
		{"key=a size=1", "in the middle"},
		{"", "without an answer"},
		{"key=a\nEND\r\n", "key=a"},
		{"key=a exp=-1 size=x\nEND\r\n", "size=x"},
		{"key=%zz size=1\nEND\r\n", "%zz"},
		{"key=% size=1\nEND\r\n", "key=%"},
		{"key= size=1\nEND\r\n", "key= "},
		{"key=" + strings.Repeat("a", 251) + " size=1\nEND\r\n", "key=aaa"},
		{"HTTP/1.1 400 Bad Request\r\n", "HTTP/1.1 400"},
		{strings.Repeat("a", 1<<20), "longer than"},
	} {
		_, err := kvtest.Listed(t, kvtest.OpenMemcached(t, answering(t, test.answer), "?timeout=2m"))
		kvtest.MustFail(t, err, kvadapter.ErrUnavailable, test.want)
	}
	for _, test := range []struct{ answer, want string }{
		{"STAT pid 1\r\nEND\r\n", "curr_items"},
		{"STAT curr_items many\r\nEND\r\n", "many"},
		{"STAT curr_items -1\r\nEND\r\n", "-1"},
		{"ERROR\r\n", "ERROR"},
		{"STAT curr_items 1\r\n", "in the middle"},
	} {
		_, err := kvtest.OpenMemcached(t, answering(t, test.answer), "?timeout=2m").(kvadapter.Counter).Items(t.Context())
		kvtest.MustFail(t, err, kvadapter.ErrUnavailable, test.want)
	}
}

// TestMemcachedScanWhileTheTableGrows has a server that cannot list for a while, in all
// the ways there are.
func TestMemcachedScanWhileTheTableGrows(t *testing.T) {
	t.Parallel()
	addr := answering(t,
		"ERROR locked try again later\r\n",
		"BUSY currently processing crawler request\r\n",
		"key=a exp=-1 size=60\nERROR locked try again later\r\n",
		"ERROR an unknown error happened\r\n",
		"key=b exp=-1 size=60\nkey=c exp=-1 size=60\nEND\r\n",
	)
	var keys []string
	err := kvtest.OpenMemcached(t, addr, "?timeout=2m").(kvadapter.Lister).Keys(t.Context(), func(key []byte) bool {
		keys = append(keys, string(key))
		return true
	})
	if err != nil || !slices.Equal(keys, []string{"b", "c"}) {
		t.Fatalf("listed %q, %v; want b and c", keys, err)
	}

	addr = answering(t, "ERROR locked try again later\r\n")
	ctx, cancel := context.WithTimeout(t.Context(), 50*time.Millisecond)
	defer cancel()
	if err := kvtest.OpenMemcached(t, addr, "?timeout=2m").(kvadapter.Lister).Keys(ctx, func([]byte) bool { return true }); !errors.Is(err, context.DeadlineExceeded) {
		t.Errorf("it waits beyond the context: %v", err)
	}
}

// answering starts a server that has one answer to a line, and then hangs up: to the
// first line the first answer, and so on, the last to all that follow.
func answering(t *testing.T, answers ...string) (addr string) {
	t.Helper()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	var serving sync.WaitGroup
	t.Cleanup(func() { l.Close(); serving.Wait() })
	serving.Go(func() {
		for {
			nc, err := l.Accept()
			if err != nil {
				return
			}
			if _, err := bufio.NewReader(nc).ReadString('\n'); err == nil {
				io.WriteString(nc, answers[0])
				answers = answers[min(1, len(answers)-1):]
			}
			nc.Close()
		}
	})
	return l.Addr().String()
}

// BenchmarkMemcachedScan lists a million records.
func BenchmarkMemcachedScan(b *testing.B) {
	const items = 1_000_000
	server := attunetest.StartMemcached(b, "-m", "1024")
	rawSet(b, server.Addr, items)
	store := kvtest.OpenMemcached(b, server.Addr, "?timeout=2m")
	b.ReportAllocs()
	for b.Loop() {
		n := 0
		if err := store.(kvadapter.Scanner).Scan(b.Context(), func([]byte, kvadapter.Stamp, int) bool { n++; return true }); err != nil || n != items {
			b.Fatal(n, err)
		}
	}
}

// lateTimer is a context whose deadline has passed a while before it ends, as on a busy machine.
type lateTimer struct{ context.Context }

func (lateTimer) Deadline() (time.Time, bool) { return time.Unix(1, 0), true }

func TestMemcachedScanBlamesNoServerForTheDeadlineOfItsCaller(t *testing.T) {
	t.Parallel()
	ctx, cancel := context.WithTimeout(t.Context(), 50*time.Millisecond)
	defer cancel()
	lister := kvtest.OpenMemcached(t, answering(t, "END\r\n"), "?timeout=2m").(kvadapter.Lister)
	if err := lister.Keys(lateTimer{ctx}, func([]byte) bool { return true }); !errors.Is(err, context.DeadlineExceeded) {
		t.Errorf("want the error of the context: %v", err)
	}
}
