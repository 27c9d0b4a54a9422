package connect

import (
	"context"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/attunekv/attune/cmd/attune/internal/settings"
	"github.com/attunekv/attune/internal/transport/address"
	"github.com/attunekv/attune/internal/transport/lookup"
)

// lookUp resolves the host names in --server. Tests replace it.
var lookUp lookup.Source = lookup.IPs

// AwaitServers lets a command that works as a memcache client wait for a slow lookup of its --server, which would outlast
// its default timeout. With an explicit --timeout, the lookup is a part of connecting instead.
func AwaitServers(cmd *cobra.Command) {
	if f := cmd.Flags(); f.Lookup("server") != nil && !usesAdmin(f) && !f.Changed("timeout") {
		awaitServer(cmd.Context(), f)
	}
}

// awaitServer waits until one address in --server can be dialed, but no longer than an explicit --timeout. A name that
// fails is reported when it is dialed.
func awaitServer(ctx context.Context, f *pflag.FlagSet) {
	if timeout, err := f.GetDuration("timeout"); err == nil && f.Changed("timeout") {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, timeout)
		defer cancel()
	}
	server := f.Lookup("server").Value
	given := settings.List(server.String())
	if list, ok := server.(pflag.SliceValue); ok {
		given = list.GetSlice()
	}
	var names []string
	for _, addr := range given {
		at, _, _ := address.ParseServer(addr) // ClientAccess reports an invalid one
		if !at.Host().IsName() {
			return
		}
		names = append(names, string(at.Host()))
	}
	for _, ips := range lookup.Each(ctx, lookUp, names) {
		if len(ips) > 0 {
			return
		}
	}
}
