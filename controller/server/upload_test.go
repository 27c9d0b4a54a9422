package server

import (
	"bufio"
	"fmt"
	"io"
	"net"
	"strings"
	"testing"
	"time"

	"github.com/attunekv/attune/controller/config"
	"github.com/attunekv/attune/internal/report/failure"
	"github.com/attunekv/attune/test/attunetest"
)

// An upload waits for the memory of another one, until it is refused and the silent connection is closed.
func TestUploadsTakeTurns(t *testing.T) {
	t.Parallel()
	const size = 100 << 10
	for _, goroutines := range []bool{false, true} {
		cfg := testConfig()
		cfg.Hooks.Goroutines = goroutines
		srv := start(t, cfg)
		others := srv.env.Budget.Uploads.Limit() - size*3/2
		srv.env.Budget.Uploads.Add(others)
		admission := srv.env.Admission
		stalled, waiting := dial(t, srv), dial(t, srv)
		fmt.Fprintf(stalled, "set stalled 0 0 %d\r\nv", size)
		attunetest.Eventually(t, "the upload has begun", func() bool { return srv.env.Budget.Uploads.Used() > others })
		fmt.Fprintf(waiting, "set waiting 0 0 %d\r\n", size)
		attunetest.Eventually(t, "the second upload waits", func() bool { return admission.Waiting() == 1 })
		wantStored(t, dial(t, srv), "set light 0 0 1\r\nv\r\n")

		// From now on a stall ends within seconds.
		if err := srv.env.Update(func(c *config.Config) error { c.OpTimeout = time.Second; return nil }); err != nil {
			t.Fatal(err)
		}
		if _, err := stalled.Read(make([]byte, 1)); err != io.EOF {
			t.Errorf("the stalled connection: %v", err)
		}
		value := strings.Repeat("v", size) + "\r\n"
		wantReply(t, waiting, value, "SERVER_ERROR "+failure.Busy.Error()+"\r\n")
		wantStored(t, waiting, fmt.Sprintf("set waiting 0 0 %d\r\n%s", size, value))
		attunetest.Eventually(t, "the memory is repaid", func() bool {
			return admission.Waiting() == 0 && srv.env.Budget.Uploads.Used() == others
		})
	}
}

// wantStored sends the rest of a command, and expects its success.
func wantStored(t *testing.T, c net.Conn, rest string) {
	t.Helper()
	wantReply(t, c, rest, "STORED\r\n")
}

func wantReply(t *testing.T, c net.Conn, rest, reply string) {
	t.Helper()
	if _, err := io.WriteString(c, rest); err != nil {
		t.Fatal(err)
	}
	if line, err := bufio.NewReader(c).ReadString('\n'); line != reply {
		t.Fatalf("%q, %v", line, err)
	}
}
