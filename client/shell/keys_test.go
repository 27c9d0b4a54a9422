package shell

import (
	"strconv"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/attunekv/attune/client/internal/memtest"
	"github.com/attunekv/attune/test/attunetest"
)

func TestKeysAndTTL(t *testing.T) {
	server := attunetest.StartMemcached(t, "-m", "16", "-t", "1").Addr
	story(t, server, []step{
		{"set|user:ä+1|v", ExitOK, "STORED\n", ""},
		{"set|page|v|--ttl|10m", ExitOK, "STORED\n", ""},
		{"keys|user:*", ExitOK, "user:ä+1\n", ""},
		{"ttl|user:ä+1", ExitOK, "-1\n", ""},
		{"ttl|none", ExitNo, "", "NOT_FOUND\n"},
		{"exists|page", ExitOK, "1\n", ""},
		{"exists|none", ExitNo, "0\n", ""},
		{"flush|1h", ExitOK, "OK\n", ""},
	})
	if left, _ := strconv.Atoi(strings.TrimSpace(run(t, server, "", false, "ttl", "page").out)); left <= 10 || left > 600 {
		t.Errorf("%d of 600 seconds are left", left)
	}
}

func TestKeysWaitsOnlyForABusyServer(t *testing.T) {
	listed := result{ExitOK, "a\n", ""}
	for refusal, want := range map[string]result{
		"BUSY currently processing crawler request": listed,
		"ERROR locked try again later":              listed,
		"OK\r\nERROR locked try again later":        listed,
		"ERROR an unknown error happened":           listed,
		"ERROR metadump not allowed":                {ExitError, "", "ERROR metadump not allowed\n"},
		"BADCLASS invalid class id":                 {ExitError, "", "the server does not list its keys: \"BADCLASS invalid class id\"\n"},
	} {
		server := memtest.Serve(t, "")
		listings := 0
		server.Answer(func(line string) string {
			if line != "lru_crawler metadump hash" {
				return ""
			}
			listings++
			if listings == 1 {
				return refusal
			}
			return "key=a exp=-1 size=60\nEND"
		})
		if got := run(t, server.Addr, "", false, "keys"); got != want {
			t.Errorf("after %q: got %+v, want %+v", refusal, got, want)
		}
	}
}

func TestDurationsAsTTL(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const day = 24 * 3600
		for text, want := range map[string]int32{
			"-1": -1, "0s": 0, "100ms": 1, "10m": 600, "30d": 30 * day, "31d": int32(time.Now().Unix()) + 31*day,
		} {
			if got, err := ttlOf(text); got != want || err != nil {
				t.Errorf("%s gives %d, %v; want %d", text, got, err, want)
			}
		}
		for _, text := range []string{"soon", "-5m", "20000d", "4294967296"} {
			if got, err := ttlOf(text); err == nil {
				t.Errorf("%s gives %d", text, got)
			}
		}
	})
}
