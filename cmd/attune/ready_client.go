package main

import (
	"context"
	"fmt"
	"time"

	"github.com/spf13/cobra"

	"github.com/attunekv/attune/client"
	"github.com/attunekv/attune/cmd/attune/internal/connect"
	"github.com/attunekv/attune/cmd/attune/internal/settings"
	"github.com/attunekv/attune/internal/report/health"
)

// readyAsClient is `attune ready` for a controller without an admin address, which it asks at the address in --server.
func readyAsClient(ctx context.Context, cmd *cobra.Command, timeout time.Duration, full bool) error {
	servers := settings.List(cmd.Flag("server").Value.String())
	login, err := connect.ClientAccess(cmd.Flags(), servers)
	if err != nil {
		return err
	}
	c := client.New(servers...)
	defer c.Close()
	c.Access, c.Timeout = login, timeout
	why, err := connect.QueryHealth(ctx, c)
	if err != nil {
		return err
	}
	if why != "" {
		return fmt.Errorf("%s is not ready: %s", c.Controller(), why)
	}
	if full {
		fill, err := connect.QueryFill(ctx, c)
		if err != nil {
			return err
		}
		if err := reportFill(fill, cmd.ErrOrStderr()); err != nil {
			return err
		}
	}
	fmt.Fprintln(cmd.OutOrStdout(), "ready")
	ctx, cancel := context.WithTimeout(ctx, verdictTimeout)
	defer cancel()
	// A peer that does not answer delays the verdict. The controller is ready all the same.
	if cluster, _, err := connect.QueryCluster(ctx, c); err == nil {
		printVerdict(health.Judge(cluster), cmd.ErrOrStderr())
	}
	return nil
}
