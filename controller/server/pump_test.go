package server

import (
	"fmt"
	"io"
	"net"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/attunekv/attune/controller/config"
)

// dialPipe connects to a server with pumps. A pipe has no buffer, so all output that is not read stays in the pump.
func dialPipe(srv *Server) net.Conn {
	client, served := net.Pipe()
	srv.admit(served, nil, config.Port{}, 0, 10)
	return client
}

func TestClosedPumpSendsItsRestToASlowClient(t *testing.T) {
	value := strings.Repeat("v", 20_000)
	response := "VALUE k 0 20000\r\n" + value + "\r\nEND\r\n"
	for _, c := range []struct {
		idleTimeout time.Duration
		want        string
	}{{0, response}, {2 * time.Minute, response}, {30 * time.Second, ""}} {
		synctest.Test(t, func(t *testing.T) {
			cfg := testConfig()
			cfg.Listen, cfg.IdleTimeout, cfg.Hooks.Goroutines = nil, c.idleTimeout, true
			srv := start(t, cfg)
			client := dialPipe(srv)
			defer client.Close()
			expect(t, client, "set k 0 0 20000\r\n"+value+"\r\n", "STORED\r\n")
			expect(t, client, "get k\r\nquit\r\n", "")
			time.Sleep(time.Minute)
			if counts := srv.counts.open.count() == 1; counts != (c.want != "") {
				t.Errorf("with an idle timeout of %v, the connection counts: %t", c.idleTimeout, counts)
			}
			client.SetDeadline(time.Time{})
			if got, err := io.ReadAll(client); string(got) != c.want || err != nil {
				t.Errorf("with an idle timeout of %v, the client gets %d bytes, want %d: %v", c.idleTimeout, len(got), len(c.want), err)
			}
		})
	}
}

func TestDrainEndsAClosedPumpWhoseClientDoesNotRead(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cfg := testConfig()
		cfg.Listen, cfg.Hooks.Goroutines = nil, true
		srv := start(t, cfg)
		client := dialPipe(srv)
		defer client.Close()
		expect(t, client, "get k\r\n", "")
		began := time.Now()
		err := srv.Drain(t.Context(), func(time.Time) {})
		if took := time.Since(began); err == nil || took < cfg.DrainTimeout || took > cfg.DrainTimeout+time.Second {
			t.Errorf("the drain ends after %v with %v", took, err)
		}
	})
}

func TestDrainServesAConnectionForItsGraceAndThenDismissesIt(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const write = "set k 0 0 1\r\nv\r\n"
		cfg := testConfig()
		cfg.Listen, cfg.Hooks.Goroutines = nil, true
		srv := start(t, cfg)
		client := dialPipe(srv)
		defer client.Close()
		expect(t, client, write, "STORED\r\n")
		drained := make(chan error, 1)
		go func() { drained <- srv.Drain(t.Context(), func(time.Time) {}) }()
		time.Sleep(DrainGrace * 3 / 4)
		expect(t, client, write, "STORED\r\n")
		time.Sleep(DrainGrace / 2)
		expect(t, client, write, "SERVER_ERROR not ready: this controller is stopping\r\n")
		if err := <-drained; err != nil {
			t.Error(err)
		}
	})
}

// The pumps share their buffers, so a pump must not touch one that it has returned.
func TestPumpsKeepLongValuesApart(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cfg := testConfig()
		cfg.Listen, cfg.Hooks.Goroutines = nil, true
		srv := start(t, cfg)
		var clients sync.WaitGroup
		for i := range 4 {
			clients.Go(func() {
				client := dialPipe(srv)
				defer client.Close()
				for _, repeats := range []int{1, 300, 5000, 30_000} {
					value := strings.Repeat(fmt.Sprint("client", i), repeats)
					go fmt.Fprintf(client, "set k%d 0 0 %d\r\n%s\r\nget k%[1]d\r\n", i, len(value), value)
					want := fmt.Sprintf("STORED\r\nVALUE k%d 0 %d\r\n%s\r\nEND\r\n", i, len(value), value)
					got := make([]byte, len(want))
					if _, err := io.ReadFull(client, got); err != nil || string(got) != want {
						t.Errorf("client %d gets another value than its %d bytes: %v", i, len(value), err)
						return
					}
				}
			})
		}
		clients.Wait()
	})
}
