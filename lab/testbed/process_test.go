package testbed

import (
	"fmt"
	"net"
	"testing"
)

func TestFreePortsAreGivenOnce(t *testing.T) {
	seen := make(map[int]bool)
	for i := range 60 {
		n := 1 + i%12
		first, err := FreePorts("127.0.0.1", n)
		if err != nil {
			t.Fatal(err)
		}
		for port := first; port < first+n; port++ {
			if seen[port] {
				t.Fatalf("port %d a second time", port)
			}
			seen[port] = true
			if err := Unused(fmt.Sprintf("127.0.0.1:%d", port)); err != nil {
				t.Error(err)
			}
		}
		// The ports are consecutive, and none of them has a listener.
		l, err := net.Listen("tcp", fmt.Sprintf("127.0.0.1:%d", first+n+1))
		if err == nil {
			defer l.Close()
			seen[first+n+1] = true
		}
	}
	for _, guard := range blocks.guards {
		if seen[guard.Addr().(*net.TCPAddr).Port] {
			t.Errorf("%s keeps others out, and was given away", guard.Addr())
		}
	}
}
