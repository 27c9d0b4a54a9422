package connect

import (
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/attunekv/attune/cmd/attune/internal/settings"
	"github.com/attunekv/attune/internal/lookup"
)

// AwaitServers looks up the host names in a command's --server, as a slow lookup would outlast the command's timeouts.
// A name that fails is reported when it is dialed.
func AwaitServers(cmd *cobra.Command) {
	server := cmd.Flags().Lookup("server")
	if server == nil {
		return
	}
	given := settings.List(server.Value.String())
	if list, ok := server.Value.(pflag.SliceValue); ok {
		given = list.GetSlice()
	}
	var addrs []string
	for _, addr := range given {
		if plain := strings.TrimPrefix(addr, "tls:"); !strings.HasPrefix(plain, "unix:") {
			addrs = append(addrs, plain)
		}
	}
	lookup.Await(cmd.Context(), addrs...)
}
