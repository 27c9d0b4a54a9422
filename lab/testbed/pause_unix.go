//go:build unix

package testbed

import (
	"fmt"
	"os"
	"syscall"
)

// pause suspends a child process and returns once every thread of it has stopped.
func pause(p *os.Process) error {
	if err := p.Signal(syscall.SIGSTOP); err != nil {
		return err
	}
	var status syscall.WaitStatus
	if _, err := syscall.Wait4(p.Pid, &status, syscall.WUNTRACED, nil); err != nil || !status.Stopped() {
		return fmt.Errorf("process %d does not stop: %v, %v", p.Pid, status, err)
	}
	return nil
}

func resume(p *os.Process) error { return p.Signal(syscall.SIGCONT) }
