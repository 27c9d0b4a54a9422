package reload

import (
	"errors"
	"net"
	"os"
	"os/exec"
	"os/signal"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"go.uber.org/zap"
	"golang.org/x/sys/unix"
)

// Reloads that succeed are tested in cmd/attune.

// fakeProxy has no clients, and calls paused before each handover.
type fakeProxy struct{ paused func(insist bool) error }

func (fakeProxy) Controllers() State { return State{} }

func (p fakeProxy) Pause(insist bool, handOver func(State) error) error {
	if err := p.paused(insist); err != nil {
		return err
	}
	return handOver(State{})
}

// newReloader returns a Reloader whose program passes a trial, and would end the test with an error after an exec.
func newReloader(t *testing.T, paused func(insist bool) error) *Reloader {
	program, config := filepath.Join(t.TempDir(), "attune"), filepath.Join(t.TempDir(), "proxy.ini")
	script := "#!/bin/sh\n[ \"$2\" = --" + TrialFlag + " ] && printf '" + trialPassed + "{}'\n"
	if err := errors.Join(os.WriteFile(program, []byte(script), 0o755), os.WriteFile(config, nil, 0o644)); err != nil {
		t.Fatal(err)
	}
	r := &Reloader{Proxy: fakeProxy{paused}, Listeners: new(Listeners), Args: []string{program, "proxy"}, Config: config, Log: zap.NewNop()}
	r.HangUps = make(chan os.Signal, 1)
	t.Cleanup(func() { signal.Stop(r.HangUps) })
	t.Cleanup(r.Listeners.Close)
	return r
}

func TestFailingExecChangesNothing(t *testing.T) {
	var r *Reloader
	r = newReloader(t, func(bool) error { return os.Chmod(r.Args[0], 0o644) })
	l, _, err := r.Listeners.Listen("127.0.0.1:0", func() (net.Listener, error) { return net.Listen("tcp", "127.0.0.1:0") })
	if err != nil {
		t.Fatal(err)
	}
	if err := r.reload(t.Context()); !errors.Is(err, os.ErrPermission) {
		t.Fatal(err)
	}
	raw, _ := l.(syscall.Conn).SyscallConn()
	err = raw.Control(func(fd uintptr) {
		if flags, _ := unix.FcntlInt(fd, unix.F_GETFD, 0); flags&unix.FD_CLOEXEC == 0 {
			t.Error("the next trial would inherit the listener")
		}
	})
	if err != nil {
		t.Fatal(err)
	}
	if err := syscall.Kill(os.Getpid(), syscall.SIGHUP); err != nil {
		t.Fatal(err)
	}
	<-r.HangUps
}

// Go raises the limit when a process starts, so the test runs in one that starts with a low limit.
func TestFailingExecKeepsTheLimitOfOpenFiles(t *testing.T) {
	const isChild = "TEST_WITH_FEW_FILES"
	if os.Getenv(isChild) == "" {
		child := exec.Command("sh", "-c", `ulimit -Sn 100 && exec "$@"`, "sh", os.Args[0], "-test.run=^"+t.Name()+"$")
		child.Env = append(os.Environ(), isChild+"=1")
		if out, err := child.CombinedOutput(); err != nil {
			t.Errorf("%v\n%s", err, out)
		}
		return
	}
	limit := func() (files syscall.Rlimit) {
		if err := syscall.Getrlimit(syscall.RLIMIT_NOFILE, &files); err != nil {
			t.Fatal(err)
		}
		return files
	}
	before := limit()
	var r *Reloader
	r = newReloader(t, func(bool) error { return os.Chmod(r.Args[0], 0o644) })
	if err := r.reload(t.Context()); !errors.Is(err, os.ErrPermission) {
		t.Fatal(err)
	}
	if after := limit(); after != before {
		t.Errorf("the limit has changed from %v to %v", before, after)
	}
}

func TestSettingsThatChangeAfterTheTrialAreNotUsed(t *testing.T) {
	var r *Reloader
	r = newReloader(t, func(bool) error { return os.WriteFile(r.Config, []byte("lisen"), 0o644) })
	if err := r.attempt(t.Context(), false); !errors.Is(err, errChanged) {
		t.Error(err)
	}
}

func TestSettingsFromAPipeAreRefusedWithoutATrial(t *testing.T) {
	r := newReloader(t, func(bool) error { return errors.New("the trial has passed") })
	r.Config = filepath.Join(t.TempDir(), "pipe")
	if err := syscall.Mkfifo(r.Config, 0o600); err != nil {
		t.Fatal(err)
	}
	if err := r.reload(t.Context()); !strings.Contains(err.Error(), r.Config+" is no regular file") {
		t.Error(err)
	}
}

func TestProgramThatIgnoresTheTrialIsNotUsed(t *testing.T) {
	r := newReloader(t, nil)
	for _, printed := range []string{"", trialPassed} { // a program without an answer would lose the raw input
		if err := os.WriteFile(r.Args[0], []byte("#!/bin/sh\nprintf '"+printed+"'\n"), 0o755); err != nil {
			t.Fatal(err)
		}
		if err := r.reload(t.Context()); !strings.Contains(err.Error(), "cannot take over") {
			t.Error(err)
		}
	}
}

func TestReloadInsistsAtItsLastAttempt(t *testing.T) {
	if testing.Short() {
		t.Skip("it takes nine seconds")
	}
	attempts, insisted := 0, errors.New("insisted")
	r := newReloader(t, func(insist bool) error {
		attempts++
		if insist {
			return insisted
		}
		return ErrBusy
	})
	if err := r.reload(t.Context()); err != insisted || attempts != maxAttempts {
		t.Errorf("after %d attempts: %v", attempts, err)
	}
}
