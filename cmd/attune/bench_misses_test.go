package main

import (
	"regexp"
	"strings"
	"testing"
)

func TestBenchMisses(t *testing.T) {
	t.Parallel()
	p := startServe(t)
	for _, c := range []struct{ trace, skip, want string }{
		{"version,time,op,size,lbn\n1,5,2a,300,7\n1,5,2a,100,8\n1,6,28,300,7\n1,6,28,300,7\n", "0", ` 4 +0.5000 +0.4000 +0\n`},
		{"# time, object, size\n0, 1, 10\n0, 2, 10\n0, 1, 10\n", "1", ` 2 +0.5000 +0.5000 +0\n`},
		{"0,a b,3,0,1,get,0\n0,a b,3,9,1,add,60\n1,a b,3,9,1,gets,0\n1,a b,3,0,1,delete,0\n2,a b,3,9,1,get,0\n", "0", ` 3 +0.6667 +0.5000 +0\n`},
	} {
		out, errs, code := run(t, c.trace, "bench", "misses", "--server", p.addr, "--trace", "-", "--skip", c.skip)
		if code != 0 || !regexp.MustCompile(c.want).MatchString(out) {
			t.Errorf("%q: %d %s%s", c.trace, code, out, errs)
		}
	}
	if _, errs, code := run(t, "a,b\n", "bench", "misses", "--server", p.addr, "--trace", "-"); code == 0 || !strings.Contains(errs, "line 1 of the trace") {
		t.Errorf("a file of another kind: %d %s", code, errs)
	}
	other := startServe(t)
	out, errs, code := run(t, "", "bench", "misses", "--server", other.addr, "--vs", startServe(t).addr, "--keys", "50", "--ops", "1000")
	if code != 0 || !regexp.MustCompile(`first / second +1.0000 +1.0000`).MatchString(out) {
		t.Errorf("two equal servers: %d %s%s", code, out, errs)
	}
}
