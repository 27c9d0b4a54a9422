package controller

import (
	"encoding/base64"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/attunekv/attune/test/attunetest"
)

// passedCommands are formats with a key and a digit. The digit also serves as a cas: both servers count from 1.
var passedCommands = []string{
	"get %[1]s\r\n", "gets %[1]s k0 k1 k2\r\n", "gat 100 %[1]s k1\r\n", "touch %[1]s 100\r\n", "touch %[1]s -1\r\n", "delete %[1]s\r\n",
	"set %[1]s %[2]d 0 1\r\n%[2]d\r\n", "set %[1]s 0 0 1 noreply\r\nx\r\n", "add %[1]s 0 100 1\r\n%[2]d\r\n", "replace %[1]s 7 0 1\r\n%[2]d\r\n",
	"append %[1]s 0 0 1\r\nx\r\n", "prepend %[1]s 0 0 1\r\nx\r\n", "cas %[1]s 0 0 1 %[2]d\r\n1\r\n", "incr %[1]s %[2]d\r\n", "decr %[1]s %[2]d\r\n",
	"mg %[1]s v f c k\r\n", "mg %[1]s s q\r\n", "md %[1]s C%[2]d\r\n", "ms %[1]s 1 c F%[2]d\r\n5\r\n", "ma %[1]s v N0 J%[2]d\r\n",
}

func TestPassedCommandsGetTheResponsesOfMemcached(t *testing.T) {
	t.Parallel()
	eachDriver(t, func(t *testing.T, cfg Config) {
		cfg = withNamespaces(cfg)
		cfg.WarmFrom = "memcached://" + attunetest.StartMemcached(t).Addr + patient + "&namespace=shop"
		_, shop, _ := dialNamespaces(t, start(t, cfg))
		plain, random := behind(t, attunetest.StartMemcached(t)), rand.New(rand.NewPCG(1, 2))
		keys := []string{"k0", "k1", "k2", strings.Repeat("k", 250)}
		for range 100 {
			var pipeline strings.Builder
			for range 1 + random.IntN(50) {
				fmt.Fprintf(&pipeline, passedCommands[random.IntN(len(passedCommands))], keys[random.IntN(len(keys))], random.IntN(10))
			}
			plain.send(pipeline.String() + "mn\r\n")
			shop.send(pipeline.String() + "mn\r\n")
			for want := ""; !strings.HasPrefix(want, "MN"); {
				want = plain.line()
				if got := shop.line(); got != want {
					t.Fatalf("got %q, want %q in %q", got, want, pipeline.String())
				}
			}
		}
		shop.ask("set k0 0 0 1\r\nv\r\nflush_all\r\nget k0\r\n", "STORED\r\nOK\r\nEND\r\n")
	})
}

func TestPassedWriteOutlastsARestartOfTheOldServer(t *testing.T) {
	t.Parallel()
	m, cfg := attunetest.StartMemcached(t), testConfig(t)
	cfg.WarmFrom = "memcached://" + m.Addr + patient
	c := dial(t, start(t, cfg))
	key := base64.StdEncoding.EncodeToString([]byte("a b"))
	c.ask("ms "+key+" 1 b\r\nv\r\n", "HD\r\n")
	m.Kill()
	m.Start()
	time.Sleep(200 * time.Millisecond) // a connection that was used just now is trusted
	c.ask("add k 0 0 1\r\nv\r\n", "STORED\r\n")
	behind(t, m).wantValue("k", "v")
}

func TestTakeoverNeedsTheRightToFlush(t *testing.T) {
	t.Parallel()
	cfg := withNamespaces(testConfig(t))
	cfg.WarmFrom = "memcached://" + attunetest.StartMemcached(t).Addr + patient + "&namespace=shop"
	cfg.AuthFile = filepath.Join(t.TempDir(), "users")
	if err := os.WriteFile(cfg.AuthFile, []byte("shop:secret prefix=shop:\nnarrow:secret prefix=shop:attune:\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	n := start(t, cfg)
	for _, c := range []struct {
		user, command string
		takesOver     bool
	}{
		{"narrow", "delete attune:take-over:force", false},
		{"shop", "md attune:take-over:force C0", false}, // as a proxy sends it after a failure
		{"shop", "delete attune:take-over:force", true},
	} {
		shop := dialAddr(t, n.Addrs()[1])
		shop.set("login", []byte(c.user+" secret"))
		shop.send(c.command + "\r\n")
		if got := shop.line(); n.old.Load().Passes() == c.takesOver {
			t.Errorf("%+v: %q", c, got)
		}
	}
}

func TestRefusedTakeoverIsNoFailedCommand(t *testing.T) {
	t.Parallel()
	eachDriver(t, func(t *testing.T, cfg Config) {
		m := attunetest.StartMemcached(t)
		cfg.WarmFrom = "memcached://" + m.Addr + patient
		n := start(t, cfg)
		m.Kill()
		c := dial(t, n)
		c.send("delete attune:take-over\r\n")
		if got := c.line(); !strings.HasPrefix(got, "SERVER_ERROR not executed: no import is possible") {
			t.Fatalf("the takeover from a dead server gets %q", got)
		}
		c.ask("get k\r\n", "END\r\n")
		if failed := n.server.Counts().Failed; failed != 0 {
			t.Errorf("%d commands count as failed", failed)
		}
	})
}

func TestSettingsHaveWarmFromOnlyAfterTheTakeover(t *testing.T) {
	t.Parallel()
	cfg := testConfig(t)
	cfg.WarmFrom = "memcached://" + attunetest.StartMemcached(t).Addr + patient
	n := start(t, cfg)
	if got := dial(t, n).stats("settings")["warm_from"]; got != "" {
		t.Errorf("while commands are passed, warm_from is %q", got)
	}
	takeOver(t, n)
	if got := dial(t, n).stats("settings")["warm_from"]; got != cfg.WarmFrom {
		t.Errorf("after the takeover, warm_from is %q", got)
	}
}

func TestPassedReadsLeaveTheRightToRenew(t *testing.T) {
	t.Parallel()
	for _, hash := range []string{"modula", "any"} {
		a, b, cfg := attunetest.StartMemcached(t), attunetest.StartMemcached(t), testConfig(t)
		cfg.WarmFrom = "memcached://" + a.Addr + "," + b.Addr + patient + "&hash=" + hash
		c := dial(t, start(t, cfg))
		for read, response := range map[string]string{
			"get k\r\n":       "VALUE k 7 1\r\nv\r\nEND\r\n",
			"gat 100 k\r\n":   "VALUE k 7 1\r\nv\r\nEND\r\n",
			"touch k 100\r\n": "TOUCHED\r\n",
		} {
			c.ask("set k 7 0 1\r\nv\r\nmd k I\r\n", "STORED\r\nHD\r\n")
			c.ask(read, response)
			c.send("mg k s\r\n")
			if got := c.line(); !strings.Contains(got, "W") {
				t.Errorf("hash=%s: after %q, mg gets %q", hash, read, got)
			}
		}
	}
}
