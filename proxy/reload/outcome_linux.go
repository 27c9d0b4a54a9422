package reload

import (
	"cmp"
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"syscall"
	"time"
)

const (
	// outcomeWait is how long Request waits. That outlasts all attempts of a reload, and systemd gives up after 90 s.
	outcomeWait = time.Minute
	// succeeded is the outcome of a reload that has not failed. Any other outcome is the reason of a failure.
	succeeded = "reloaded"
	// maxOutcome limits an outcome, in bytes.
	maxOutcome = 4 << 10
)

// outcomeSocket returns where Request waits for the proxy with a process id. A service has a temporary directory of its own.
func outcomeSocket(pid int) string {
	return filepath.Join(os.TempDir(), fmt.Sprint("attune-reload-", pid))
}

// Request makes the proxy with a process id reload, and returns nil once the new program has taken over. The caller needs the
// user and the temporary directory of the proxy.
func Request(pid int) error {
	if pid <= 0 { // the signal would go to many processes
		return fmt.Errorf("%d is no process id", pid)
	}
	path := outcomeSocket(pid)
	os.Remove(path) // a request that was killed leaves it behind
	socket, err := net.ListenPacket("unixgram", path)
	if err != nil {
		return fmt.Errorf("cannot wait for the outcome of a reload: %w", err)
	}
	defer os.Remove(path)
	defer socket.Close()
	if err := syscall.Kill(pid, syscall.SIGHUP); err != nil {
		return fmt.Errorf("cannot signal process %d: %w", pid, err)
	}
	outcome := make([]byte, maxOutcome)
	for end := time.Now().Add(outcomeWait); time.Now().Before(end); {
		socket.SetReadDeadline(time.Now().Add(100 * time.Millisecond))
		n, _, err := socket.ReadFrom(outcome)
		switch {
		case err == nil && string(outcome[:n]) == succeeded:
			return nil
		case err == nil:
			return fmt.Errorf("the reload has failed; the proxy continues unchanged: %s", outcome[:n])
		case !errors.Is(err, os.ErrDeadlineExceeded):
			return err
		case syscall.Kill(pid, 0) != nil:
			return errors.New("the proxy has ended during the reload: see its log")
		}
	}
	return fmt.Errorf("the proxy has not told the outcome of the reload within %v: see its log", outcomeWait)
}

// Report tells a waiting [Request], if there is one, why the reload of this process has failed. nil means success.
func Report(failure error) {
	path := outcomeSocket(os.Getpid())
	var file syscall.Stat_t
	if syscall.Lstat(path, &file) != nil || int(file.Uid) != os.Geteuid() { // other users may share the directory
		return
	}
	socket, err := net.Dial("unixgram", path)
	if err != nil {
		return
	}
	defer socket.Close()
	socket.SetWriteDeadline(time.Now().Add(100 * time.Millisecond))
	fmt.Fprintf(socket, "%.*v", maxOutcome, cmp.Or(failure, errors.New(succeeded)))
}
