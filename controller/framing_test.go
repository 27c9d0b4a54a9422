package controller

import (
	"fmt"
	"strconv"
	"strings"
	"testing"
	"time"

	attuneproxy "github.com/attunekv/attune/proxy"
	"github.com/attunekv/attune/test/simnet"
)

// directAndProxied runs a test with the address of a controller, and with that of a proxy in front of it.
func directAndProxied(t *testing.T, test func(t *testing.T, addr string)) {
	t.Parallel()
	simnet.Test(t, func(t *testing.T) {
		direct := start(t, testConfig(t)).Addrs()[0]
		test(t, direct)
		test(t, StartProxy(t, attuneproxy.Options{}, direct))
	})
}

func TestValueWithAnInvalidLengthIsNotExecuted(t *testing.T) {
	directAndProxied(t, func(t *testing.T, addr string) {
		for _, line := range []string{"set k 0 0 -9", "add k 0 0 9.0 noreply", "cas k 0 0 2147483646 1", "ms k x9", "ms k T30"} {
			c := dialAddr(t, addr)
			c.ask("set kept 0 0 1\r\nv\r\n"+line+"\r\nflush_all\r\n", "STORED\r\nCLIENT_ERROR bad command line format\r\n")
			c.end()
			dialAddr(t, addr).wantValue("kept", "v")
		}
	})
}

func TestExpiryAfter2038IsKept(t *testing.T) {
	directAndProxied(t, func(t *testing.T, addr string) {
		c := dialAddr(t, addr)
		for _, at := range []int64{1 << 31, 4_102_444_800, 1 << 40} {
			for _, form := range [][2]string{
				{"set k 0 %d 1\r\n1\r\n", "STORED\r\n"}, {"touch k %d\r\n", "TOUCHED\r\n"}, {"gat %d k\r\n", "VALUE k 0 1\r\n1\r\nEND\r\n"},
				{"ms k 1 T%d\r\n1\r\n", "HD\r\n"}, {"mg k T%d\r\n", "HD\r\n"}, {"ma k T%d\r\n", "HD\r\n"},
			} {
				c.ask("set k 0 0 1\r\n1\r\n"+fmt.Sprintf(form[0], at), "STORED\r\n"+form[1])
				c.send("mg k t\r\n")
				line := c.line()
				left, _ := strconv.ParseInt(strings.TrimSpace(strings.TrimPrefix(line, "HD t")), 10, 64)
				if want := min(at, 1<<32-1) - time.Now().Unix(); left < want-2 || left > want+2 {
					t.Errorf("after %q, mg gets %q, want a TTL of %d", fmt.Sprintf(form[0], at), line, want)
				}
			}
		}
		c.ask("set k 0 4294967295 1\r\n1\r\nget k\r\n", "STORED\r\nEND\r\n") // an unsigned -1
	})
}
