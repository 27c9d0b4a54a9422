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

// Valkey is a running Valkey or Redis. One that is killed comes back empty, unless its
// arguments say that it saves.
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

// StartValkey starts the server at path with these arguments, at addr or, if that is empty,
// on a free loopback port. Its files are in dir, from where it loads what was saved. It returns once that serves; Kill it.
func StartValkey(path, addr, dir string, args ...string) (*Valkey, error) {
	v := &Valkey{Daemon: Daemon{Addr: addr}, path: path, dir: dir, args: args}
	v.command, v.serves = v.line, v.answers
	return v, v.open()
}

// line is the command line.
func (v *Valkey) line() *exec.Cmd {
	host, port, _ := net.SplitHostPort(v.Addr)
	own := []string{"--bind", host, "--port", port, "--dir", v.dir, "--daemonize", "no"}
	if slices.Contains(v.args, "--sentinel") { // its file comes first
		return exec.Command(v.path, append(v.args[:1:1], append(own, v.args[1:]...)...)...)
	}
	return exec.Command(v.path, append(append(own, "--save", ""), v.args...)...)
}

// answers asks for the process number: another server may have been faster to take the port.
func (v *Valkey) answers() bool {
	text, err := v.Do("INFO server")
	return err == nil && strings.Contains(text, fmt.Sprintf("\nprocess_id:%d\r", v.cmd.Process.Pid))
}

// Do sends a command, a line, and returns the reply: a text, or the line of anything else. An
// error is one of the connection.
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
