package server

import (
	"bufio"
	"fmt"
	"io"
	"net"
	"strings"
	"testing"
	"time"

	"github.com/attunekv/attune/internal/tests/attunetest"
)

// An upload waits for the memory of another one, until the connection of that one is interrupted.
func TestUploadsTakeTurns(t *testing.T) {
	t.Parallel()
	const size = 100 << 10
	for _, goroutines := range []bool{false, true} {
		cfg := testConfig()
		cfg.Hooks.Goroutines = goroutines
		srv := start(t, cfg)
		srv.env.Budget.Uploads.SetLimit(size * 3 / 2)
		uploads := &srv.queues.uploads
		stalled, waiting := dial(t, srv), dial(t, srv)
		fmt.Fprintf(stalled, "set stalled 0 0 %d\r\nv", size)
		attunetest.Eventually(t, "the upload has begun", func() bool {
			uploads.receiversMu.Lock()
			defer uploads.receiversMu.Unlock()
			return len(uploads.receivers) == 1
		})
		uploads.mu.Lock()
		uploads.stallTimeout = func() time.Duration { return 0 } // however slow this machine is
		uploads.mu.Unlock()
		fmt.Fprintf(waiting, "set waiting 0 0 %d\r\n", size)
		attunetest.Eventually(t, "the second upload waits", func() bool { return uploads.length.Load() == 1 })
		wantStored(t, dial(t, srv), "set light 0 0 1\r\nv\r\n")

		uploads.interrupt()
		if _, err := stalled.Read(make([]byte, 1)); err != io.EOF {
			t.Errorf("the stalled connection: %v", err)
		}
		wantStored(t, waiting, strings.Repeat("v", size)+"\r\n")
		attunetest.Eventually(t, "the memory is repaid", func() bool {
			return srv.queues.length() == 0 && srv.env.Budget.Uploads.Used() == 0
		})
	}
}

// wantStored sends the rest of a command, and expects its success.
func wantStored(t *testing.T, c net.Conn, rest string) {
	t.Helper()
	if _, err := io.WriteString(c, rest); err != nil {
		t.Fatal(err)
	}
	if line, err := bufio.NewReader(c).ReadString('\n'); line != "STORED\r\n" {
		t.Fatalf("%q, %v", line, err)
	}
}
