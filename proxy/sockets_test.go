package proxy

import (
	"encoding/binary"
	"io"
	"net/http"
	"net/http/httptest"
	"runtime"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/attunekv/attune/internal/report/failure"
	"github.com/attunekv/attune/protocol"
)

// These tests see only what passes the sockets of the proxy, so they hold however it reaches its controllers.

func (u user) closeWrite() {
	u.t.Helper()
	if err := u.Conn.(interface{ CloseWrite() error }).CloseWrite(); err != nil {
		u.t.Fatal(err)
	}
}

func (f *fake) acceptedConnections() (n int) {
	f.change(func() { n = f.accepted })
	return n
}

// timesReceived returns how often f has received a command.
func (f *fake) timesReceived(line string) (n int) {
	f.change(func() {
		n = len(slices.DeleteFunc(slices.Clone(f.received), func(l string) bool { return l != line }))
	})
	return n
}

func (s *stage) expectMetrics(lines ...string) {
	s.t.Helper()
	w := httptest.NewRecorder()
	s.proxy.Handler().ServeHTTP(w, httptest.NewRequest(http.MethodGet, "/metrics", nil))
	for _, line := range lines {
		if !strings.Contains(w.Body.String(), "\n"+line+"\n") {
			s.t.Errorf("the metrics lack %s", line)
		}
	}
}

func TestClientThatClosesOnlyItsSendingSideIsServed(t *testing.T) {
	const del, deleted = "delete k\r\n", "DELETED\r\n"
	for name, script := range map[string]func(u user) (want string){
		"flush":        func(u user) string { u.send("flush_all\r\n"); return "OK\r\n" },
		"after a read": func(u user) string { u.send("get k\r\n" + del); return "END\r\n" + deleted },
		"long":         func(u user) string { u.send(strings.Repeat(del, 8000)); return strings.Repeat(deleted, 8000) },
		"after a pause": func(u user) string {
			u.ask("mn\r\n", "MN\r\n")
			time.Sleep(100 * time.Millisecond)
			u.send(del)
			return deleted
		},
		"line by line": func(u user) string {
			for range 3 {
				u.send(del)
				time.Sleep(time.Millisecond)
			}
			return strings.Repeat(deleted, 3)
		},
	} {
		t.Run(name, func(t *testing.T) {
			playNumbered(t, nil, func(s *stage) {
				s.b.answer("flush_all", "OK\r\n")
				s.a.host.Freeze(true)
				u := s.connect()
				want := script(u)
				u.closeWrite()
				if got, err := io.ReadAll(u); string(got) != want {
					t.Errorf("the client has got %d bytes, %.100q, want %.100q: %v", len(got), got, want, err)
				}
			})
		})
	}
}

func TestWritesThatTheirClientHasGivenUpFail(t *testing.T) {
	for _, timeout := range []time.Duration{5 * time.Millisecond, 50 * time.Millisecond, 150 * time.Millisecond} {
		// Only a write with a receipt is sent before the controller has answered a greeting.
		for once, outcome := range map[protocol.Once]string{protocol.OnceNever: "not_executed", protocol.OnceAll: "unknown"} {
			play(t, nil, func(s *stage) {
				s.announce(once)
				s.a.host.Freeze(true)
				u := s.connect()
				u.send("delete k\r\n")
				time.Sleep(timeout)
				u.closeWrite()
				if got, _ := io.ReadAll(u); !strings.HasPrefix(string(got), "SERVER_ERROR ") {
					t.Errorf("after %v, the client has got %q", timeout, got)
				}
				s.a.host.Freeze(false)
				time.Sleep(time.Second)
				s.expect(s.a)
				s.expect(s.b)
				s.expectMetrics(`attune_proxy_failed_commands_total{outcome="` + outcome + `"} 1`)
			})
		}
	}
}

func TestWriteThatIsGivenUpWhileTheProxyConnectsIsNotExecuted(t *testing.T) {
	playNumbered(t, nil, func(s *stage) {
		s.a.host.Freeze(true)
		s.b.change(func() { s.b.distance = 200 * time.Millisecond })
		before := s.b.acceptedConnections()
		u := s.connect()
		u.send("incr k 1\r\n")
		for s.b.acceptedConnections() == before {
			time.Sleep(time.Millisecond)
		}
		u.Close()
		time.Sleep(time.Minute)
		s.expect(s.b)
	})
}

// Such a client is no script: it has awaited a response before.
func TestWriteThatAClientCancelsAtOnceIsNotRepeated(t *testing.T) {
	playNumbered(t, nil, func(s *stage) {
		u := s.connect()
		u.ask("get k\r\n", "END\r\n")
		s.a.host.Freeze(true)
		u.send("incr k 1\r\n")
		u.Close()
		time.Sleep(time.Minute)
		s.expect(s.b)
	})
}

// The proxy finds the write and the end of the connection together, but the client has waited in between.
func TestWriteThatWasGivenUpBehindADelayedReadIsNotExecuted(t *testing.T) {
	playNumbered(t, nil, func(s *stage) {
		s.a.host.Freeze(true)
		u := s.connect()
		u.send("get k\r\n")
		time.Sleep(50 * time.Millisecond)
		u.send("delete k\r\n")
		time.Sleep(100 * time.Millisecond)
		u.Close()
		time.Sleep(time.Minute)
		s.expect(s.b, "get k")
	})
}

func TestProxyLeavesAPathThatLosesLargePackets(t *testing.T) {
	for _, once := range []protocol.Once{protocol.OnceAll, protocol.OnceNever} {
		play(t, nil, func(s *stage) {
			s.announce(once)
			u := s.connect()
			u.ask(set("small"), "STORED\r\n")
			s.a.host.LoseLargePackets(1400)
			u.send(largeSet("first", 5000))
			time.Sleep(time.Second)
			if took := s.connect().ask(largeSet("next", 5000), "STORED\r\n"); took > 100*time.Millisecond {
				t.Errorf("with once=%q, the next write took %v", once, took)
			}
			u.ask("", "STORED\r\n")
			hasReceipt := once == protocol.OnceAll
			if repeated := s.b.timesReceived("set first 0 0 5000") > 0; repeated != hasReceipt {
				t.Errorf("with once=%q, the first write was repeated: %v", once, repeated)
			}
		})
	}
}

// A congested network also loses packets for some seconds, but on the way to every controller.
func TestWriteOutlastsACongestedNetwork(t *testing.T) {
	playNumbered(t, nil, func(s *stage) {
		s.a.host.LoseLargePackets(1400)
		s.b.host.LoseLargePackets(1400)
		s.connect().ask(largeSet("k", 5000), "STORED\r\n")
	})
}

// The controller reads nothing while it executes the first write, so the large ones wait in the proxy.
func TestWritesWaitForAControllerThatAppliesBackpressure(t *testing.T) {
	playNumbered(t, nil, func(s *stage) {
		s.a.change(func() { s.a.takes = 5 * time.Second })
		s.connect().ask(set("k")+largeSet("k", 1<<20), "STORED\r\nSTORED\r\n")
		s.expect(s.b)
	})
}

func TestWritesInFlightOutlastTheRestartOfARelay(t *testing.T) {
	for _, controllersRestart := range []bool{false, true} {
		playNumbered(t, nil, func(s *stage) {
			s.delay(time.Second)
			u := s.connect()
			u.send("incr n 1\r\n")
			time.Sleep(100 * time.Millisecond)
			for _, f := range []*fake{s.a, s.b} {
				f.change(func() {
					f.takes, f.received, f.refusal = 0, nil, "the relay is down\r\n"
					f.clock += 100
					if controllersRestart {
						f.clock += 1 << 60
					}
				})
				f.host.ResetStreams()
				time.AfterFunc(100*time.Millisecond, func() { f.change(func() { f.refusal = "" }) })
			}
			want, repeats := "1\r\n", 1
			if controllersRestart { // they cannot tell the age of the write
				want, repeats = serverError(failure.ExecutorLost), 0
			}
			u.ask("", want)
			for _, line := range []string{"round 1, 0+10, repeat", "incr n 1"} {
				if n := s.a.timesReceived(line) + s.b.timesReceived(line); n != repeats {
					t.Errorf("the controllers have received %q %d times, want %d", line, n, repeats)
				}
			}
		})
	}
}

func TestLatencyOfCommandsIsExported(t *testing.T) {
	play(t, nil, func(s *stage) {
		u := s.connect()
		time.Sleep(time.Minute) // no part of any command
		u.ask("get a\r\nget b\r\n", "END\r\nEND\r\n")
		s.delay(100 * time.Millisecond)
		u.ask(set("k"), "STORED\r\n")
		s.expectMetrics(
			`attune_proxy_command_duration_seconds_bucket{kind="read",le="0.004096"} 2`,
			`attune_proxy_command_duration_seconds_count{kind="read"} 2`,
			`attune_proxy_command_duration_seconds_bucket{kind="write",le="0.065536"} 0`,
			`attune_proxy_command_duration_seconds_bucket{kind="write",le="0.131072"} 1`)
	})
}

func liveHeap() int {
	runtime.GC()
	runtime.GC() // pools keep their content for one more cycle
	var stats runtime.MemStats
	runtime.ReadMemStats(&stats)
	return int(stats.HeapAlloc)
}

// The heap also has the other ends of the connections, so this compares with connections that have sent one small command.
func TestIdleConnectionKeepsLittleMemory(t *testing.T) {
	const clients, allowed = 50, 4 << 10
	noop := func(magic byte) string {
		return string(binary.BigEndian.AppendUint16(nil, uint16(magic)<<8|0x0a)) + string(make([]byte, 22))
	}
	type exchange struct{ request, response string }
	text, binaryNoop := exchange{"get k\r\n", "END\r\n"}, exchange{noop(0x80), noop(0x81)}
	times := func(n int, e exchange) exchange {
		return exchange{strings.Repeat(e.request, n), strings.Repeat(e.response, n)}
	}
	medium, large := value("medium", 20_000)+"END\r\n", value("large", 200_000)+"END\r\n"
	for name, test := range map[string]struct{ small, big exchange }{
		"meta multi-get":  {text, exchange{strings.Repeat("mg some:longer:key v q\r\n", 1000) + "mn\r\n", "MN\r\n"}},
		"text multi-get":  {text, exchange{"get" + strings.Repeat(" some:longer:key", 1000) + "\r\n", "END\r\n"}},
		"binary pipeline": {binaryNoop, times(1000, binaryNoop)},
		"writes":          {text, exchange{strings.Repeat("delete k noreply\r\n", 500) + "mn\r\n", "MN\r\n"}},
		"medium request":  {text, exchange{largeSet("k", 20_000), "STORED\r\n"}},
		"large request":   {text, exchange{largeSet("k", 200_000), "STORED\r\n"}},
		"medium response": {text, exchange{"get medium\r\n", medium}},
		"large response":  {text, exchange{"get large\r\n", large}},
		"full buffer":     {text, times(256, exchange{"get kk\r\n", "END\r\n"})},
		"partial command": {text, exchange{largeSet("k", 20_000) + "set k 0 0 5\r\nv", "STORED\r\n"}},
	} {
		t.Run(name, func(t *testing.T) {
			playNumbered(t, nil, func(s *stage) {
				s.a.answer("mg", "EN\r\n")
				s.a.answer("get medium", medium)
				s.a.answer("get large", large)
				var users []user
				for range clients {
					users = append(users, s.connect())
				}
				heapAfter := func(e exchange) int {
					for _, u := range users {
						u.ask(e.request, e.response)
					}
					time.Sleep(time.Second)
					s.a.change(func() { s.a.received = nil })
					return liveHeap()
				}
				before := heapAfter(test.small)
				grown := (heapAfter(test.big) - before) / clients
				t.Logf("each connection has grown by %d bytes", grown)
				if grown > allowed {
					t.Errorf("that is more than %d", allowed)
				}
			})
		})
	}
}

// A gat is a write, which is not repeated without a receipt.
func TestCommandThatArrivesInPiecesKeepsItsKind(t *testing.T) {
	play(t, nil, func(s *stage) {
		s.a.answer("gat", hangUp)
		u := s.connect()
		u.send("gat 5 a b")
		time.Sleep(time.Second)
		u.ask(" c\r\n", serverError(failure.ExecutorLost))
		s.expect(s.b)
	})
}
