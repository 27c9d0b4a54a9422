package memcached_test

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/attunekv/attune/kvadapter"
	"github.com/attunekv/attune/kvadapter/internal/kvtest"
	"github.com/attunekv/attune/test/attunetest"
	"github.com/attunekv/attune/test/simcache"
	"github.com/attunekv/attune/test/simnet"
)

func TestMemcachedOneOfTwoIsDead(t *testing.T) {
	_, alive := startMemcached(t)
	dead := attunetest.FreeAddr(t)
	b := kvtest.OpenMemcached(t, alive+","+dead, "?timeout=2m")
	servers := []string{alive, dead}
	here, gone := on(t, servers, 0, 3), on(t, servers, 1, 3)

	for _, key := range here {
		kvtest.MustPut(t, b, key, kvtest.Record(1, "v"))
	}
	for _, key := range gone {
		kvtest.MustFail(t, b.Put(t.Context(), kvtest.Key(key), kvtest.Record(1, "v")), kvadapter.ErrUnavailable, dead, "connection refused")
		kvtest.MustFail(t, b.Delete(t.Context(), kvtest.Key(key)), kvadapter.ErrUnavailable, dead)
		_, err := b.Get(t.Context(), kvtest.Key(key), nil)
		kvtest.MustFail(t, err, kvadapter.ErrUnavailable, dead)
	}
	// Of the living server's keys one was never put: that is no failure.
	never := on(t, servers, 0, 4)[3]
	recs, errs := kvtest.GetMulti(t.Context(), b, gone[0], here[0], gone[1], here[1], never)
	for i, rec := range recs {
		switch i {
		case 0, 2:
			kvtest.MustFail(t, errs[i], kvadapter.ErrUnavailable, dead, "connection refused")
		case 1, 3:
			if errs[i] != nil || string(rec.Value) != "v" {
				t.Errorf("%s: got %q, %v", here[i/2], rec.Value, errs[i])
			}
		case 4:
			if !errors.Is(errs[i], kvadapter.ErrNotFound) {
				t.Errorf("%s: got %q, %v; want a miss", never, rec.Value, errs[i])
			}
		}
	}
	if n := kvtest.Stat(t, b, "server_1_timeouts"); n != 0 {
		t.Errorf("%d refused calls waited for the timeout", n)
	}
	if n := kvtest.Stat(t, b, "server_1_errors"); n != 10 {
		t.Errorf("%d errors counted, want 10", n)
	}
}

func TestMemcachedEachErrorNamesItsServer(t *testing.T) {
	servers := []string{attunetest.FreeAddr(t), attunetest.FreeAddr(t)}
	b := kvtest.OpenMemcached(t, strings.Join(servers, ","), "?timeout=2m")
	_, errs := kvtest.GetMulti(t.Context(), b, on(t, servers, 0, 1)[0], on(t, servers, 1, 1)[0])
	for i, err := range errs {
		kvtest.MustFail(t, err, kvadapter.ErrUnavailable, servers[i])
	}
}

// A request that timed out before the server's kernel had all of it never gets
// there: it was answered with a failure, and newer ones may be acknowledged.
//
// It does not run in parallel: while another test starts a process, that has a copy of the socket, and closing
// it resets nothing.
func TestMemcachedTimedOutPutDoesNotArriveLate(t *testing.T) {
	config := net.ListenConfig{Control: func(_, _ string, c syscall.RawConn) (err error) {
		return errors.Join(c.Control(func(fd uintptr) {
			err = syscall.SetsockoptInt(int(fd), syscall.SOL_SOCKET, syscall.SO_RCVBUF, 4096)
		}), err)
	}}
	l, err := config.Listen(t.Context(), "tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	b := kvtest.OpenMemcached(t, l.Addr().String(), "?timeout=200ms")
	// More than the server's kernel takes, less than ours does; sent alone and sent
	// with others.
	for _, size := range []int{100_000, kvadapter.Large - 1} {
		kvtest.MustFail(t, b.Put(t.Context(), kvtest.Key("k"), kvtest.Record(1, strings.Repeat("v", size))), kvadapter.ErrUnavailable, "no answer")
		nc, err := l.Accept()
		if err != nil {
			t.Fatal(err)
		}
		defer nc.Close()
		_ = nc.SetDeadline(time.Now().Add(attunetest.Patience))
		n, err := io.Copy(io.Discard, nc)
		if n >= int64(size) || errors.Is(err, os.ErrDeadlineExceeded) {
			t.Errorf("%d bytes of %d arrived after the request had failed, %v", n, size, err)
		}
	}
}

func TestMemcachedComesLate(t *testing.T) {
	t.Parallel()
	server, addr := startMemcached(t)
	server.Kill()
	b := kvtest.OpenMemcached(t, addr, "?timeout=2m")
	_, err := b.Get(t.Context(), kvtest.Key("k"), nil)
	kvtest.MustFail(t, err, kvadapter.ErrUnavailable)
	server.Start()
	kvtest.MustMiss(t, b, "k")
	kvtest.MustPut(t, b, "k", kvtest.Record(1, "v"))
	kvtest.MustGet(t, b, "k", kvtest.Record(1, "v"))
}

// A name that does not resolve is an error, and a name server that hangs costs only the timeout.
func TestMemcachedUnknownHost(t *testing.T) {
	t.Parallel()
	const addr = "no-such-host.invalid:11211"
	_, err := kvtest.OpenMemcached(t, addr, "?timeout=2m").Get(t.Context(), kvtest.Key("k"), nil)
	kvtest.MustFail(t, err, kvadapter.ErrUnavailable, addr)

	b := kvtest.OpenMemcached(t, addr, "?timeout=50ms")
	kvtest.ResolveWith(b, &net.Resolver{PreferGo: true, Dial: func(context.Context, string, string) (net.Conn, error) {
		<-t.Context().Done()
		return nil, t.Context().Err()
	}})
	_, err = b.Get(t.Context(), kvtest.Key("k"), nil)
	kvtest.MustFail(t, err, kvadapter.ErrUnavailable, addr, "no name server has answered yet")
}

// TestMemcachedRestart leaves many idle connections dead and checks that no call
// fails for it.
func TestMemcachedRestart(t *testing.T) {
	server, addr := startMemcached(t)
	b := kvtest.OpenMemcached(t, addr, "?timeout=2m")
	kvtest.MustPut(t, b, "k", kvtest.Record(1, "v"))
	var wg sync.WaitGroup
	each := func(fn func(i int)) {
		for i := range 32 {
			wg.Go(func() { fn(i) })
		}
		wg.Wait()
	}
	for round := range 3 {
		// Values this large keep their connections busy side by side.
		large := strings.Repeat("x", 300<<10)
		each(func(i int) {
			if err := b.Put(t.Context(), kvtest.Key(fmt.Sprint(i)), kvtest.Record(1, large)); err != nil {
				t.Error(err)
			}
		})
		if n := kvtest.Stat(t, b, "server_0_dials"); n < 2 {
			t.Fatalf("%d connections: nothing is tested", n)
		}
		server.Kill()
		server.Start()
		each(func(i int) {
			var err error
			switch (i + round) % 3 {
			case 0:
				_, err = b.Get(t.Context(), kvtest.Key("k"), nil)
				if errors.Is(err, kvadapter.ErrNotFound) {
					err = nil
				}
			case 1:
				err = b.Put(t.Context(), kvtest.Key(fmt.Sprint(i)), kvtest.Record(2, "v"))
			case 2:
				err = b.Delete(t.Context(), kvtest.Key("k"))
			}
			if err != nil {
				t.Error(err)
			}
		})
		kvtest.MustMiss(t, b, "k")
	}
	if n := kvtest.Stat(t, b, "server_0_retries"); n == 0 {
		t.Error("no call met a dead connection: nothing is tested")
	}
}

// callHung makes 200 calls of all kinds for a key of a server that hangs, at once, and returns a
// function that waits for their errors. Some also read fine, a key of another server.
func callHung(t *testing.T, b kvadapter.Backend, stuck, fine string) (wait func() []error) {
	var wg sync.WaitGroup
	errs := make([]error, 200)
	for i := range errs {
		wg.Go(func() {
			switch i % 3 {
			case 0:
				_, errs[i] = b.Get(t.Context(), kvtest.Key(stuck), nil)
			case 1:
				errs[i] = b.Put(t.Context(), kvtest.Key(stuck), kvtest.Record(2, "v"))
			case 2:
				recs, both := kvtest.GetMulti(t.Context(), b, stuck, fine)
				if recs[0].Value != nil || (fine != stuck && (both[1] != nil || string(recs[1].Value) != "v")) {
					t.Errorf("multi: got %q, %q, %v", recs[0].Value, recs[1].Value, both[1])
				}
				errs[i] = both[0]
			}
		})
	}
	return func() []error { wg.Wait(); return errs }
}

// While calls wait for one server, the other responds.
func TestMemcachedHungDelaysNoOther(t *testing.T) {
	t.Parallel()
	hung, addr := startMemcached(t)
	_, other := startMemcached(t)
	b := kvtest.OpenMemcached(t, addr+","+other, "?timeout=2m")
	servers := []string{addr, other}
	stuck, fine := on(t, servers, 0, 1)[0], on(t, servers, 1, 1)[0]
	kvtest.MustPut(t, b, stuck, kvtest.Record(1, "v"))
	kvtest.MustPut(t, b, fine, kvtest.Record(1, "v"))
	hung.Pause()
	wait := callHung(t, b, stuck, fine)
	attunetest.Eventually(t, "all its connections wait", func() bool { return kvtest.Stat(t, b, "server_0_busy") > 64 })
	for range 20 {
		kvtest.MustGet(t, b, fine, kvtest.Record(1, "v"))
	}
	if n := kvtest.Stat(t, b, "server_0_errors"); n != 0 {
		t.Errorf("the other responded only after %d calls had failed", n)
	}
	hung.Kill()
	for _, err := range wait() {
		kvtest.MustFail(t, err, kvadapter.ErrUnavailable, addr)
	}
	if kvtest.Stat(t, b, "server_0_down") != 1 || kvtest.Stat(t, b, "server_1_down") != 0 {
		t.Errorf("stats do not name the server that failed: %v", b.(kvadapter.Statter).Stats())
	}
}

// Calls to a server that hangs all end, and only the first ones wait for the timeout.
func TestMemcachedHung(t *testing.T) {
	simnet.Test(t, func(t *testing.T) {
		hung := simcache.StartFor(t)
		addr := hung.String()
		b := kvtest.OpenMemcached(t, addr, "?timeout=200ms&max_idle=16")
		kvtest.MustPut(t, b, "k", kvtest.Record(1, "v"))
		hung.SetLag(time.Hour)
		before := kvtest.Stat(t, b, "server_0_timeouts")
		for _, err := range callHung(t, b, "k", "k")() {
			kvtest.MustFail(t, err, kvadapter.ErrUnavailable, addr)
		}
		// One per connection, and those that begin before the third has failed.
		timeouts := kvtest.Stat(t, b, "server_0_timeouts")
		if n := timeouts - before; n > 16+1+3 {
			t.Errorf("%d calls waited for the timeout", n)
		}
		for range 100 {
			_, err := b.Get(t.Context(), kvtest.Key("k"), nil)
			kvtest.MustFail(t, err, kvadapter.ErrUnavailable, addr, "200ms")
		}
		if kvtest.Stat(t, b, "server_0_timeouts") != timeouts || kvtest.Stat(t, b, "server_0_down") != 1 {
			t.Errorf("it does not count as down: %v", b.(kvadapter.Statter).Stats())
		}
		hung.SetLag(0)
		awaitUp(t, b, 0)
		kvtest.MustPut(t, b, "k", kvtest.Record(3, "v"))
		kvtest.MustGet(t, b, "k", kvtest.Record(3, "v"))
	})
}

// awaitUp waits until a server that is up is known to be. A probe finds out.
func awaitUp(t *testing.T, b kvadapter.Backend, server int) {
	t.Helper()
	attunetest.Eventually(t, "it counts as up", func() bool { return kvtest.Stat(t, b, fmt.Sprintf("server_%d_down", server)) == 0 })
}

// TestMemcachedDown checks that a server that refuses connections receives only probes, that its
// return is detected, and that each change is reported once.
func TestMemcachedDown(t *testing.T) {
	t.Parallel()
	server, addr := startMemcached(t)
	_, other := startMemcached(t)
	servers := []string{addr, other}
	b := kvtest.OpenMemcached(t, addr+","+other, "?timeout=2m")
	told := make(chan string, 100)
	b.(kvadapter.Fleet).Watch(func(addr string, why error) { told <- fmt.Sprint(addr, ": ", why) })
	key, fine := on(t, servers, 0, 1)[0], on(t, servers, 1, 1)[0]
	for round := range 2 {
		kvtest.MustPut(t, b, key, kvtest.Record(1, "v"))
		server.Kill()
		for range 3 {
			kvtest.MustFail(t, b.Put(t.Context(), kvtest.Key(key), kvtest.Record(1, "v")), kvadapter.ErrUnavailable, addr)
		}
		dials, start := kvtest.Stat(t, b, "server_0_dials"), time.Now()
		for range 300 {
			_, err := b.Get(t.Context(), kvtest.Key(key), nil)
			kvtest.MustFail(t, err, kvadapter.ErrUnavailable, addr, "connection refused", "trying again")
			kvtest.MustFail(t, b.Put(t.Context(), kvtest.Key(key), kvtest.Record(1, "v")), kvadapter.ErrUnavailable, addr, "connection refused")
			kvtest.MustPut(t, b, fine, kvtest.Record(1, "v"))
		}
		if n := kvtest.Stat(t, b, "server_0_dials") - dials; n > 5+2*int64(time.Since(start)/(100*time.Millisecond)) {
			t.Errorf("600 calls dialled %d times", n)
		}
		list := b.(kvadapter.Fleet).Servers()
		if len(list) != 2 || list[0].Addr != addr || !list[0].Down || list[1].Down || list[0].Errors != int64(603*(round+1)) || list[1].Errors != 0 {
			t.Errorf("%+v", list)
		}
		server.Start()
		awaitUp(t, b, 0)
		kvtest.MustMiss(t, b, key)
	}
	var count uint64
	for _, n := range b.(kvadapter.Fleet).Servers()[1].Latency.Buckets {
		count += n
	}
	if count != 600 {
		t.Errorf("%d calls of 600 are in the histogram", count)
	}
	for range 2 {
		if line := <-told; !strings.HasPrefix(line, addr+": backend "+addr) {
			t.Errorf("reported %q, want that it is down", line)
		}
		if line := <-told; line != addr+": <nil>" {
			t.Errorf("reported %q, want that it is up", line)
		}
	}
	if len(told) != 0 {
		t.Errorf("unexpected report: %q", <-told)
	}
}

// TestMemcachedReconfigured adds and removes servers under load: no call fails, and the records of a
// server that keeps its position are found.
func TestMemcachedReconfigured(t *testing.T) {
	_, one := startMemcached(t)
	_, two := startMemcached(t)
	_, three := startMemcached(t)
	b := kvtest.OpenMemcached(t, one+","+two, "?timeout=2m")
	fleet := b.(kvadapter.Fleet)
	told := make(chan string, 100)
	fleet.Watch(func(addr string, why error) { told <- addr })

	var wg sync.WaitGroup
	var stop atomic.Bool
	for g := range 8 {
		wg.Go(func() {
			value := strings.Repeat("x", g*10_000) // some are put alone
			for i := 0; !stop.Load(); i++ {
				key := kvtest.Key(fmt.Sprint(g, i%50))
				if err := b.Put(t.Context(), key, kvtest.Record(1, value)); err != nil {
					t.Error(err)
					return
				}
				// It may be sought on another server by now.
				if got, err := b.Get(t.Context(), key, nil); (err != nil && !errors.Is(err, kvadapter.ErrNotFound)) || (err == nil && string(got.Value) != value) {
					t.Errorf("%d bytes, %v", len(got.Value), err)
					return
				}
			}
		})
	}
	for _, list := range []string{one + "," + two + "," + three, three, two + "?timeout=3m", one + "," + two + "?timeout=2m", one + "," + two + "?max_idle=3&timeout=2m"} {
		time.Sleep(20 * time.Millisecond)
		if err := fleet.Reconfigure("memcached://" + list); err != nil {
			t.Fatal(err)
		}
	}
	stop.Store(true)
	wg.Wait()
	if n := len(fleet.Servers()); n != 2 {
		t.Errorf("%d servers", n)
	}
	key := on(t, []string{one, two}, 0, 1)[0]
	kvtest.MustPut(t, b, key, kvtest.Record(9, "kept"))
	for _, bad := range []string{"embedded", "memcached://", "memcached://cache1", "memcached://" + one + "?timout=1s"} {
		if err := fleet.Reconfigure(bad); err == nil {
			t.Errorf("%s: accepted", bad)
		}
		kvtest.MustGet(t, b, key, kvtest.Record(9, "kept"))
	}
	// A remaining server keeps its metrics, and the watcher is notified of new ones.
	puts := kvtest.Stat(t, b, "server_0_puts")
	gone := attunetest.FreeAddr(t)
	if err := fleet.Reconfigure("memcached://" + one + "," + gone + "?max_idle=3&timeout=2m"); err != nil || kvtest.Stat(t, b, "server_0_puts") != puts {
		t.Errorf("%v; %d puts, were %d", err, kvtest.Stat(t, b, "server_0_puts"), puts)
	}
	lost := on(t, []string{one, gone}, 1, 1)[0]
	for range 3 {
		kvtest.MustFail(t, b.Put(t.Context(), kvtest.Key(lost), kvtest.Record(1, "v")), kvadapter.ErrUnavailable, gone)
	}
	if addr := <-told; addr != gone {
		t.Errorf("notified of %s", addr)
	}
}

// TestMemcachedTrickle has a server answer a byte at a time: never silent, never
// done.
func TestMemcachedTrickle(t *testing.T) {
	t.Parallel()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	var wg sync.WaitGroup
	t.Cleanup(func() { l.Close(); wg.Wait() })
	wg.Go(func() {
		for {
			nc, err := l.Accept()
			if err != nil {
				return
			}
			wg.Go(func() {
				defer nc.Close()
				for {
					if _, err := io.WriteString(nc, "VALUE k 0 1 1\r\nx\r\n"); err != nil {
						return
					}
					time.Sleep(10 * time.Millisecond)
				}
			})
		}
	})
	b := kvtest.OpenMemcached(t, l.Addr().String(), "?timeout=200ms")
	_, err = b.Get(t.Context(), kvtest.Key("k"), nil)
	kvtest.MustFail(t, err, kvadapter.ErrUnavailable, "no answer within 200ms")
}

func TestMemcachedAnswersNonsense(t *testing.T) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	var wg sync.WaitGroup
	t.Cleanup(func() { l.Close(); wg.Wait() })
	wg.Go(func() {
		for {
			nc, err := l.Accept()
			if err != nil {
				return
			}
			io.WriteString(nc, "HTTP/1.1 400 Bad Request\r\n")
			nc.(*net.TCPConn).CloseWrite() // the line must not be lost to a reset
			wg.Go(func() { io.Copy(io.Discard, nc); nc.Close() })
		}
	})
	b := kvtest.OpenMemcached(t, l.Addr().String(), "?timeout=2m")
	_, err = b.Get(t.Context(), kvtest.Key("k"), nil)
	kvtest.MustFail(t, err, kvadapter.ErrUnavailable, "400 Bad Request")
	kvtest.MustFail(t, b.Put(t.Context(), kvtest.Key("k"), kvtest.Record(1, "v")), kvadapter.ErrUnavailable, "400 Bad Request")
	kvtest.MustFail(t, b.Delete(t.Context(), kvtest.Key("k")), kvadapter.ErrUnavailable, "400 Bad Request")
}
