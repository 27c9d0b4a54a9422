package valkey_test

import (
	"bufio"
	"context"
	"crypto/tls"
	"fmt"
	"io"
	"net"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/attunekv/attune/internal/access/tlsfiles"
	"github.com/attunekv/attune/kvadapter"
	"github.com/attunekv/attune/kvadapter/internal/kvtest"
	"github.com/attunekv/attune/test/attunetest"
)

// The tests of this file replay the answers in which other versions differ from the server that is
// installed.

// replay serves l as a server of this kind and version. answer gets each command, its words joined by
// blanks, and returns the reply, or "" for that of an empty single server.
func replay(t *testing.T, l net.Listener, kind, version string, answer func(command string) string) {
	usual := map[string]string{
		"HELLO":   "%3\r\n" + bulk("server") + bulk(kind) + bulk("version") + bulk(version) + bulk("proto") + ":3\r\n",
		"CLUSTER": "-ERR This instance has cluster support disabled\r\n",
		"INFO":    verbatimText("run_id:1\r\nrole:master\r\n"),
		"DBSIZE":  ":0\r\n",
		"SCAN":    "*2\r\n" + bulk("0") + "*0\r\n",
		"PING":    "+PONG\r\n",
	}
	kvtest.ServeEach(t, l, func(nc net.Conn) {
		for in := bufio.NewReader(nc); ; {
			words, err := readCommand(in)
			if err != nil {
				return
			}
			reply := answer(strings.Join(words, " "))
			if reply == "" {
				reply = usual[words[0]]
			}
			if reply == "" {
				reply = "+OK\r\n"
			}
			io.WriteString(nc, reply)
		}
	})
}

func readCommand(in *bufio.Reader) (words []string, err error) {
	var n, size int
	if _, err := fmt.Fscanf(in, "*%d\r\n", &n); err != nil {
		return nil, err
	}
	for range n {
		if _, err := fmt.Fscanf(in, "$%d\r\n", &size); err != nil {
			return nil, err
		}
		word := make([]byte, size+2)
		if _, err := io.ReadFull(in, word); err != nil {
			return nil, err
		}
		words = append(words, string(word[:size]))
	}
	return words, nil
}

func bulk(text string) string { return fmt.Sprintf("$%d\r\n%s\r\n", len(text), text) }

func verbatimText(text string) string { return fmt.Sprintf("=%d\r\ntxt:%s\r\n", len(text)+4, text) }

// Redis 6.2 takes one section in INFO. It is counted, listed, and its restarts are noticed.
func TestRedis6IsCounted(t *testing.T) {
	t.Parallel()
	l := kvtest.Listen(t)
	var run atomic.Int64
	replay(t, l, "redis", "6.2.16", func(command string) string {
		switch {
		case command == "INFO server":
			return verbatimText(fmt.Sprintf("# Server\r\nredis_version:6.2.16\r\nrun_id:%040d\r\n", run.Load()))
		case command == "INFO replication":
			return verbatimText("# Replication\r\nrole:master\r\nconnected_slaves:0\r\n")
		case strings.HasPrefix(command, "INFO "):
			return "-ERR syntax error\r\n"
		case strings.HasPrefix(command, "CLIENT SETINFO"):
			return "-ERR Unknown subcommand or wrong number of arguments for 'SETINFO'. Try CLIENT HELP.\r\n"
		case command == "DBSIZE":
			return ":1\r\n"
		case strings.HasPrefix(command, "SCAN "):
			return "*2\r\n" + bulk("0") + "*1\r\n" + bulk("attune:k")
		}
		return ""
	})
	b := kvtest.OpenValkey(t, "redis://"+l.Addr().String()+"?timeout=2m").(kvadapter.Expirer)
	// The last step is a failover back to a server that was the primary before.
	for restarts, id := range []int64{1, 2, 1} {
		run.Store(id)
		if n, err := b.Items(t.Context()); n != 1 || err != nil || b.Restarts() != int64(restarts) {
			t.Errorf("%d items, %v, %d restarts; want 1 item and %d restarts", n, err, b.Restarts(), restarts)
		}
	}
	if keys := keysOf(t, b); len(keys) != 1 || keys["k"] != 1 {
		t.Errorf("listed %v", keys)
	}
}

// keysOf returns how often each key is listed.
func keysOf(t *testing.T, b kvadapter.Lister) map[string]int {
	t.Helper()
	keys := make(map[string]int)
	err := b.Keys(t.Context(), func(key []byte) bool {
		keys[string(key)]++
		return true
	})
	if err != nil {
		t.Fatal(err)
	}
	return keys
}

// A Cluster of Valkey 8 announces its port for TLS beside the plain one.
func TestValkey8ClusterWithTLS(t *testing.T) {
	t.Parallel()
	until := time.Now().Add(time.Hour)
	ca, err := tlsfiles.NewCA("test", until)
	if err != nil {
		t.Fatal(err)
	}
	caPEM, _, err := ca.PEM()
	if err != nil {
		t.Fatal(err)
	}
	cert, key, err := ca.Issue("valkey", []string{"127.0.0.1"}, time.Time{}, until)
	if err != nil {
		t.Fatal(err)
	}
	pair, err := tls.X509KeyPair(cert, key)
	if err != nil {
		t.Fatal(err)
	}
	caFile := filepath.Join(t.TempDir(), "ca")
	attunetest.WriteFile(t, caFile, caPEM)

	l := kvtest.Listen(t)
	_, plainPort, _ := net.SplitHostPort(attunetest.FreeAddr(t))
	_, tlsPort, _ := net.SplitHostPort(l.Addr().String())
	secure := tls.NewListener(l, &tls.Config{Certificates: []tls.Certificate{pair}})
	replay(t, secure, "valkey", "8.0.1", func(command string) string {
		if command != "CLUSTER SHARDS" {
			return ""
		}
		return "*1\r\n%2\r\n" + bulk("slots") + "*2\r\n:0\r\n:16383\r\n" + bulk("nodes") + "*1\r\n%5\r\n" +
			bulk("port") + ":" + plainPort + "\r\n" + bulk("tls-port") + ":" + tlsPort + "\r\n" +
			bulk("endpoint") + bulk("127.0.0.1") + bulk("role") + bulk("master") + bulk("health") + bulk("online")
	})
	ctx, cancel := context.WithTimeout(t.Context(), attunetest.Patience)
	defer cancel()
	b := kvtest.OpenValkey(t, "valkeys://"+l.Addr().String()+"?timeout=2m&ca="+caFile)
	if err := b.Put(ctx, kvtest.Key("k"), kvtest.Record(1, "v")); err != nil {
		t.Error(err)
	}
}

// A census that takes longer than a count may wait goes on, and counts succeed meanwhile.
func TestValkeyWithManyKeysIsCounted(t *testing.T) {
	t.Parallel()
	l := kvtest.Listen(t)
	var begun atomic.Int64
	var mayEnd atomic.Bool
	replay(t, l, "redis", "7.0.15", func(command string) string {
		switch {
		case strings.HasPrefix(command, "SCAN 0 "):
			begun.Add(1)
			return "*2\r\n" + bulk("17") + "*3\r\n" + bulk("attune:k") + bulk("foreign") + bulk("attune")
		case command == "DBSIZE":
			return ":3000000\r\n"
		case strings.HasPrefix(command, "SCAN ") && !mayEnd.Load():
			time.Sleep(time.Millisecond)
			return "*2\r\n" + bulk("17") + "*0\r\n"
		}
		return ""
	})
	b := kvtest.OpenValkey(t, "valkey://"+l.Addr().String()+"?timeout=2m").(kvadapter.Counter)
	counts := func(want int64) func() bool {
		return func() bool {
			ctx, cancel := context.WithTimeout(t.Context(), 400*time.Millisecond)
			defer cancel()
			n, err := b.Items(ctx)
			return n == want && err == nil
		}
	}
	for range 2 {
		attunetest.Eventually(t, "all keys are counted", counts(3_000_000))
	}
	mayEnd.Store(true)
	attunetest.Eventually(t, "foreign keys are left out", counts(3_000_000-2))
	if n := begun.Load(); n != 1 {
		t.Errorf("the census began %d times", n)
	}
}
