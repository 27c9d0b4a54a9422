package keyspace

import (
	"fmt"
	"strings"
	"testing"
	"time"
)

func annOrBob(name string) bool { return name == "ann" || name == "bob" }

func TestMistakesNameTheCause(t *testing.T) {
	for text, want := range map[string]string{
		"lock:* level=linearizable":       "no wildcards",
		`"user:*:lock"`:                   "no wildcards",
		"^lock: level=linearizable":       "regular expression",
		"'lock:' level=linearizable":      "quotation marks",
		"“lock:” level=linearizable":      "quotation marks",
		"a:, „lock:“":                     "quotation marks",
		"lock:,img: level=linearizable":   "one prefix",
		"lock:;img: level=linearizable":   "one prefix",
		"lock:|img: level=linearizable":   "one prefix",
		"lock:level=linearizable":         "prefix alone",
		"lock:=linearizable":              "prefix alone",
		"prefix=lock: ttl=1m":             "prefix alone",
		"a: read-only=ann, bob":           "as in ann,bob",
		"a: read-only=ann, bob ttl=1m":    "as in ann,bob",
		"a: read-only=ann, bbo":           "as in ann,bbo",
		"a: read-only=ann,bbo":            `no user "bbo"`,
		"a: read-only=yes":                "* for all clients",
		"a: read-only=ann,img: memory=5%": `no user "img:"`,
	} {
		if _, err := ParseTable(text); err != nil {
			t.Errorf("%s: a cluster that has this table must still start: %v", text, err)
		}
		if err := TableMistake(text, annOrBob); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: %v, want %q", text, err, want)
		}
	}
}

func TestUnusualTablesAreNoMistakes(t *testing.T) {
	for _, text := range []string{
		"", `"" ttl=1h, "a,b" ttl=1m, "'", {user}:, /api?v=2, a|b, it's:, "lock:{id}", user:{42}:, a%3Ab, a%d0%b0, v1., a[1]`,
		`a: read-only=ann,bob, b:, c: read-only=ann, img level=eventual, d: read-only=*, e, f: read-only=ann, "bob"`,
	} {
		if err := TableMistake(text, annOrBob); err != nil {
			t.Errorf("%s: %v", text, err)
		}
	}
}

func TestTTLInSecondsAndDays(t *testing.T) {
	for text, want := range map[string]time.Duration{
		"0": 0, "3600": time.Hour, "1d": 24 * time.Hour, "1.5D": 36 * time.Hour, "1d12h": 36 * time.Hour, "30d": maxTTL,
	} {
		if k, err := Parse("a ttl=" + text + " max-ttl=" + text); err != nil || k.TTL != want || k.MaxTTL != want {
			t.Errorf("%s: %v, %v", text, k, err)
		}
	}
	for _, option := range []string{"ttl=31d", "ttl=-1", "ttl=2592001", "ttl=d", "ttl=1d1", "ttl=999999999999d", "max-staleness=500"} {
		if k, err := Parse("a " + option); err == nil {
			t.Errorf("%s is read as %v", option, k)
		}
	}
}

func TestPatternsAreMistakes(t *testing.T) {
	for rest := range strings.FieldsSeq(`% %s %d:owner .+ \d+ [0-9]+ {id} {} ${id} #{id} {id}:owner <id> $id ? ...`) {
		if err := PrefixMistake("lock:" + rest); err == nil || !strings.Contains(err.Error(), "no patterns") {
			t.Errorf("lock:%s: %v", rest, err)
		}
	}
}

func TestLimitCountsTheDefaultKeyspace(t *testing.T) {
	var table Table
	for i := range MaxKeyspaces {
		if err := table.Complete("eventual", 1).Check(); err != nil {
			t.Fatal(err)
		}
		table = table.With(Keyspace{Prefix: fmt.Sprint(i), Memory: 1})
	}
	if err := table.Complete("eventual", 1).Check(); err == nil || !strings.Contains(err.Error(), `at most 63 keyspaces besides ""`) {
		t.Error(err)
	}
}
