package memcached_test

import (
	"bufio"
	"fmt"
	"io"
	"net"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/kvadapter"
	"github.com/attunekv/attune/kvadapter/internal/kvtest"
	"github.com/attunekv/attune/test/attunetest"
	"github.com/attunekv/attune/test/simnet"
)

// crowd takes all connections of a server but for free ones, until the test ends. It returns the line with which
// the server rejects one more.
func crowd(t *testing.T, addr string, free int) (rejection string) {
	t.Helper()
	var held []net.Conn
	for {
		nc, err := net.Dial("tcp", addr)
		if err != nil {
			t.Fatal(err)
		}
		nc.SetDeadline(time.Now().Add(attunetest.Patience))
		io.WriteString(nc, "version\r\n")
		line, _ := bufio.NewReader(nc).ReadString('\n')
		if !strings.HasPrefix(line, "VERSION") {
			nc.Close()
			rejection = line
			break
		}
		held = append(held, nc)
	}
	for i, nc := range held {
		if i < free {
			nc.Close()
		} else {
			t.Cleanup(func() { nc.Close() })
		}
	}
	return rejection
}

// TestMemcachedNearItsConnectionLimit has callers that want far more connections than a
// server has left: all of them are served, with those there are.
func TestMemcachedNearItsConnectionLimit(t *testing.T) {
	for _, free := range []int{3, 2, 1} {
		t.Run(fmt.Sprint(free), func(t *testing.T) {
			server := attunetest.StartMemcached(t, "-c", "40", "-I", "2m")
			crowd(t, server.Addr, free)
			b := kvtest.OpenMemcached(t, server.Addr, "?timeout=2m")
			var all sync.WaitGroup
			for i := range 20 {
				all.Go(func() {
					for j := range 5 {
						key := fmt.Sprintf("%d-%d", i, j)
						rec := kvtest.Record(1, strings.Repeat("v", 1+j/4*kvadapter.Large))
						if err := b.Put(t.Context(), kvtest.Key(key), rec); err != nil {
							t.Error(err)
							return
						}
						recs, errs := kvtest.GetMulti(t.Context(), b, key, "absent")
						if errs[0] != nil || string(recs[0].Value) != string(rec.Value) {
							t.Errorf("%s: %d bytes, %v", key, len(recs[0].Value), errs[0])
						}
						if _, err := b.Get(t.Context(), kvtest.Key(key), nil); err != nil {
							t.Error(err)
						}
					}
				})
			}
			all.Wait()
			if n, err := b.(kvadapter.Counter).Items(t.Context()); n != 100 || err != nil {
				t.Errorf("%d items, %v", n, err)
			}
			if list, err := kvtest.Listed(t, b); len(list) != 100 || err != nil {
				t.Errorf("%d listed, %v", len(list), err)
			}
			attunetest.Eventually(t, "it uses the limit of the server", func() bool {
				return b.(kvadapter.Expirer).Takes(attune.Key{}, 3<<19) == nil
			})
			if n := kvtest.Stat(t, b, "server_0_down"); n != 0 {
				t.Error("it counts as down")
			}
		})
	}
}

// TestMemcachedWithoutAnyConnection keeps a server at its connection limit: the error reports that,
// and the server does not count as down.
func TestMemcachedWithoutAnyConnection(t *testing.T) {
	rejection := crowd(t, attunetest.StartMemcached(t, "-c", "40").Addr, 0)
	simnet.Test(t, func(t *testing.T) {
		l := simnet.Listen(t)
		kvtest.ServeEach(t, l, func(nc net.Conn) {
			io.WriteString(nc, rejection)
			io.Copy(io.Discard, nc)
		})
		b := kvtest.OpenMemcached(t, l.Addr().String(), "")
		for range 5 {
			_, get := b.Get(t.Context(), kvtest.Key("k"), nil)
			_, items := b.(kvadapter.Counter).Items(t.Context())
			for _, err := range []error{get, items, b.Put(t.Context(), kvtest.Key("k"), kvtest.Record(1, "v"))} {
				kvtest.MustFail(t, err, kvadapter.ErrUnavailable, "too many connections", "-c")
			}
		}
		if n := kvtest.Stat(t, b, "server_0_down"); n != 0 {
			t.Error("it counts as down")
		}
		kvtest.MustFail(t, b.(kvadapter.Expirer).Takes(attune.Key{}, 3<<19), kvadapter.ErrUnavailable, "not known yet")
	})
}
