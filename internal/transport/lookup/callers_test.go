package lookup_test

import (
	"context"
	"encoding/binary"
	"io"
	"net"
	"runtime"
	"strings"
	"testing"
	"time"

	"go.uber.org/goleak"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/client"
	"github.com/attunekv/attune/controller"
	"github.com/attunekv/attune/controller/config"
	"github.com/attunekv/attune/internal/servers/oldfleet"
	"github.com/attunekv/attune/kvadapter"
	"github.com/attunekv/attune/test/attunetest"
)

// lookupTakes is longer than the timeouts of the callers.
const lookupTakes = 3 * time.Second

func TestMain(m *testing.M) {
	net.DefaultResolver = &net.Resolver{PreferGo: true, Dial: func(ctx context.Context, _, _ string) (net.Conn, error) {
		select {
		case <-time.After(lookupTakes):
		case <-ctx.Done():
			return nil, ctx.Err()
		}
		here, there := net.Pipe()
		go answer(there)
		return here, nil
	}}
	goleak.VerifyTestMain(m)
}

// answer answers one question as a name server does over TCP. Each name stands for 127.0.0.1, and one
// with the word Several also for 127.0.0.2.
func answer(nc net.Conn) {
	defer nc.Close()
	var length uint16
	if binary.Read(nc, binary.BigEndian, &length) != nil {
		return
	}
	ask := make([]byte, length)
	if _, err := io.ReadFull(nc, ask); err != nil {
		return
	}
	end := 12
	for ask[end] != 0 {
		end += 1 + int(ask[end])
	}
	reply := append([]byte{ask[0], ask[1], 0x81, 0x80, 0, 1, 0, 0, 0, 0, 0, 0}, ask[12:end+5]...)
	if ask[end+2] == 1 { // an IPv4 address is wanted
		reply[7] = 1
		reply = append(reply, 0xc0, 12, 0, 1, 0, 1, 0, 0, 0, 1, 0, 4, 127, 0, 0, 1)
	}
	if reply[7] == 1 && strings.Contains(string(ask), "Several") {
		reply[7] = 2
		reply = append(reply, 0xc0, 12, 0, 1, 0, 1, 0, 0, 0, 1, 0, 4, 127, 0, 0, 2)
	}
	_, _ = nc.Write(append(binary.BigEndian.AppendUint16(nil, uint16(len(reply))), reply...))
}

// named replaces the host of an address by a name that no other test uses.
func named(t *testing.T, addr string) string {
	_, port, _ := net.SplitHostPort(addr)
	return strings.ReplaceAll(t.Name(), "/", ".") + ".example.:" + port
}

func TestBackendsServeAfterASlowLookup(t *testing.T) {
	t.Parallel()
	for scheme, start := range map[string]func(*testing.T) string{
		"memcached": func(t *testing.T) string { return attunetest.StartMemcached(t).Addr },
		"valkey":    func(t *testing.T) string { return attunetest.StartValkey(t).Addr },
	} {
		t.Run(scheme, func(t *testing.T) {
			t.Parallel()
			b, err := kvadapter.Open(scheme + "://" + named(t, start(t)))
			if err != nil {
				t.Fatal(err)
			}
			defer b.Close()
			served := 0
			attunetest.Eventually(t, "calls keep succeeding", func() bool {
				served++
				if b.Delete(t.Context(), attune.Key{Text: []byte("k")}) != nil {
					served = 0
				}
				return served > 10
			})
		})
	}
}

func TestFirstRequestToAnOldServerSucceeds(t *testing.T) {
	t.Parallel()
	f, err := oldfleet.Open("memcached://" + named(t, attunetest.StartMemcached(t).Addr) + "?timeout=2s")
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	f.AwaitNames(t.Context())
	requests := []oldfleet.Request{{Server: f.Servers[0], Verb: oldfleet.Delete, Key: []byte("k")}}
	oldfleet.Do(requests)
	if err := requests[0].Err; err != nil {
		t.Error(err)
	}
}

func TestOldServersOverlapUnderASlowName(t *testing.T) {
	t.Parallel()
	f, err := oldfleet.Open("memcached://127.0.0.1:1")
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	if !f.Overlaps(t.Context(), []string{named(t, "127.0.0.1:1")}) {
		t.Error("the name counts as another server")
	}
}

func TestClientConnectsAfterASlowLookup(t *testing.T) {
	t.Parallel()
	c := client.New(named(t, attunetest.StartMemcached(t).Addr))
	defer c.Close()
	c.Timeout = 500 * time.Millisecond
	attunetest.Eventually(t, "it connects", func() bool { return c.Ping() == nil })
}

func TestControllerListensAtSeveralAddressesOfAName(t *testing.T) {
	if runtime.GOOS != "linux" {
		t.Skip("it needs 127.0.0.2")
	}
	t.Parallel()
	addr := attunetest.FreeAddr(t)
	cfg := config.Default()
	cfg.Listen, cfg.Admin = []string{named(t, addr)}, ""
	n, err := controller.Open(t.Context(), cfg)
	if err != nil {
		t.Fatal(err)
	}
	defer n.Close(t.Context())
	_, port, _ := net.SplitHostPort(addr)
	for _, ip := range []string{"127.0.0.1", "127.0.0.2"} {
		c := client.New(ip + ":" + port)
		if err := c.Ping(); err != nil {
			t.Error(err)
		}
		c.Close()
	}
	if addrs := n.Addrs(); len(addrs) != 1 {
		t.Errorf("the addresses %q do not match the settings", addrs)
	}
}
