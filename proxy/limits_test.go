package proxy

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/attunekv/attune/internal/report/failure"
)

func largeSet(key string, size int) string {
	return fmt.Sprintf("set %s 0 0 %d\r\n%s\r\n", key, size, strings.Repeat("v", size))
}

func TestConnectionsBeyondTheLimitAreRefused(t *testing.T) {
	play(t, func(o *Options) { o.MaxConns = 1 }, func(s *stage) {
		first := s.connect()
		first.ask("mn\r\n", "MN\r\n")
		s.connect().ask("", tooManyConnections)
		first.Close()
		time.Sleep(time.Second)
		s.connect().ask("mn\r\n", "MN\r\n")
	})
}

func TestRequestsBeyondTheMemoryAreRefused(t *testing.T) {
	play(t, nil, func(s *stage) {
		u := s.connect()
		u.ask(largeSet("fits", 1<<20)+largeSet("k", 5<<20)+set("next"), "STORED\r\n"+removalOwed(failure.ProxyFull)+"STORED\r\n")
		s.expect(s.a, "set fits 0 0 1048576", "set next 0 0 1")
		u.ask("get"+strings.Repeat(" key", 100_000)+"\r\n", "END\r\n")
		u.ask("get"+strings.Repeat(" key", 2<<20)+"\r\nmn\r\n", serverError(failure.ProxyFull)+"MN\r\n")
	})
}

func TestRequestWaitsForMemory(t *testing.T) {
	play(t, nil, func(s *stage) {
		first, request := s.connect(), largeSet("k", 2<<20)
		first.send(request[:len(request)-1])
		time.AfterFunc(time.Second, func() { first.Close() })
		time.Sleep(time.Millisecond)
		if took := s.connect().ask(request, "STORED\r\n"); took < time.Second/2 {
			t.Errorf("both requests have fitted, after %v", took)
		}
	})
}

func TestSlowClientsHarmNoOther(t *testing.T) {
	play(t, nil, func(s *stage) {
		large := value("large", 900_000) + "END\r\n"
		s.a.answer("get large", large)
		var stalled []user
		for range 20 {
			reader, writer := s.connect(), s.connect()
			reader.send("get large\r\n")
			writer.send("set k 0 0 1000000\r\nv")
			stalled = append(stalled, reader)
		}
		time.Sleep(time.Minute)
		if used := s.proxy.memory.used.Load(); used > s.proxy.memory.limit/2 {
			t.Errorf("stalled clients hold %d bytes", used)
		}
		s.connect().ask(largeSet("k", 900_000)+"get large\r\n", "STORED\r\n"+large)
		for _, u := range stalled {
			u.ask("", large)
		}
	})
}

func TestAdminAddress(t *testing.T) {
	play(t, nil, func(s *stage) {
		require := func(path string, status int, texts ...string) {
			t.Helper()
			w := httptest.NewRecorder()
			s.proxy.Handler().ServeHTTP(w, httptest.NewRequest(http.MethodGet, path, nil))
			for _, text := range texts {
				if w.Code != status || !strings.Contains(w.Body.String(), text) {
					t.Errorf("%s lacks %q: %d %s", path, text, w.Code, w.Body)
				}
			}
		}
		s.a.answer("incr", hangUp)
		s.a.answer("set", serverError(failure.DiskFull))
		s.connect().ask("incr n 1\r\nget k\r\n"+set("k"), serverError(failure.ExecutorLost)+"END\r\nSTORED\r\n")
		require("/readyz", http.StatusOK, "ready")
		require("/metrics", http.StatusOK,
			"attune_proxy_connections 1\n", `attune_proxy_commands_total{kind="write"} 2`, "attune_proxy_repeated_commands_total 1\n",
			`attune_proxy_failed_commands_total{outcome="unknown"} 1`, fmt.Sprintf("attune_proxy_moves_total{listen=%q} 1", s.addr),
			fmt.Sprintf("attune_proxy_controller_current{controller=%q,listen=%q} 1", s.b.addr(), s.addr))
		s.a.host.Kill()
		s.b.change(func() { s.b.why = "no quorum" })
		time.Sleep(time.Second)
		require("/readyz", http.StatusServiceUnavailable, "no quorum")
		require("/healthz", http.StatusOK, "ok")
	})
}
