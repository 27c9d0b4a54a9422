package memcached_test

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/attunekv/attune/kvadapter"
	"github.com/attunekv/attune/kvadapter/internal/kvtest"
	"github.com/attunekv/attune/test/attunetest"
)

// together puts a record under each of n keys at once, most of them in batches, and returns their
// outcomes.
func together(ctx context.Context, b kvadapter.Backend, n int, value func(i int) string) []error {
	var wg sync.WaitGroup
	errs := make([]error, n)
	for i := range n {
		wg.Go(func() { errs[i] = b.Put(ctx, kvtest.Key(fmt.Sprint(i)), kvtest.Record(1, value(i))) })
	}
	wg.Wait()
	return errs
}

// TestMemcachedPutsHaveTheirOwnOutcome has some of a batch refused.
func TestMemcachedPutsHaveTheirOwnOutcome(t *testing.T) {
	server := attunetest.StartMemcached(t, "-I", "16k", "-o", chunkOption(t, 8))
	b := kvtest.OpenMemcached(t, server.Addr, "?timeout=2m")
	value := func(i int) string { return strings.Repeat("x", i%3*16_000) }
	for i, err := range together(t.Context(), b, 200, value) {
		if i%3 == 2 {
			kvtest.MustFail(t, err, kvadapter.ErrTooLarge, server.Addr, "-I")
			kvtest.MustMiss(t, b, fmt.Sprint(i))
		} else if err != nil {
			t.Error(err)
		} else {
			kvtest.MustGet(t, b, fmt.Sprint(i), kvtest.Record(1, value(i)))
		}
	}
	if n := kvtest.Stat(t, b, "server_0_dials"); n > 2 {
		t.Errorf("%d connections: a refusal is no reason for another", n)
	}
}

func TestMemcachedPutsWhenFull(t *testing.T) {
	server := attunetest.StartMemcached(t, "-M", "-m", "2")
	b := kvtest.OpenMemcached(t, server.Addr, "?timeout=2m")
	full := 0
	for i, err := range together(t.Context(), b, 500, func(int) string { return strings.Repeat("x", 20_000) }) {
		if err == nil {
			kvtest.MustGet(t, b, fmt.Sprint(i), kvtest.Record(1, strings.Repeat("x", 20_000)))
			continue
		}
		full++
		kvtest.MustFail(t, err, kvadapter.ErrFull, server.Addr, "-m")
	}
	if full == 0 || full == 500 {
		t.Errorf("%d of 500 did not fit", full)
	}
}

// TestMemcachedGivenUpBeforeItWasSent queues puts while the server hangs: one that is cancelled
// meanwhile is not sent.
func TestMemcachedGivenUpBeforeItWasSent(t *testing.T) {
	t.Parallel()
	server, addr := startMemcached(t)
	b := kvtest.OpenMemcached(t, addr, "?timeout=2m")
	server.Pause()
	var wg sync.WaitGroup
	wg.Go(func() {
		if err := b.Put(t.Context(), kvtest.Key("first"), kvtest.Record(1, "v")); err != nil {
			t.Error(err)
		}
	})
	attunetest.Eventually(t, "a put is being sent", func() bool { return kvtest.Stat(t, b, "server_0_dials") > 0 })
	reason := errors.New("drained")
	ctx, cancel := context.WithCancelCause(t.Context())
	timer := time.AfterFunc(50*time.Millisecond, func() { cancel(reason) })
	defer timer.Stop()
	for _, err := range together(ctx, b, 20, func(int) string { return "v" }) {
		if !errors.Is(err, reason) {
			t.Errorf("got %v, want the cause", err)
		}
	}
	server.Resume()
	wg.Wait()
	kvtest.MustPut(t, b, "last", kvtest.Record(1, "v"))
	for i := range 20 {
		kvtest.MustMiss(t, b, fmt.Sprint(i))
	}
	kvtest.MustGet(t, b, "first", kvtest.Record(1, "v"))
}

// TestMemcachedRestartsUnderPuts kills the server repeatedly under many puts: each succeeds or
// returns an error, and none is stored under another key.
func TestMemcachedRestartsUnderPuts(t *testing.T) {
	server, addr := startMemcached(t)
	b := kvtest.OpenMemcached(t, addr, "?timeout=2m")
	value := func(i int) string { return strings.Repeat(fmt.Sprint(i), 500) }
	done := make(chan struct{})
	go func() {
		defer close(done)
		for range 5 {
			server.Kill()
			server.Start()
		}
	}()
	for running := true; running; {
		select {
		case <-done:
			running = false
		default:
		}
		for _, err := range together(t.Context(), b, 50, value) {
			if err != nil && !errors.Is(err, kvadapter.ErrUnavailable) {
				t.Error(err)
			}
		}
	}
	awaitUp(t, b, 0)
	for i, err := range together(t.Context(), b, 50, value) {
		if err != nil {
			t.Error(err)
		} else {
			kvtest.MustGet(t, b, fmt.Sprint(i), kvtest.Record(1, value(i)))
		}
	}
}

// TestMemcachedAnswersOutOfStep has a server answer more, or something else, than it
// was asked: no later command may have such an answer for its own.
func TestMemcachedAnswersOutOfStep(t *testing.T) {
	for _, test := range []struct {
		answers []string // to the first command of each connection, in turn; then ERROR
		want    []string // of each put: "" is success
	}{
		{[]string{"STORED\r\nSTORED\r\n", "NOT_STORED\r\n"}, []string{"", "NOT_STORED"}},
		{[]string{"ERROR\r\nSTORED\r\n", "STORED\r\n"}, []string{`"ERROR"`, ""}},
		{[]string{"CLIENT_ERROR bad data chunk\r\nERROR\r\n", "STORED\r\n"}, []string{"bad data chunk", ""}},
		{[]string{"DELETED\r\n", "STORED\r\n"}, []string{"DELETED", ""}},
		{[]string{"SERVER_ERROR out of memory reading request\r\n", "STORED\r\n"}, []string{"out of memory reading", ""}},
		{[]string{strings.Repeat("x", 10_000), "STORED\r\n"}, []string{"buffer full", ""}},
	} {
		l, err := net.Listen("tcp", "127.0.0.1:0")
		if err != nil {
			t.Fatal(err)
		}
		var serving sync.WaitGroup
		t.Cleanup(func() { l.Close(); serving.Wait() })
		serving.Go(func() {
			for _, answer := range test.answers {
				nc, err := l.Accept()
				if err != nil {
					return
				}
				serving.Go(func() {
					defer nc.Close()
					in := bufio.NewReader(nc)
					for range 2 { // the command and its data
						if _, err := in.ReadString('\n'); err != nil {
							return
						}
					}
					io.WriteString(nc, answer)
					io.Copy(io.Discard, in)
				})
			}
		})
		b := kvtest.OpenMemcached(t, l.Addr().String(), "?timeout=2m")
		for i, want := range test.want {
			if err := b.Put(t.Context(), kvtest.Key("k"), kvtest.Record(1, "v")); want == "" && err != nil {
				t.Errorf("%q: put %d: %v", test.answers, i, err)
			} else if want != "" {
				kvtest.MustFail(t, err, kvadapter.ErrUnavailable, want)
			}
		}
	}
}

// TestMemcachedGetsTogether checks that each caller may modify what it got, however many get it.
func TestMemcachedGetsTogether(t *testing.T) {
	_, addr := startMemcached(t)
	b := kvtest.OpenMemcached(t, addr, "?timeout=2m")
	value := func(i int) string { return strings.Repeat(fmt.Sprint(i), 1+i*1000) }
	for i := range 10 {
		if i != 3 {
			kvtest.MustPut(t, b, fmt.Sprint(i), kvtest.Record(1, value(i)))
		}
	}
	var wg sync.WaitGroup
	for g := range 40 {
		wg.Go(func() {
			for round := range 20 {
				i := (g/4 + round) % 10
				got, err := b.Get(t.Context(), kvtest.Key(fmt.Sprint(i)), nil)
				switch {
				case i == 3 && !errors.Is(err, kvadapter.ErrNotFound):
					t.Errorf("%d: %d bytes, %v; want a miss", i, len(got.Value), err)
				case i != 3 && (err != nil || string(got.Value) != value(i)):
					t.Errorf("%d: %d bytes, %v; want %d", i, len(got.Value), err, len(value(i)))
				}
				clear(got.Value) // the caller's
			}
		})
	}
	wg.Wait()
}
