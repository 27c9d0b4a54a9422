package config

import (
	"fmt"
	"strings"
	"testing"
)

func TestNamespacesInListen(t *testing.T) {
	for listen, want := range map[string]string{
		":1 :2?namespace=Shop_1.a-b&read=eventual":   "<nil>",
		":1?namespace=shop :2":                       "the first address",
		":1 tls::2?namespace=shop":                   "the first address",
		":1 :2?namespace=":                           "want 1 to 32",
		":1 :2?namespace=shop:":                      "want 1 to 32",
		":1 :2?namespace={shop}":                     "want 1 to 32",
		":1 :2?namespace=" + strings.Repeat("n", 33): "want 1 to 32",
		":1 :2?namespace=a&namespace=b":              "either one namespace or flush-prefix",
		":1 :2?flush-prefix=a:&namespace=a":          "either one namespace or flush-prefix",
	} {
		c := Default()
		c.Listen = strings.Fields(listen)
		if got := fmt.Sprint(c.Validate()); !strings.Contains(got, want) {
			t.Errorf("%s: %s, want %s", listen, got, want)
		}
	}
}

// Discovery and the warning about peers compare ports by this hash.
func TestNamespaceIsAnotherKindOfPortThanItsFlushPrefix(t *testing.T) {
	seen := make(map[uint64]bool)
	for _, addr := range []string{":1", ":1?namespace=shop", ":1?namespace=logins", ":1?flush-prefix=shop:"} {
		p, err := PortOf(addr)
		if err != nil || seen[p.ScopeHash()] {
			t.Errorf("%s has the hash of another port, or: %v", addr, err)
		}
		seen[p.ScopeHash()] = true
	}
}

func TestFlushByDeleteMakesNoOtherKindOfPort(t *testing.T) {
	for with, without := range map[string]string{":1?flush-by-delete": ":1", ":1?namespace=shop&flush-by-delete": ":1?namespace=shop"} {
		a, errWith := PortOf(with)
		b, errWithout := PortOf(without)
		if errWith != nil || errWithout != nil || a.ScopeHash() != b.ScopeHash() {
			t.Errorf("%s has another hash than %s, or: %v, %v", with, without, errWith, errWithout)
		}
	}
}
