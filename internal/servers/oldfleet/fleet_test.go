package oldfleet

import (
	"fmt"
	"strings"
	"testing"
)

func TestOpenRefusesWhatMakesNoSense(t *testing.T) {
	for spec, want := range map[string]string{
		"old:11211":                                        "want memcached://",
		"memcached://old":                                  "want host:port",
		"memcached://":                                     "want host:port",
		"memcached://a:1,b:2":                              "add ?hash=",
		"memcached://a:1,a:1?hash=modula":                  "duplicate server",
		"memcached://a:1,b:2?hash=crc":                     "want modula",
		"memcached://a:1,b:2?hash=modula:sha1":             "want default",
		"memcached://a:1,b:2?hash=gomemcache:md5":          "only one hash function",
		"memcached://ann@a:1":                              "want both a user",
		"memcached://a:1?ca=ca.crt":                        "write memcacheds://",
		"memcacheds://one=a:1:5,b:2?hash=twemproxy":        "",
		"memcached://a:1,b:2:10000?hash=php_memcache":      "add up to at most 10000",
		"memcached://a:1?timeout=0s":                       "above 0",
		"memcached://a:1?max_idle=1":                       "unknown or repeated option max_idle",
		"memcached://a:1,b:2?hash=modula&hash=ketama":      "repeated option hash",
		"memcached://a:1,b:2?hash=ketama:md5,gomemcache":   "",
		" memcached://a:1,[::1]:2/?hash=modula&prefix=a: ": "",
		"memcached://a:1,b:2?hash=any":                     "",
		"memcached://a:1,b:2?hash=any,modula":              "any stands alone",
		"memcached://one=a:1:5,two=b:2?hash=twemproxy":     "",
		"memcached://10.0.0.256:1":                         "is not host:port",
		"memcached:///run/memcached.sock":                  "",
	} {
		f, err := Open(spec)
		if err == nil {
			f.Close()
		}
		if got := fmt.Sprint(err); (want == "" && err != nil) || (!strings.Contains(got, want) && want != "") {
			t.Errorf("%s: %v, want %q", spec, err, want)
		}
	}
}

func TestKeysWithOneHashTagAreOnOneServer(t *testing.T) {
	f, err := Open("memcached://a:1,b:1,c:1,d:1?hash=twemproxy:md5&hash_tag={}")
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	for i := range 100 {
		f.Pick(fmt.Append(nil, i), func(s *Server) {
			if key := fmt.Appendf(nil, "user:{%d}:name", i); !f.Has(s, key) {
				t.Errorf("%s is not on %s", key, s.Addr)
			}
		})
	}
}

func TestOverlaps(t *testing.T) {
	f, err := Open("memcached://localhost:11211,127.0.0.2:11211?hash=any")
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	for addr, want := range map[string]bool{"127.0.0.2:11211": true, "127.0.0.1:11211": true, "127.0.0.1:11212": false, "/socket": false} {
		if got := f.Overlaps(t.Context(), []string{addr}); got != want {
			t.Errorf("%s: %v, want %v", addr, got, want)
		}
	}
}
