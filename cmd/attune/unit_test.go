//go:build unix

package main

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/attunekv/attune/cmd/attune/internal/settings"
)

// TestUnit checks the systemd unit file against attune, including the lines in it that users
// may uncomment.
func TestUnit(t *testing.T) {
	raw, err := os.ReadFile("../../deploy/systemd/attune.service")
	if err != nil {
		t.Fatal(err)
	}
	unit := strings.NewReplacer("\n#LoadCredential", "\nLoadCredential", "\n#Environment", "\nEnvironment").Replace(string(raw))
	set := make(map[string]string)
	for line := range strings.Lines(unit) {
		if key, value, ok := strings.Cut(strings.TrimSpace(line), "="); ok && key[0] != '#' {
			set[key] = value
		}
	}
	args := strings.Fields(set["ExecStart"])
	if len(args) < 2 || args[1] != "serve" || newServeCommand().ParseFlags(args[2:]) != nil {
		t.Errorf("ExecStart=%s is no command of attune", set["ExecStart"])
	}
	name, value, _ := strings.Cut(set["Environment"], "=")
	credential, _, _ := strings.Cut(set["LoadCredential"], ":")
	if name != settings.EnvName("admin-token-file") || value != "%d/"+credential {
		t.Errorf("Environment=%s is not the credential %s", set["Environment"], credential)
	}
	drain := settingsFrom(t, nil).DrainTimeout
	if stop, err := time.ParseDuration(set["TimeoutStopSec"] + "s"); err != nil || stop < drain+25*time.Second {
		t.Errorf("TimeoutStopSec=%s, and draining takes up to %v", set["TimeoutStopSec"], drain)
	}
	// A controller that has left with attune leave must not be restarted, and the addresses of
	// the machine are read over netlink.
	if set["Restart"] != "on-failure" || !strings.Contains(set["RestrictAddressFamilies"], "AF_NETLINK") {
		t.Errorf("Restart=%s, RestrictAddressFamilies=%s", set["Restart"], set["RestrictAddressFamilies"])
	}

	analyze, err := exec.LookPath("systemd-analyze")
	if err != nil {
		t.Skip("the rest needs systemd-analyze")
	}
	path := filepath.Join(t.TempDir(), "attune.service")
	if err := os.WriteFile(path, []byte(strings.Replace(unit, "ExecStart="+args[0], "ExecStart="+attune, 1)), 0o600); err != nil {
		t.Fatal(err)
	}
	out, err := exec.Command(analyze, "verify", path).CombinedOutput()
	if err != nil || strings.Contains(string(out), path) {
		t.Errorf("%v\n%s", err, out)
	}
}
