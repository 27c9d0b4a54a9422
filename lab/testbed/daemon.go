package testbed

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"time"
)

// Daemon is a running server that keeps values for a controller. Its methods may be called on
// any goroutine, but not at the same time.
type Daemon struct {
	Addr string // host:port, or the path of a unix socket

	command func() *exec.Cmd
	serves  func() bool     // whether the process of cmd answers at Addr
	cmd     *exec.Cmd       // nil while killed
	exited  <-chan struct{} // closed when cmd has ended
}

// open starts the server at Addr or, if Addr is empty, on a free loopback port.
func (d *Daemon) open() (err error) {
	if d.Addr != "" {
		return d.start()
	}
	for range 5 { // a port may be taken meanwhile
		d.Addr, err = FreeAddr("127.0.0.1")
		if err != nil {
			return err
		}
		err = d.start()
		if err == nil {
			return nil
		}
	}
	return err
}

// start runs the program at Addr and returns when it serves.
func (d *Daemon) start() error {
	cmd := d.command()
	exited, err := Launch(cmd)
	if err != nil {
		return err
	}
	d.cmd, d.exited = cmd, exited
	for end := time.Now().Add(Patience); time.Now().Before(end); {
		if d.serves() {
			return nil
		}
		select {
		case <-exited:
			d.cmd = nil
			return fmt.Errorf("%v: %v", cmd, cmd.ProcessState)
		case <-time.After(5 * time.Millisecond):
		}
	}
	return errors.Join(fmt.Errorf("%v: does not serve", cmd), d.Kill())
}

// Kill ends the process, paused or not, if it runs.
func (d *Daemon) Kill() error {
	if d.cmd == nil {
		return nil
	}
	if err := d.cmd.Process.Kill(); err != nil && !errors.Is(err, os.ErrProcessDone) {
		return err
	}
	<-d.exited
	d.cmd = nil
	return nil
}

// Start starts the server again after Kill, at the same address.
func (d *Daemon) Start() error {
	err := d.start()
	for tries := 0; err != nil && tries < 20; tries++ {
		time.Sleep(50 * time.Millisecond) // an outgoing connection may have the port for a moment
		err = d.start()
	}
	return err
}

// Pause suspends the process, so that it no longer accepts or reads anything. It returns once every thread has
// stopped: just after the signal, a thread could still send a response or two.
func (d *Daemon) Pause() error {
	if d.cmd == nil {
		return errors.New("pause: the server does not run")
	}
	return pause(d.cmd.Process)
}

// Resume continues the process after Pause. The server then reads everything that it was sent meanwhile.
func (d *Daemon) Resume() error {
	if d.cmd == nil {
		return errors.New("resume: the server does not run")
	}
	return resume(d.cmd.Process)
}
