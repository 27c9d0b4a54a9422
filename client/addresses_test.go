package client

import (
	"net"
	"strings"
	"testing"
)

func TestSocketHasThePathThatAControllerGivesIt(t *testing.T) {
	t.Chdir(t.TempDir())
	l, err := net.Listen("unix", "a.sock")
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	for _, addr := range []string{"unix://a.sock", "unix:a.sock", "./a.sock"} {
		conn, err := new(Access).Dial(t.Context(), addr)
		if err != nil {
			t.Fatalf("%s: %v", addr, err)
		}
		conn.Close()
	}
}

func TestAddressThatCannotWorkIsRefusedWithItsCause(t *testing.T) {
	if err := New("tls://127.0.0.1:8000").Ping(); err == nil || !strings.Contains(err.Error(), `leave out "//"`) {
		t.Error(err)
	}
}
