package testbed

import (
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"time"
)

// Controller is one process of attune, which tests may kill, pause and so on. Its methods may
// be called on any goroutine, but not concurrently.
type Controller struct {
	Name string
	// The addresses on which it listens. Advertise is its advertised peer address, where the
	// Network listens.
	Listen, Peer, Advertise, Gossip, Admin string
	Memcached                              *Memcached // its backend, or nil
	Valkey                                 *Valkey    // its backend, or nil
	Store                                  *Daemon    // the process of its backend, or nil
	// Prefix is a program, with arguments, under which the next Start runs attune.
	Prefix []string
	// Binary is the path of attune for the next Start.
	Binary string

	cluster  *Cluster
	args     []string
	cmd      *exec.Cmd       // nil before the first Start
	exited   <-chan struct{} // closed when cmd has ended
	stopping bool            // the exit is expected, or was already reported
	paused   bool
}

func (n *Controller) log() string { return filepath.Join(n.cluster.dir, n.Name+".log") }

// Ended reports whether the process is not running.
func (n *Controller) Ended() bool {
	if n.cmd == nil {
		return true
	}
	select {
	case <-n.exited:
		return true
	default:
		return false
	}
}

// Pid returns the id of the current or last process.
func (n *Controller) Pid() int { return n.cmd.Process.Pid }

// Start starts the process, for the first time or again, with the same command line, followed
// by extra, and its existing data. It does not wait until it is ready.
func (n *Controller) Start(extra ...string) error {
	if !n.Ended() {
		return fmt.Errorf("%s is already running", n.Name)
	}
	log, err := os.OpenFile(n.log(), os.O_APPEND|os.O_CREATE|os.O_WRONLY, 0o644)
	if err != nil {
		return err
	}
	defer log.Close() // the process has its own descriptor
	line := append(append([]string(nil), n.Prefix...), n.Binary)
	line = append(append(line, n.args...), extra...)
	cmd := exec.Command(line[0], line[1:]...)
	cmd.Env = Environment()
	cmd.Stdout, cmd.Stderr = log, log
	fmt.Fprintf(log, "{\"msg\":\"started by the test\",\"at\":%q}\n", time.Now().Format(time.RFC3339Nano))
	exited, err := Launch(cmd)
	if err != nil {
		return fmt.Errorf("start %s: %w", n.Name, err)
	}
	n.cmd, n.exited, n.stopping, n.paused = cmd, exited, false, false
	return nil
}

// Kill kills the process, paused or not, if it is running. It returns an error if the process had already
// exited unexpectedly.
func (n *Controller) Kill() error {
	err := n.unexpectedExit()
	if n.Ended() {
		return err
	}
	n.stopping = true
	_ = n.cmd.Process.Kill() // it may have exited meanwhile
	<-n.exited
	return err
}

// Stop sends SIGTERM, waits until the process exits, and returns how long that took. After [Patience] it kills
// the process.
func (n *Controller) Stop() (took time.Duration, err error) {
	if err := n.unexpectedExit(); err != nil || n.Ended() {
		return 0, err
	}
	n.stopping = true
	began := time.Now()
	_ = n.cmd.Process.Signal(syscall.SIGTERM) // it may have exited meanwhile
	select {
	case <-n.exited:
		if code := n.cmd.ProcessState.ExitCode(); code != 0 {
			last, _ := n.LogTail(15) // after a restart, the end of the log would not show the reason
			err = fmt.Errorf("%s was stopped, and exited with %v; its last lines:\n%s", n.Name, n.cmd.ProcessState, last)
		}
	case <-time.After(Patience):
		err = errors.Join(fmt.Errorf("%s was stopped, and is still running after %v", n.Name, Patience), n.Kill())
	}
	return time.Since(began), err
}

// Pause suspends the process: it no longer accepts, reads or sends anything, but the kernel keeps its sockets
// open. Pause returns once every thread has stopped.
func (n *Controller) Pause() error {
	if n.Ended() {
		return fmt.Errorf("pause: %s is not running", n.Name)
	}
	if err := pause(n.cmd.Process); err != nil {
		return fmt.Errorf("pause %s: %w", n.Name, err)
	}
	n.paused = true
	return nil
}

// Resume continues the process after Pause, with everything that it was sent meanwhile.
func (n *Controller) Resume() error {
	if n.Ended() {
		return fmt.Errorf("resume: %s is not running", n.Name)
	}
	n.paused = false
	return resume(n.cmd.Process)
}

// Ready returns why the controller is not ready, or nil.
func (n *Controller) Ready() error { return Ready(n.Admin) }

// Fault injects a fault, with the form for /fault of the admin address; nil ends all faults. It
// requires --enable-faults.
func (n *Controller) Fault(form url.Values) error {
	method := http.MethodPost
	if form == nil {
		method = http.MethodDelete
	}
	at := url.URL{Scheme: "http", User: url.UserPassword("", n.cluster.adminToken), Host: n.Admin, Path: "/fault"}
	body, status, err := httpDo(method, at.String(), form, Patience)
	if err == nil && status != http.StatusOK {
		err = errors.New(strings.TrimSpace(body))
	}
	if err != nil {
		return fmt.Errorf("fault at %s: %w", n.Name, err)
	}
	return nil
}

// unexpectedExit returns an error if the process exited unexpectedly. It reports each exit only once.
func (n *Controller) unexpectedExit() error {
	if n.cmd == nil || !n.Ended() || n.stopping {
		return nil
	}
	n.stopping = true
	return fmt.Errorf("%s exited unexpectedly: %v", n.Name, n.cmd.ProcessState)
}
