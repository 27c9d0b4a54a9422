package main

import (
	"strings"
	"testing"
)

func TestTracedGetReturnsAnyBytes(t *testing.T) {
	t.Parallel()
	p := startServe(t, "--max-item-size", "16MiB")
	var every []byte
	for b := range 256 {
		every = append(every, byte(b))
	}
	for key, value := range map[string]string{
		"pickled": "\x80\x04\x95\x05", "every": string(every), "\xff": "text",
		"large": strings.Repeat("\x80", 10<<20), // more than 64 MiB in JSON
	} {
		if _, errs, code := run(t, value, "set", key, "-", "--server", p.addr, "--timeout", "1m"); code != 0 {
			t.Fatalf("set %q: exit %d: %s", key, code, errs)
		}
		out, errs, code := run(t, "", "trace", "get", key, "--raw", "--server", p.addr)
		if code != 0 || !strings.HasPrefix(out, value+"\ntraced at") {
			t.Errorf("%q: exit %d: %.80q %s", key, code, out, errs)
		}
	}
}
