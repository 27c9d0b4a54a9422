package memcached_test

import (
	"bufio"
	"errors"
	"io"
	"net"
	"sync/atomic"
	"testing"
	"time"

	"github.com/attunekv/attune/kvadapter"
	"github.com/attunekv/attune/kvadapter/internal/kvtest"
	"github.com/attunekv/attune/test/attunetest"
)

// startSettingsCounter starts a server that answers any line with answer and hangs up. It counts how
// often it is asked for its settings.
func startSettingsCounter(t *testing.T, answer string) (b kvadapter.Expirer, asked *atomic.Int64) {
	l, asked := kvtest.Listen(t), new(atomic.Int64)
	kvtest.ServeEach(t, l, func(nc net.Conn) {
		if line, _ := bufio.NewReader(nc).ReadString('\n'); line == "stats settings\r\n" {
			asked.Add(1)
		}
		io.WriteString(nc, answer)
	})
	return kvtest.OpenMemcached(t, l.Addr().String(), "?timeout=2m").(kvadapter.Expirer), asked
}

// twemproxy closes the connection at a command that it does not know. Memcached's default limit holds then.
func TestProxyThatHangsUpIsAskedOnce(t *testing.T) {
	t.Parallel()
	b, asked := startSettingsCounter(t, "")
	attunetest.Eventually(t, "the default limit holds", func() bool {
		return errors.Is(b.Takes(kvtest.Key("k"), 1<<20), kvadapter.ErrTooLarge)
	})
	for range 100 {
		if err := b.Takes(kvtest.Key("k"), 100); err != nil {
			t.Fatal(err)
		}
		time.Sleep(time.Millisecond)
	}
	if n := asked.Load(); n != 1 {
		t.Errorf("it was asked %d times", n)
	}
	_, err := b.Items(t.Context())
	kvtest.MustFail(t, err, kvadapter.ErrUnavailable, `"stats"`, "proxy")
}

// After any other failure, writes repeat the query once a second at most.
func TestFailedQueryOfTheLimitIsPaced(t *testing.T) {
	t.Parallel()
	began := time.Now()
	b, asked := startSettingsCounter(t, "STAT maxbytes")
	attunetest.Eventually(t, "it is asked again", func() bool {
		return b.Takes(kvtest.Key("k"), 100) == nil && asked.Load() >= 2
	})
	if took := time.Since(began); took < time.Second {
		t.Errorf("it was asked again after %v", took)
	}
}

func TestMemcachedThatForbidsListing(t *testing.T) {
	t.Parallel()
	_, err := kvtest.Listed(t, kvtest.OpenMemcached(t, attunetest.StartMemcached(t, "-X").Addr, "?timeout=2m"))
	kvtest.MustFail(t, err, kvadapter.ErrUnavailable, "without -X")
}

func TestLargeWriteThatAProxyRefusesIsSentOnce(t *testing.T) {
	t.Parallel()
	l := kvtest.Listen(t)
	kvtest.ServeEach(t, l, func(nc net.Conn) {
		io.WriteString(nc, "SERVER_ERROR Connection refused\r\n")
		io.Copy(io.Discard, nc)
	})
	b := kvtest.OpenMemcached(t, l.Addr().String(), "?timeout=10s")
	err := b.Put(t.Context(), kvtest.Key("k"), kvtest.Record(1, string(make([]byte, kvadapter.Large))))
	kvtest.MustFail(t, err, kvadapter.ErrUnavailable, "Connection refused")
	if dials := kvtest.Stat(t, b, "server_0_dials"); dials != 1 {
		t.Errorf("it was sent on %d connections", dials)
	}
}
