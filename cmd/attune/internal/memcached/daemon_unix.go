//go:build unix

package memcached

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"syscall"

	"golang.org/x/sys/unix"

	"github.com/attunekv/attune/cmd/attune/internal/console"
)

// Go cannot fork, so memcached's -d starts the same command line again, in a session of its own. That
// process has daemonVariable in its environment, and a pipe on which it reports that it has started.
const (
	daemonVariable = "MEMCACHED_DETACHED"
	daemonPipe     = 3
)

// gracefulStop lists the additional signals on which memcached stops and saves its items for -e.
var gracefulStop = []os.Signal{syscall.SIGUSR1}

// isDaemon reports whether startDaemon has started this process.
func isDaemon() bool { return os.Getenv(daemonVariable) != "" }

// startDaemon starts the process for -d, and returns when that has detached or failed.
func startDaemon() error {
	binary, err := os.Executable()
	if err != nil {
		return fmt.Errorf("-d: %w", err)
	}
	started, report, err := os.Pipe()
	if err != nil {
		return fmt.Errorf("-d: %w", err)
	}
	defer started.Close()
	daemon := &exec.Cmd{
		Path: binary, Args: os.Args, Env: append(os.Environ(), daemonVariable+"=1"),
		Stderr: os.Stderr, ExtraFiles: []*os.File{report}, SysProcAttr: &syscall.SysProcAttr{Setsid: true},
	}
	if err := errors.Join(daemon.Start(), report.Close()); err != nil {
		return fmt.Errorf("-d: %w", err)
	}
	if n, _ := started.Read(make([]byte, 1)); n == 1 {
		return nil
	}
	_ = daemon.Wait() // it has printed the reason
	return console.ExitCode(max(daemon.ProcessState.ExitCode(), 1))
}

// detach tells the parent process that it may exit. Unless keepLog is set, the log is discarded from now on, as
// memcached does without -v.
func detach(keepLog bool) {
	if null, err := os.OpenFile(os.DevNull, os.O_WRONLY, 0); err == nil {
		if !keepLog {
			_ = unix.Dup2(int(null.Fd()), int(os.Stderr.Fd())) // if this fails, the log stays on standard error
		}
		null.Close()
	}
	report := os.NewFile(daemonPipe, "pipe")
	_, _ = report.Write([]byte{0}) // an error means that the parent no longer waits
	report.Close()
}
