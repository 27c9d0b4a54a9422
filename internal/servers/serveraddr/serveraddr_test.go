package serveraddr

import (
	"fmt"
	"net"
	"testing"

	"github.com/attunekv/attune/test/fakedns"
)

func TestServerStaysWhileOnlyItsFamilyCannotBeLookedUp(t *testing.T) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	var names fakedns.Server
	defer names.Wait()
	var d Dialer
	defer d.Close()
	d.Names.DNS = names.Resolver()
	addr := fmt.Sprint("cache.test.:", l.Addr().(*net.TCPAddr).Port)
	dial := func() {
		t.Helper()
		conn, err := d.DialContext(t.Context(), "tcp", addr)
		if err != nil {
			t.Fatal(err)
		}
		conn.Close()
	}
	names.Lead("127.0.0.1")
	dial()
	d.inUse.Store(&choice{ip: d.inUse.Load().ip}) // in use for longer than leastStay

	names.Lead("127.0.0.1", "::1")
	names.FailOnly("ip4")
	dial()
	d.Refresh(t.Context(), addr)
	if d.Outdated(l.Addr()) {
		t.Error("a failed question has ended the connections")
	}

	names.Lead("::1")
	names.FailOnly("")
	d.Refresh(t.Context(), addr)
	if !d.Outdated(l.Addr()) {
		t.Error("the name has moved to IPv6, but the connections stay")
	}
}
