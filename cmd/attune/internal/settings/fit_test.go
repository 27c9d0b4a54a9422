package settings

import (
	"strings"
	"testing"

	"github.com/spf13/pflag"
)

func settingsOf(t *testing.T, flags string) Settings {
	t.Helper()
	fs := pflag.NewFlagSet("serve", pflag.ContinueOnError)
	AddFlags(fs)
	if err := fs.Parse(strings.Fields(flags)); err != nil {
		t.Fatal(err)
	}
	s, err := Load(fs, nil)
	if err != nil {
		t.Fatal(err)
	}
	return s
}

func TestMemoryFitsTheContainer(t *testing.T) {
	const external = "--backend memcached://127.0.0.1:1"
	for _, c := range []struct {
		flags      string
		container  int64 // MiB
		limit, hot string
		tooSmall   bool
	}{
		{"", 0, "1GiB", "64MiB", false},
		{"", 2048, "1GiB", "64MiB", false},
		{"", 400, "292MiB", "64MiB", false},
		{"--expect 3", 400, "205MiB", "64MiB", false},
		{external, 128, "39MiB", "16MiB", false},
		{external + " --hot-cache 256MiB", 128, "8MiB", "256MiB", true},
		{"--max-item-size 64MiB", 128, "220MiB", "64MiB", true},
		{"", 32, "8MiB", "64MiB", true},
		{"--memory-limit 256MiB --expect 3", 400, "256MiB", "64MiB", false},
		{"--memory-limit 1GiB", 400, "1GiB", "64MiB", true},
		{"--memory-limit 0", 400, "0", "64MiB", true},
	} {
		s := settingsOf(t, c.flags)
		before := s.values["memory-limit"]
		s.fitMemory(c.container << 20)
		warnings := strings.Join(s.Warnings, "\n")
		if s.values["memory-limit"] != c.limit || s.values["hot-cache"] != c.hot || s.Validate() != nil {
			t.Errorf("%q in %d MiB: memory-limit %s, hot-cache %s: %v", c.flags, c.container, s.values["memory-limit"], s.values["hot-cache"], s.Validate())
		}
		if strings.Contains(warnings, "killed") != c.tooSmall || strings.Contains(warnings, "using "+c.limit) != (c.limit != before) {
			t.Errorf("%q in %d MiB: %q", c.flags, c.container, warnings)
		}
	}
}

func TestMaxConnsFitsTheDescriptors(t *testing.T) {
	s := settingsOf(t, "--threads 64 --backend pebble:///data")
	s.fitConns(16384)
	if s.MaxConns != 10000 || len(s.Warnings) > 0 {
		t.Errorf("max-conns %d: %q", s.MaxConns, s.Warnings)
	}
	s.fitConns(4096)
	if s.MaxConns != 2336 || s.values["max-conns"] != "2336" || len(s.Warnings) != 1 {
		t.Errorf("max-conns %d: %q", s.MaxConns, s.Warnings)
	}
}
