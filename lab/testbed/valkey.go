package testbed

import (
	"bufio"
	"errors"
	"fmt"
	"io"
	"net"
	"os/exec"
	"slices"
	"strings"
	"time"
)

// Valkey is a running Valkey or Redis. After Kill it restarts empty, unless its arguments enable persistence.
type Valkey struct {
	Daemon

	path, dir string
	args      []string
}

// FindValkey returns the server to run, Valkey's or Redis's.
func FindValkey() (path string, err error) {
	for _, name := range []string{"valkey-server", "redis-server"} {
		path, err = exec.LookPath(name)
		if err == nil {
			return path, nil
		}
	}
	return "", errors.New("install valkey-server or redis-server (Debian: apt-get install redis-server)")
}

// StartValkey starts the server at path with these arguments, at addr or, if addr is empty, on a free loopback
// port. The server keeps its files in dir, and loads saved data from there. StartValkey returns once the
// server is ready. The caller kills it.
func StartValkey(path, addr, dir string, args ...string) (*Valkey, error) {
	v := &Valkey{Addr: addr, path: path, dir: dir, args: args}
	v.command, v.serves = v.line, v.answers
	return v, v.open()
}

// line is the command line.
func (v *Valkey) line() *exec.Cmd {
	host, port, _ := net.SplitHostPort(v.Addr)
	own := []string{"--bind", host, "--port", port, "--dir", v.dir, "--daemonize", "no"}
	if slices.Contains(v.args, "--sentinel") { // the configuration file must be the first argument
		return exec.Command(v.path, append(v.args[:1:1], append(own, v.args[1:]...)...)...)
	}
	return exec.Command(v.path, append(append(own, "--save", ""), v.args...)...)
}

// answers reports whether this server responds at Addr. It checks the process id, as another server may have
// taken the port.
func (v *Valkey) answers() bool {
	text, err := v.Do("INFO server")
	return err == nil && strings.Contains(text, fmt.Sprintf("\nprocess_id:%d\r", v.cmd.Process.Pid))
}

// Do sends an inline command. It returns the content of a bulk string reply, or the first line of any other
// reply. It returns an error only if the connection fails.
func (v *Valkey) Do(command string) (string, error) {
	c, err := net.Dial("tcp", v.Addr)
	if err != nil {
		return "", err
	}
	defer c.Close()
	_ = c.SetDeadline(time.Now().Add(time.Second))
	if _, err := io.WriteString(c, command+"\r\n"); err != nil {
		return "", err
	}
	in := bufio.NewReader(c)
	line, err := in.ReadString('\n')
	size := 0
	if n, _ := fmt.Sscanf(line, "$%d", &size); err != nil || n == 0 || size < 0 {
		return strings.TrimSpace(line), err
	}
	text := make([]byte, size)
	_, err = io.ReadFull(in, text)
	return string(text), err
}
