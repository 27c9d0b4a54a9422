package stopsignal

import (
	"runtime"
	"syscall"
	"testing"
)

func TestSignalThatIsNotActedOnPreventsTheExec(t *testing.T) {
	ctx, stop := Context(t.Context())
	defer stop()
	if !Release() {
		t.Fatal("no signal has come")
	}
	Catch()
	runtime.LockOSThread() // a signal to the own thread is handled before the call returns
	defer runtime.UnlockOSThread()
	if err := syscall.Tgkill(syscall.Getpid(), syscall.Gettid(), syscall.SIGTERM); err != nil {
		t.Fatal(err)
	}
	if Release() {
		t.Fatal("the exec would lose the signal")
	}
	<-ctx.Done()
}
