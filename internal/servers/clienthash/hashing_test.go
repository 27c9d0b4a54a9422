package clienthash

import (
	"fmt"
	"strings"
	"testing"
)

func mustParse(t testing.TB, url string) *Hashing {
	t.Helper()
	h, err := Parse(url)
	if err != nil {
		t.Fatal(err)
	}
	return h
}

var refused = map[string]string{
	"a:1":                         "want memcached://",
	"memcached://ann:secret@a:1":  "want memcached://",
	"memcached://a":               "want host:port",
	"memcached://a:0":             "want host:port",
	"memcached://=a:1":            "want host:port",
	"memcached://a:1:1 one":       "want a weight",
	"memcached://a:1:0":           "want a weight",
	"memcached://a:1,b:1":         "add ?hash=",
	"memcached://a:1?timeout=1s":  "unknown or repeated option timeout",
	"memcached://a:1?hash_tag={":  "two characters",
	"memcached://a:1?hash=any":    "want modula",
	"memcached://a:1?hash=jump:x": "only one hash function",

	"memcached://x=a:1,x=b:1?hash=twemproxy":   "duplicate server",
	"memcached://a:1,b:1?hash=modula,dalli":    "want one",
	"memcached://a:1:2?hash=ketama":            "ketama_weighted:default",
	"memcached://a:1:2?hash=pymemcache":        "no weights",
	"memcached://a:1?hash=spymemcached_ketama": "host/IP:port=host:port",

	"memcached://a:1?prefix=" + strings.Repeat("p", maxText+1): "prefix: want at most",
}

func TestParseRefuses(t *testing.T) {
	for url, want := range refused {
		_, err := Parse(url)
		if got := fmt.Sprint(err); !strings.Contains(got, want) || strings.Contains(got, "secret") {
			t.Errorf("%s: %v, want %q", url, err, want)
		}
	}
}

// Clusters store these texts.
var canonical = map[string]string{
	" memcached://a:1, [::1]:2:1/?prefix=app%3A&hash=dalli ": "memcached://a:1,[::1]:2?hash=dalli&prefix=app:",
	"memcached://one=a:1:05,two=/run/b?hash=twemproxy:md5":   "memcached://one=a:1:5,two=/run/b?hash=twemproxy:md5",
	"memcached://a/10.0.0.1:1=a:1?hash=spymemcached_ketama":  "memcached://a/10.0.0.1:1=a:1?hash=spymemcached_ketama",
	"memcached://a:1?hash_tag={}":                            "memcached://a:1?hash=modula&hash_tag={}",
	"memcached://a:1?hash_tag=$$":                            "memcached://a:1?hash=modula&hash_tag=%24%24",
	"memcached://a:1?prefix=a+b,":                            "memcached://a:1?hash=modula&prefix=a+b%2C",
}

func TestString(t *testing.T) {
	for url, want := range canonical {
		if got := mustParse(t, url).String(); got != want {
			t.Errorf("%s is written as %s, want %s", url, got, want)
		}
	}
}

func TestPickDoesNotAllocate(t *testing.T) {
	key := []byte("user:12345:a-key-of-more-than-32-bytes")
	for _, hash := range Hashes() {
		r := mustParse(t, "memcached://10.0.0.1:1,10.0.0.2:1?hash="+hash)
		if n := testing.AllocsPerRun(10, func() { r.Pick(key) }); n > 0 {
			t.Errorf("%s: %v allocations", hash, n)
		}
	}
}

func FuzzParse(f *testing.F) {
	for _, urls := range []map[string]string{refused, canonical} {
		for url := range urls {
			f.Add(url, []byte("app:key"))
		}
	}
	f.Fuzz(func(t *testing.T, url string, key []byte) {
		h, err := Parse(url)
		if err != nil {
			return
		}
		again := mustParse(t, h.String())
		if again.String() != h.String() || len(strings.Fields(h.String())) != 1 {
			t.Fatalf("%q is written as %q, and then as %q", url, h, again)
		}
		if i := h.Pick(key); i >= len(h.Servers) || i != again.Pick(key) {
			t.Fatalf("%q picks server %d", url, i)
		}
	})
}
