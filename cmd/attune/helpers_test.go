package main

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/spf13/pflag"

	"github.com/attunekv/attune/cmd/attune/internal/settings"
)

const shippedConfig = "../../config.ini"

// file writes a configuration file and returns its path.
func file(t *testing.T, text string) string {
	t.Helper()
	path := filepath.Join(t.TempDir(), "attune.ini")
	if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	return path
}

func textOf(t *testing.T, path string) string {
	t.Helper()
	raw, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	return string(raw)
}

// settingsFrom loads the settings of attune serve from a command line and the environment.
func settingsFrom(t *testing.T, args []string) settings.Settings {
	t.Helper()
	fs := pflag.NewFlagSet("serve", pflag.ContinueOnError)
	settings.AddFlags(fs)
	if err := fs.Parse(args); err != nil {
		t.Fatal(err)
	}
	s, err := settings.Load(fs, os.Environ())
	if err != nil {
		t.Fatal(err)
	}
	return s
}
