package bench

import (
	"os"
	"os/exec"
	"testing"
)

// The tests that run the scripts set ATTUNE, so they do not reach the build.
func TestScriptsFindTheSource(t *testing.T) {
	if _, err := exec.LookPath("bash"); err != nil {
		t.Skip(err)
	}
	const script = `
		source peers/common.sh
		go() { ls go.mod "${@: -1}/main.go"; }
		build unused`
	cmd := exec.CommandContext(t.Context(), "bash", "-ec", script, "peers/alone.sh")
	cmd.Env = append(os.Environ(), "ATTUNE=", "PEERS_BOUNDED=1")
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Errorf("%v: %s", err, out)
	}
}
