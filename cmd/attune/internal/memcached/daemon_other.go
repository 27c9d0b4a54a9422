//go:build !unix

package memcached

import (
	"errors"
	"os"
)

var gracefulStop []os.Signal

func isDaemon() bool { return false }

func startDaemon() error {
	return errors.New("-d: this system has no daemons: run attune as a service")
}

func detach(bool) {}
