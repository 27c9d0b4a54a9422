package lookup

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"
)

// nameServer answers each question with one address, after a delay. Without an address it fails.
type nameServer struct {
	mu        sync.Mutex
	delay     time.Duration
	ip        string
	questions int
}

func (n *nameServer) set(delay time.Duration, ip string) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.delay, n.ip = delay, ip
}

func (n *nameServer) asked() int {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.questions
}

func (n *nameServer) lookUp(ctx context.Context, host string) ([]netip.Addr, error) {
	n.mu.Lock()
	delay, ip := n.delay, n.ip
	n.questions++
	n.mu.Unlock()
	select {
	case <-time.After(delay):
	case <-ctx.Done():
		return nil, &net.DNSError{Name: host, Err: "i/o timeout"}
	}
	if ip == "" {
		return nil, &net.DNSError{Name: host, Err: "no such host"}
	}
	return []netip.Addr{netip.MustParseAddr(ip)}, nil
}

// ask looks a name up within 500 ms, and checks the result and the time that it took.
func ask(t *testing.T, r *Resolver, want string, wantTook time.Duration) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), 500*time.Millisecond)
	defer cancel()
	began := time.Now()
	ips, err := r.IPs(ctx, "cache")
	if got, took := fmt.Sprint(ips, err), time.Since(began); !strings.Contains(got, want) || took != wantTook {
		t.Errorf("got %s after %v, want %s after %v", got, took, want, wantTook)
	}
}

func TestSlowLookupFinishes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		names := &nameServer{delay: 5 * time.Second, ip: "10.0.0.1"}
		r := &Resolver{Source: names.lookUp}
		defer r.Close()
		for range 3 {
			ask(t, r, "no name server has answered yet", 500*time.Millisecond)
		}
		time.Sleep(5 * time.Second)
		if asked := names.asked(); asked != 1 {
			t.Errorf("%d lookups, want one", asked)
		}
		names.set(5*time.Second, "10.0.0.2")
		ask(t, r, "10.0.0.1", 0)
		time.Sleep(6 * time.Second)
		ask(t, r, "10.0.0.2", 0)

		time.Sleep(time.Hour)
		ask(t, r, "10.0.0.2", 250*time.Millisecond)
		ask(t, r, "10.0.0.2", 0) // the same lookup is not waited for again
		r.Close()
		names.set(time.Millisecond, "10.0.0.3")
		ask(t, r, "10.0.0.3", time.Millisecond)
	})
}

func TestFastLookupIsCurrent(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		names := new(nameServer)
		r := &Resolver{Source: names.lookUp}
		defer r.Close()
		for _, ip := range []string{"10.0.0.1", "10.0.0.2"} {
			names.set(time.Millisecond, ip)
			ask(t, r, ip, time.Millisecond)
		}
		names.set(time.Millisecond, "")
		ask(t, r, "no such host", time.Millisecond)
	})
}

func TestLookupThatNeverEndsIsRepeated(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		names := &nameServer{delay: time.Hour}
		r := &Resolver{Source: names.lookUp}
		defer r.Close()
		ask(t, r, "yet", 500*time.Millisecond)
		time.Sleep(Timeout)
		names.set(time.Second, "10.0.0.1")
		ask(t, r, "i/o timeout", 250*time.Millisecond)
		time.Sleep(time.Second)
		ask(t, r, "10.0.0.1", 0)
	})
}

func TestSilentAddressLeavesTimeForTheNext(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		silent, refusing, good := netip.MustParseAddr("::2"), netip.MustParseAddr("10.0.0.1"), netip.MustParseAddr("10.0.0.2")
		errRefused := errors.New("refused")
		dial := func(ctx context.Context, ip netip.Addr) (net.Conn, error) {
			switch ip {
			case silent:
				<-ctx.Done()
				return nil, ctx.Err()
			case refusing:
				return nil, errRefused
			}
			nc, _ := net.Pipe()
			return nc, nil
		}
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		began := time.Now()
		if _, err := dialAny(ctx, []netip.Addr{silent, refusing, good, silent}, dial); err != nil || time.Since(began) != fallbackDelay {
			t.Errorf("%v after %v", err, time.Since(began))
		}
		if _, err := dialAny(ctx, []netip.Addr{refusing, silent}, dial); !errors.Is(err, errRefused) {
			t.Errorf("got %v, want the error of the first address", err)
		}
	})
}
