package memcached

import (
	"cmp"
	"strings"
	"testing"

	"github.com/attunekv/attune/cmd/attune/internal/settings"
	"github.com/attunekv/attune/consistency/disk"
	"github.com/attunekv/attune/controller/config"
)

func TestOnlyTheFilesOfMemcachedAreNotSyncedByDefault(t *testing.T) {
	cheapest := disk.CheapestSync().String()
	for _, c := range []struct{ line, variable, want string }{
		{"-e /f", "", cheapest},
		{"-o ext_path=/f:1g", "", cheapest},
		{"-e /f", "always", "always"},
		{"-e /f --sync always", "", "always"},
		{"--data-dir /d", "", "always"},
		{"--data-dir /d -e /f", "", "always"},
		{"--backend pebble:///d", "", "always"},
	} {
		t.Setenv("ATTUNE_SYNC", c.variable)
		cmd := NewCommand("", nil)
		if err := cmd.ParseFlags(strings.Fields(c.line)); err != nil {
			t.Fatal(err)
		}
		run, _, err := fromMemcached(cmd.Flags())
		if err != nil {
			t.Fatal(err)
		}
		flags, err := serveFlags(run)
		if err != nil {
			t.Fatal(err)
		}
		if s, err := settings.Read(flags, nil); err != nil || s.Sync != c.want {
			t.Errorf("%s with ATTUNE_SYNC=%s: sync is %s, %v; want %s", c.line, c.variable, s.Sync, err, c.want)
		}
	}
}

func TestOnlyTheFilesOfMemcachedAreDisposable(t *testing.T) {
	for _, c := range []struct {
		line, dataDir string
		want          bool
	}{
		{"-e /f", "/f.attune", true},
		{"-e /f --sync always", "/f.attune", false},
		{"-o ext_path=/f:1g", "", true},
		{"-o ext_path=/f:1g", "/from-a-file", false},
		{"--data-dir /d -e /f", "/d", false},
		{"--data-dir /home/.attune", "/home/.attune", false},
		{"--backend pebble:///home/.attune", "", false},
	} {
		flags := NewCommand("", nil).Flags()
		if err := flags.Parse(strings.Fields(c.line)); err != nil {
			t.Fatal(err)
		}
		run, _, err := fromMemcached(flags)
		if err != nil {
			t.Fatal(err)
		}
		if got := isDisposable(flags, run, &config.Config{DataDir: c.dataDir, Sync: cmp.Or(run["sync"], "os")}); got != c.want {
			t.Errorf("%s with data-dir %q: disposable is %v", c.line, c.dataDir, got)
		}
	}
}
