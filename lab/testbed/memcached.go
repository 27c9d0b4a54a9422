package testbed

import (
	"bufio"
	"cmp"
	"crypto/tls"
	"fmt"
	"io"
	"net"
	"os"
	"os/exec"
	"slices"
	"strings"
	"time"
)

// Memcached is a running memcached. Its methods may be called on any goroutine, but not
// concurrently.
type Memcached struct {
	Daemon

	path string
	args []string
}

// FindMemcached returns the path of memcached: the environment variable ATTUNE_TEST_MEMCACHED,
// or else the installed one.
func FindMemcached() (path string, err error) {
	path, err = exec.LookPath(cmp.Or(os.Getenv("ATTUNE_TEST_MEMCACHED"), "memcached"))
	if err != nil {
		return "", fmt.Errorf("install memcached (Debian: apt-get install memcached), or name one in ATTUNE_TEST_MEMCACHED: %w", err)
	}
	return path, nil
}

// StartMemcached starts the memcached at path with these arguments, at addr or, if that is
// empty, on a free loopback port, or on a unix socket if "-s", socket is among them; with "-Z"
// it uses TLS. It returns once memcached is ready. The caller kills it.
func StartMemcached(path, addr string, args ...string) (*Memcached, error) {
	m := &Memcached{Addr: addr, path: path, args: args}
	m.command, m.serves = m.line, m.answers
	if os.Getuid() == 0 {
		// memcached requires an explicit user. It stays root: a process that switches to
		// another user is no longer killed when its parent dies.
		m.args = append([]string{"-u", "root"}, args...)
	}
	if socket := slices.Index(args, "-s") + 1; socket > 0 {
		m.Addr = args[socket]
	}
	return m, m.open()
}

// line returns the command to start.
func (m *Memcached) line() *exec.Cmd {
	args := m.args
	if m.network() == "tcp" {
		host, port, _ := net.SplitHostPort(m.Addr)
		args = append([]string{"-l", host, "-p", port, "-U", "0"}, args...)
	}
	return exec.Command(m.path, args...)
}

// answers reports whether this memcached responds at Addr. It checks the process id, as another memcached may
// have taken the port.
func (m *Memcached) answers() bool {
	c, err := m.Dial()
	if err != nil {
		return false
	}
	defer c.Close()
	_ = c.SetDeadline(time.Now().Add(time.Second))
	if _, err := io.WriteString(c, "stats\r\n"); err != nil {
		return false
	}
	line, _ := bufio.NewReader(c).ReadString('\n')
	if slices.Contains(m.args, "-Y") { // stats require a login
		return line == "CLIENT_ERROR unauthenticated\r\n"
	}
	return line == fmt.Sprintf("STAT pid %d\r\n", m.cmd.Process.Pid)
}

func (m *Memcached) network() string {
	if strings.Contains(m.Addr, "/") {
		return "unix"
	}
	return "tcp"
}

// Dial connects to memcached.
func (m *Memcached) Dial() (net.Conn, error) {
	if slices.Contains(m.args, "-Z") {
		return tls.Dial(m.network(), m.Addr, &tls.Config{InsecureSkipVerify: true}) // a server of the test itself
	}
	return net.Dial(m.network(), m.Addr)
}
