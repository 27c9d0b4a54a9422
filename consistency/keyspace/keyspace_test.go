package keyspace

import (
	"slices"
	"strings"
	"testing"
)

func TestTablesAsPeopleWriteThem(t *testing.T) {
	const want = `lock:a ttl=1m0s read-only=ann,bob, lock: level=linearizable memory=5% max-item-size=1024, "" fallback=stale`
	for _, text := range []string{
		want,
		"\"\" Fallback=STALE ,\r\n\t\"lock:\"  max-item-size=1KiB memory=5% LEVEL=Linearizable, , lock:a read-only=ann,bob ttl=60s level=,",
	} {
		if got, err := ParseTable(text); err != nil || got.String() != want {
			t.Errorf("%q: %v, %v", text, got, err)
		}
	}
}

func TestRefusalsNameTheCause(t *testing.T) {
	for text, want := range map[string]string{
		"a level=strong":               "level: want one of linearizable",
		"a lvl=causal":                 "lvl: unknown option",
		"level=causal":                 "begins with its prefix",
		"a level=causal b":             "a comma and a blank",
		"a, a":                         "twice",
		"a memory=512":                 "1% to 99%",
		"a memory=90%, b":              "take 100%",
		`"" memory=5%`:                 "what the others leave",
		"a ttl=1y":                     "want a duration",
		"a ttl=2m max-ttl=1m":          "longer than max-ttl",
		"a shards=1000, b shards=1000": "at most 1024",
	} {
		if _, err := ParseTable(text); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%q: %v, want %q", text, err, want)
		}
	}
}

func FuzzTable(f *testing.F) {
	f.Add(`lock: level=linearizable max-ttl=1m read-only=a,b, "" max-staleness=2s, a,b memory=3% backend=x`)
	f.Fuzz(func(t *testing.T, text string) {
		table, err := ParseTable(text)
		if err != nil {
			return
		}
		_ = TableMistake(text, func(string) bool { return false })
		if again, err := ParseTable(table.String()); err != nil || !slices.Equal(table, again) {
			t.Errorf("%q is written as %q, which reads as %q, %v", text, table, again, err)
		}
	})
}
