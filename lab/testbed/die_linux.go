package testbed

import (
	"os/exec"
	"syscall"
)

// isolate runs cmd in its own process group, and has it killed when the thread that starts it
// ends.
func isolate(cmd *exec.Cmd) {
	cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL, Setpgid: true}
}
