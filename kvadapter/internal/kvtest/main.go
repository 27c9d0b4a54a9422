package kvtest

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"net"
	"os"
	"testing"
	"time"

	"go.uber.org/goleak"

	"github.com/attunekv/attune/test/attunetest"
)

// Main is the TestMain of a package with tests of cache servers. It fails if a closed backend has left a goroutine.
func Main(m *testing.M) {
	// The parallel tests wait for timers, so more than one per core may run. The others stay serial: beside
	// a busy test, each round trip waits for the scheduler. The command line overrides this.
	_ = flag.Set("test.parallel", "8")
	// Only names in the hosts file resolve.
	net.DefaultResolver = &net.Resolver{PreferGo: true, Dial: func(context.Context, string, string) (net.Conn, error) {
		return nil, errors.New("tests ask no name server")
	}}
	code := m.Run()
	if code == 0 {
		if err := leaks(); err != nil {
			fmt.Fprintln(os.Stderr, err)
			code = 1
		}
	}
	os.Exit(code)
}

// leaks returns the goroutines that closed backends have left.
func leaks() (err error) {
	for end := time.Now().Add(attunetest.Patience); time.Now().Before(end); {
		err = goleak.Find(
			// The client of Valkey waits some seconds before it closes connections to former members of a
			// Cluster.
			goleak.IgnoreAnyFunction("github.com/valkey-io/valkey-go.(*clusterClient)._refresh.func2"),
			goleak.IgnoreAnyFunction("github.com/valkey-io/valkey-go.(*call).DelayDo.func1"))
		if err == nil {
			break
		}
	}
	return err
}
