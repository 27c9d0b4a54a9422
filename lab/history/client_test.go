package history

import (
	"bufio"
	"net"
	"strings"
	"testing"
	"time"
)

// A response that no server may send is a finding. One that is cut short may be a broken connection.
func TestResponseWithAnInvalidSizeIsBroken(t *testing.T) {
	for response, want := range map[string]Status{
		"VA x c1\r\n":           Broken,
		"VA 99999999999 c1\r\n": Broken,
		"VALUE k 0 -1 1\r\n":    Broken,
		"VA 5 c1\r\nab":         Unknown,
		"VALUE k 0 5 1\r\nab":   Unknown,
	} {
		conn, server := net.Pipe()
		go func() { _, _ = bufio.NewReader(server).ReadString('\n') }()
		text := strings.HasPrefix(response, "VALUE")
		c := &Client{conn: conn, r: bufio.NewReader(strings.NewReader(response)), text: text, timeout: time.Minute}
		if got := c.Do(Op{Kind: Get, Key: "k"}, 0); got.Status != want {
			t.Errorf("%q: %v, want status %v", response, got, want)
		}
		c.Close()
	}
}
