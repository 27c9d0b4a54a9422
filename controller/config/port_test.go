package config

import (
	"slices"
	"strings"
	"testing"
)

func TestFlushPrefixesOfAPort(t *testing.T) {
	p, err := PortOf("tls::1?flush-prefix=a=:&read=eventual&Flush-Prefix=:1:B")
	if err != nil || !p.Reads.HasLevel || !slices.Equal(p.FlushScope, []string{"a=:", ":1:B"}) {
		t.Errorf("have %v, %v", p, err)
	}
	for _, bad := range []string{"", "a b", "a:*", `"a:"`, "a&b", strings.Repeat("a", 238), "a" + strings.Repeat("&flush-prefix=a", 64)} {
		if _, err := PortOf(":1?flush-prefix=" + bad); err == nil {
			t.Errorf("%q is accepted", bad)
		}
	}
}

func FuzzPortOf(f *testing.F) {
	f.Add(":1?flush-prefix=a:&read=eventual&flush-prefix")
	f.Fuzz(func(t *testing.T, addr string) {
		if p, _ := PortOf(addr); slices.Contains(p.FlushScope, "") {
			t.Error("the empty prefix would flush all keys")
		}
	})
}
