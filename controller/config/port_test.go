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

func TestListOfFlushPrefixesIsRefused(t *testing.T) {
	const first = "127.0.0.1:8000?flush-prefix=shop:"
	c := Default()
	for _, prefix := range []string{"cart:", "cart", "cart:v2:", "cart:items", ":1:"} {
		c.Listen = []string{first, prefix}
		if err := c.Validate(); err == nil || !strings.HasSuffix(err.Error(), first+"&flush-prefix="+prefix) {
			t.Errorf("%s: %v, want the right form", prefix, err)
		}
	}
	for _, addr := range []string{"cache:8001", ":8001?flush-prefix=cart:", "127.0.0.1:", "unix:/run/a"} {
		c.Listen = []string{first, addr}
		if err := c.Validate(); err != nil {
			t.Errorf("%s: %v", addr, err)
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
