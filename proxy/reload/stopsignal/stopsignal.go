// Package stopsignal receives the signals that stop a proxy, SIGTERM and SIGINT, on both sides of the exec of a reload.
//
// They cannot be kept pending meanwhile, as the Go runtime unblocks them before any code of the program runs. So the new program
// catches them as early as it can. This package must import next to nothing, or it would be initialized after the libraries.
package stopsignal

import (
	"context"
	"os"
	"os/signal"
	"syscall"
)

// HandoverVariable is in the environment of a program that a reload has started. It has the descriptor of the handover.
const HandoverVariable = "ATTUNE_HANDOVER_FD"

var (
	wake = make(chan os.Signal, 1) // read by Context
	seen = make(chan os.Signal, 1) // read by nobody, so that it tells at any time whether a signal has come
)

func init() {
	if os.Getenv(HandoverVariable) != "" {
		Catch()
	}
}

// Catch keeps the signals from ending the process.
func Catch() {
	signal.Notify(wake, os.Interrupt, syscall.SIGTERM)
	signal.Notify(seen, os.Interrupt, syscall.SIGTERM)
}

// Context returns a context that ends at a signal, including one that was caught earlier. stop ends it, and the catching.
func Context(parent context.Context) (ctx context.Context, stop func()) {
	Catch()
	ctx, cancel := context.WithCancel(parent)
	go func() {
		select {
		case <-wake:
			cancel()
		case <-ctx.Done():
		}
	}()
	return ctx, func() {
		cancel()
		signal.Stop(wake)
		signal.Stop(seen)
	}
}

// Release prepares an exec, which would lose a signal that is caught but not acted on. From now on a signal ends the process. If
// one has come already, Release changes nothing, and returns false.
func Release() bool {
	signal.Stop(wake)
	signal.Stop(seen) // it waits for the signals that are on their way
	if len(seen) == 0 {
		return true
	}
	Catch()
	select {
	case wake <- syscall.SIGTERM: // it may have come between the two calls of Stop
	default:
	}
	return false
}
