package faults

import (
	"context"
	"fmt"
	"io"
	"net"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/attunekv/attune/test/attunetest"
)

// repeat sends commands to a controller 50 times a second, until the test ends.
func repeat(t *testing.T, addr, commands string) {
	conn, err := net.Dial("tcp", addr)
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(context.Background())
	var client sync.WaitGroup
	t.Cleanup(func() {
		cancel()
		conn.Close()
		client.Wait()
	})
	client.Go(func() { _, _ = io.Copy(io.Discard, conn) })
	client.Go(func() {
		for ticks := time.Tick(20 * time.Millisecond); ctx.Err() == nil; <-ticks {
			_, _ = io.WriteString(conn, commands) // it fails when the test ends
		}
	})
}

// The page shows keys only to the holder of the admin token, and as text. It answers which key is hot
// and what fills the cache, and looks up any key that it shows.
func TestPageOfKeys(t *testing.T) {
	beside(t)
	b := newBrowser(t)
	token, readToken := filepath.Join(t.TempDir(), "token"), filepath.Join(t.TempDir(), "token")
	attunetest.WriteFile(t, readToken, []byte("reader\n"))
	attunetest.WriteFile(t, token, []byte("sesame\n"))
	c := attunetest.StartCluster(t, attunetest.ClusterOptions{Nodes: 1, Level: eventual, Args: []string{"--admin-token-file", token, "--admin-read-token-file", readToken}})

	// Each is in the list of the hottest keys, and the size of its value tells which one was looked up.
	long := strings.Repeat("k", 250)
	keys := []struct{ raw, shown string }{
		{"<img/src=x/onerror=alert(1)>", "<img/src=x/onerror=alert(1)>"},
		{"abc\u202edef", `abc\xe2\x80\xaedef`},
		{"\xff\x1b[31m&key=%41+", `\xff\x1b[31m&key=%41+`},
		{`App\x41`, `App\x5cx41`},
		{long, long},
	}
	var commands strings.Builder
	for i, k := range keys {
		fmt.Fprintf(&commands, "set %s 0 0 %d\r\n%s\r\n", k.raw, i+1, strings.Repeat("v", i+1))
		commands.WriteString(strings.Repeat("get "+k.raw+"\r\n", 9))
	}
	commands.WriteString(strings.Repeat("get user:42\r\n", 100))
	repeat(t, c.Nodes[0].Listen, commands.String())
	commands.Reset()
	for i := range 500 {
		fmt.Fprintf(&commands, "set page:%d 0 0 1000 noreply\r\n%s\r\n", i, strings.Repeat("v", 1000))
	}
	pages, err := net.Dial("tcp", c.Nodes[0].Listen)
	if err != nil {
		t.Fatal(err)
	}
	defer pages.Close()
	if _, err := io.WriteString(pages, commands.String()); err != nil {
		t.Fatal(err)
	}

	const noKeys = `!document.getElementById('unlock').hidden && !/user:42|page:|onerror/.test(document.documentElement.outerHTML)`
	b.open("any:reader@" + c.Nodes[0].Admin)
	b.says("#status", "All data is served")
	b.shows(noKeys)
	b.clean() // it has requested nothing that is refused
	for _, wrong := range []string{"guess", "reader"} {
		b.types("#token", wrong+"\r")
		b.says("#refused", "refused this token")
		b.shows(noKeys)
	}

	// A lookup waits for the token.
	b.types("#key", "absent\r")
	b.says("#found", "needs the admin token")
	b.types("#token", "sesame\r")
	b.says("#found", "miss", "never stored")
	b.says("#answer-key", "user:42")
	b.says("#answer-prefix", "page:")
	b.says("#clients", "127.0.0.1")
	b.says("#misses", "Never stored")
	for i, k := range keys {
		b.shows(fmt.Sprintf(`[...document.querySelectorAll('#hottest button')].some((e) => e.textContent === %q && !e.click())`, k.shown))
		b.says("#found", "Key "+k.shown, "✓ hit", fmt.Sprint("in memory", i+1, " B"))
	}
	b.counts("img", 0)
	b.usable()
	// The page is still updated: the browser has kept the read token.
	b.shows(`(window.before ??= ` + text("#foot") + `) !== ` + text("#foot"))

	b.types("#lock", "\r")
	b.shows(noKeys)
	b.clean("401")
}
