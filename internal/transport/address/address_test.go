package address

import (
	"net"
	"strings"
	"testing"
)

// valid has the network and the target of some addresses.
var valid = map[string]string{
	"10.0.0.1:8000": "tcp 10.0.0.1:8000", ":8000": "tcp :8000", "[::]:0": "tcp [::]:0", "[fe80::1%eth0]:1": "tcp [fe80::1%eth0]:1",
	"my_cache_1:1": "tcp my_cache_1:1", "cache.example.:1": "tcp cache.example.:1", "cache.1:1": "tcp cache.1:1", "bücher:1": "tcp bücher:1",
	"123456789012:1": "tcp 123456789012:1", "[cache]:1": "tcp cache:1", "cache:http": "tcp cache:80", "cache:": "tcp cache:0", "cache:+080": "tcp cache:80",
	"unix:/run/a.sock": "unix /run/a.sock", "unix:///run/a.sock": "unix /run/a.sock", "unix://a.sock": "unix a.sock", "unix:a.sock": "unix a.sock",
	"unix:@a": "unix @a", "unix:/my cache": "unix /my cache", "unix:8000": "unix 8000",
}

// invalid has a part of the message for some texts.
var invalid = map[string]string{
	"tls://10.0.0.1:8000": `leave out "//"`, "http://me:secret@cache:1": `leave out "http://"`, "me:secret@cache:1": "has a login",
	"${HOST}:8000": "variables", "$HOST:8000": "variables", "10.0.0.300:8000": "IPv4", "10.0.1:8000": "IPv4", "010.0.0.1:8000": "IPv4",
	"*:11211": "0.0.0.0", "a..b:1": "stray dot", "a,b:1": "','", "[::g]:1": "':'", "0:1": "0.0.0.0", "a:1 b:1": "commas",
	"cache": "missing port", "": "missing port", "::1:8000": "colons", "cache:65536": "0 to 65535", "cache:8ooo": "0 to 65535",
	"unix:": "no path", "unix://": "no path", "unix:/" + strings.Repeat("a", 108): "at most",
}

func TestServersAndClientsReadAnAddressAlike(t *testing.T) {
	for text, want := range valid {
		a, err := Parse(text)
		if got := a.Network() + " " + a.Target(); err != nil || got != want {
			t.Errorf("%s is %q, %v, want %q", text, got, err, want)
		}
		server, secure, err := ParseServer(TLSPrefix + text)
		if anyPort := a.IsTCP() && a.Port() == 0; anyPort != (err != nil) || (!anyPort && (server != a || !secure)) {
			t.Errorf("a client reads %s as %v, %v", text, server, err)
		}
	}
}

func TestRefusalNamesTheCause(t *testing.T) {
	for text, want := range invalid {
		_, err := Parse(text)
		_, _, ofClient := ParseServer(text)
		for _, err := range []error{err, ofClient} {
			if err == nil || !strings.Contains(err.Error(), want) || strings.Contains(err.Error(), "secret") {
				t.Errorf("%s: %v, want %s", text, err, want)
			}
		}
	}
}

func TestClientsMayWriteOnlyAPath(t *testing.T) {
	for text, want := range map[string]string{"/a": "/a", "./a:1": "./a:1", "//run/a": "//run/a", "tls:/a": "/a", "tls:///a": "///a"} {
		if a, _, err := ParseServer(text); !a.IsSocket() || a.Target() != want {
			t.Errorf("%s is %v, %v, want the socket %s", text, a, err, want)
		}
	}
}

func TestHostAloneGetsTheDefaultPort(t *testing.T) {
	for text, want := range map[string]string{"a": "a:7", "a:1": "a:1", "::1": "[::1]:7", "[::1]": "[::1]:7", "${A}": "", "a:1:2": ""} {
		if a, err := ParseWithDefault(text, 7); a.String() != want || (err != nil) != (want == "") {
			t.Errorf("%s is %q, %v, want %q", text, a, err, want)
		}
	}
}

func TestLocalAndWildcard(t *testing.T) {
	for text, want := range map[string][2]bool{
		"localhost:1": {true, false}, "LocalHost.:1": {true, false}, "127.0.0.2:1": {true, false}, "[::1%lo]:1": {true, false},
		"[::ffff:127.0.0.1]:1": {true, false}, "unix:/a:b": {true, false}, "localhost.example:1": {}, "10.0.0.1:1": {}, "invalid": {},
		":1": {false, true}, "0.0.0.0:1": {false, true}, "[::]:1": {false, true},
	} {
		if a := Of(text); [2]bool{a.IsLocal(), a.IsWildcard()} != want {
			t.Errorf("%s: local %v, wildcard %v, want %v", text, a.IsLocal(), a.IsWildcard(), want)
		}
	}
}

func FuzzParse(f *testing.F) {
	for _, texts := range []map[string]string{valid, invalid} {
		for text := range texts {
			f.Add(text)
		}
	}
	f.Add("[unix]:1")
	f.Fuzz(func(t *testing.T, text string) {
		a, err := Parse(text)
		if (err != nil) != (a == Address{}) {
			t.Fatalf("%q is %#v, %v", text, a, err)
		}
		if host, _, err := net.SplitHostPort(text); a.IsTCP() && (err != nil || Host(host) != a.Host()) {
			t.Errorf("%q has the host %q, but for package net %q, %v", text, a.Host(), host, err)
		}
		server, secure, err := ParseServer(text)
		if err == nil && !secure && a != (Address{}) && a.Host().IP().Zone() == "" && server != a {
			t.Errorf("%q is %v for a server, and %v for a client", text, a, server)
		}
		for _, parsed := range []Address{a, server} {
			if again := Of(parsed.String()); again != parsed {
				t.Errorf("%q is %#v, and its text is %#v", text, parsed, again)
			}
		}
		if withPort, err := ParseWithDefault(text, 1); a.IsTCP() && withPort != a {
			t.Errorf("%q is %v, but with a default port %v, %v", text, a, withPort, err)
		}
	})
}
