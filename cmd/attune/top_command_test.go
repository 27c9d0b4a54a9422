package main

import (
	"encoding/json"
	"regexp"
	"strings"
	"testing"

	"github.com/attunekv/attune/controller/top"
)

func TestTopNeedsTheTokenAndPrintsKeysAsText(t *testing.T) {
	t.Parallel()
	token := file(t, "s3cret\n")
	p := startServe(t, "--admin-token-file", token)
	c := dial(t, "tcp", p.addr)
	c.send("ms G1sySjpr 2 b\r\nhi\r\n") // ESC [2J:k
	c.expect("HD\r\n")
	if _, errs, code := run(t, "", "top", "--admin", p.admin); code == 0 || !strings.Contains(errs, "this needs the admin token") {
		t.Errorf("without the token: %d %s", code, errs)
	}
	args := []string{"top", "--admin", p.admin, "--admin-token-file", token}
	out, errs, code := run(t, "", append(args, "--once")...)
	if code != 0 || !regexp.MustCompile(`LARGEST KEYS +VALUE\n\\x1b\[2J:k +2 B\n`).MatchString(out) || strings.Contains(out, "\x1b") {
		t.Errorf("%d %q %s", code, out, errs)
	}
	out, errs, _ = run(t, "", append(args, "n1", "--json")...)
	var r top.Report
	if err := json.Unmarshal([]byte(out), &r); err != nil || r.Total.Items != 1 {
		t.Errorf("%v: %s%s", err, out, errs)
	}
	if _, errs, code := run(t, "", append(args, "n9")...); code == 0 || !strings.Contains(errs, "no such controller") {
		t.Errorf("of another controller: %d %s", code, errs)
	}
}
