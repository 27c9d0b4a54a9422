package attunetest

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/attunekv/attune/lab/testbed"
)

// StartValkey starts a Valkey or Redis with these arguments on a free loopback port. The test
// is skipped if there is none to start. The test's end kills it.
func StartValkey(t testing.TB, args ...string) *testbed.Valkey {
	t.Helper()
	path, err := testbed.FindValkey()
	if err != nil {
		t.Skip(err)
	}
	return startValkey(t, path, args)
}

// StartValkeySentinel is StartValkey of a Sentinel, whose configuration goes to dir.
func StartValkeySentinel(t testing.TB, dir string) *testbed.Valkey {
	t.Helper()
	path, err := testbed.FindValkey()
	if err != nil {
		t.Skip(err)
	}
	conf := filepath.Join(dir, "sentinel.conf")
	if err := os.WriteFile(conf, nil, 0o600); err != nil {
		t.Fatal(err)
	}
	return startValkey(t, path, []string{conf, "--sentinel"})
}

func startValkey(t testing.TB, path string, args []string) *testbed.Valkey {
	t.Helper()
	v, err := testbed.StartValkey(path, "", t.TempDir(), args...)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := v.Kill(); err != nil {
			t.Error(err)
		}
	})
	return v
}
