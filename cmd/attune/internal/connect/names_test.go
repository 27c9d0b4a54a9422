package connect

import (
	"context"
	"net/netip"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/spf13/cobra"

	"github.com/attunekv/attune/client/admin"
	"github.com/attunekv/attune/internal/transport/lookup"
)

// waited returns how long wait takes for a command line. The lookup of slow takes 5 s, that of unknown fails at once,
// and any other one fails after 20 s.
func waited(t *testing.T, cmd *cobra.Command, args string, wait func(*cobra.Command)) (took time.Duration) {
	defer func() { lookUp = lookup.IPs }()
	lookUp = func(ctx context.Context, host string) (ips []netip.Addr, _ error) {
		delay := 20 * time.Second
		switch host {
		case "slow":
			delay, ips = 5*time.Second, []netip.Addr{netip.IPv6Loopback()}
		case "unknown":
			delay = 0
		}
		select {
		case <-time.After(delay):
			return ips, nil
		case <-ctx.Done():
			return nil, ctx.Err()
		}
	}
	cmd.Flags().Duration("timeout", 2*time.Second, "")
	if err := cmd.ParseFlags(strings.Fields(args)); err != nil {
		t.Fatal(err)
	}
	synctest.Test(t, func(t *testing.T) {
		cmd.SetContext(t.Context())
		began := time.Now()
		wait(cmd)
		took = time.Since(began)
	})
	return took
}

func TestClientCommandsWaitForOneServer(t *testing.T) {
	for args, want := range map[string]time.Duration{
		"-s slow:1":                        5 * time.Second,
		"-s silent:1,unknown:1,tls:slow:1": 5 * time.Second,
		"-s silent:1,127.0.0.1:1":          0,
		"-s silent:1,unix:/run/a":          0,
		"-s silent:1 --timeout 1s":         0,
	} {
		cmd := new(cobra.Command)
		cmd.Flags().StringSliceP("server", "s", nil, "")
		if got := waited(t, cmd, args, AwaitServers); got != want {
			t.Errorf("%s: waited for %v, want %v", args, got, want)
		}
	}
}

func TestAdminCommandsWaitWithinTheirLimits(t *testing.T) {
	for args, want := range map[string]time.Duration{
		"-s slow:1":                5 * time.Second,
		"-s silent:1":              10 * time.Second,
		"-s silent:1 --timeout 1s": time.Second,
		"-s silent:1 --admin a:1":  0,
	} {
		cmd := new(cobra.Command)
		AddAddressFlags(cmd.Flags(), new(admin.Client), "")
		got := waited(t, cmd, args, func(cmd *cobra.Command) {
			AwaitServers(cmd)
			ctx, cancel := context.WithTimeout(cmd.Context(), 10*time.Second)
			defer cancel()
			if !cmd.Flags().Changed("admin") { // FindAdmin would go on to dial
				awaitServer(ctx, cmd.Flags())
			}
		})
		if got != want {
			t.Errorf("%s: waited for %v, want %v", args, got, want)
		}
	}
}
