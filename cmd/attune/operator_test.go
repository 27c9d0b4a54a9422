//go:build unix

package main

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
)

func TestOperatorIsTheProgramBesideAttune(t *testing.T) {
	t.Parallel()
	if _, errs, code := run(t, "", "operator"); code != 2 || !strings.Contains(errs, "OPERATOR=yes") {
		t.Errorf("without the program: status %d, %s", code, errs)
	}
	dir := t.TempDir()
	// A shell writes the files: other tests fork, and would keep them open for writing.
	setup := exec.Command("sh", "-ec", `cp "$0" attune; printf '#!/bin/sh\necho "$@"' >attune-operator; chmod +x attune-operator`, attune)
	setup.Dir = dir
	if out, err := setup.CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	out, err := exec.Command(filepath.Join(dir, "attune"), "operator", "resize", "cache", "--shards=4").CombinedOutput()
	if err != nil || string(out) != "resize cache --shards=4\n" {
		t.Errorf("the operator received %q: %v", out, err)
	}
}

// TestReadyFilled checks the startup probe of the chart.
func TestReadyFilled(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		backfill, own, other string
		code                 int
	}{
		{"", "", "", 0},
		{"n2", "", "", 1},
		{"", "serving", "filling", 0},
		{"", "filling", "serving", 1},
		{"", "unreachable", "serving", 1},
		{"", "filling", "failing", 0},
	} {
		s := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			switch {
			case r.URL.Path != "/shards":
				fmt.Fprintf(w, `{"name":"n1","repairs":{"fill_from":%q}}`, c.backfill)
			case c.own == "":
				http.Error(w, "this cluster has one shard", http.StatusNotFound)
			default:
				fmt.Fprintf(w, `{"shards":[{"replicas":[{"controller":"n1","state":%q},{"controller":"n2","state":%q}]}]}`, c.own, c.other)
			}
		}))
		if _, errs, code := run(t, "", "ready", "--filled", "--timeout", "1m", "--admin", s.Listener.Addr().String()); code != c.code {
			t.Errorf("%+v: status %d, %s", c, code, errs)
		}
		s.Close()
	}
}
