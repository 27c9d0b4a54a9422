package main

import (
	"context"
	"fmt"
	"net/http"
	"net/url"
	"time"

	"github.com/spf13/cobra"

	"github.com/attunekv/attune/client/admin"
	"github.com/attunekv/attune/cmd/attune/internal/connect"
)

// newRecoverCommand returns `attune recover`.
func newRecoverCommand() *cobra.Command {
	var at admin.Client
	var force bool
	cmd := &cobra.Command{
		Use:   "recover --force-new-cluster",
		Short: "Continue with one controller after a permanent loss of quorum",
		Long: `Recover makes one controller the only member of a new cluster, with its data and its whole log. It
is for one case: so many controllers are lost for good, with their memory or disks, that no quorum
is possible any more.

WRITES THAT ONLY THE LOST CONTROLLERS HAD ARE LOST, including acknowledged ones. The request is
rejected if the controller knows a leader, or does not have all of the data. Choose the controller
with the highest last index (attune_raft_index of /metrics).

The new cluster rejects controllers of the old one that are still alive. Restart them without their
data directories: they join the new cluster and receive its data.

With several shards, ask any controller. It declares the controllers lost that do not respond: make
sure that they do not run. Each shard without a quorum continues with its most complete replica, or
empty if none is left; the other shards keep their data. The command returns when each shard has a
quorum. It also ends a resharding that waits for the lost controllers.`,
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			if !force {
				return fmt.Errorf("not executed: read what is lost in %s --help, and add --force-new-cluster", cmd.CommandPath())
			}
			asked, err := connect.QuerySummary(cmd.Context(), &at)
			if err != nil {
				return err
			}
			at.Controller = asked.Name
			ctx, cancel := context.WithTimeout(cmd.Context(), time.Minute)
			defer cancel()
			var done struct {
				Status string
				Shards int
			}
			if err := at.Send(ctx, http.MethodPost, "/recover", url.Values{"force-new-cluster": {"yes"}}, &done); err != nil {
				return err
			}
			if done.Shards > 1 {
				_, err = fmt.Fprintln(cmd.OutOrStdout(), done.Status)
				return err
			}
			_, err = fmt.Fprintf(cmd.OutOrStdout(), "%s is a new cluster now. Other controllers join it by themselves once they run without their old data.\n", at.Addr)
			return err
		},
	}
	connect.AddAdminFlags(cmd.Flags(), &at, "of the controller to continue with")
	cmd.Flags().BoolVar(&force, "force-new-cluster", false, "accept the loss of writes that only the lost controllers had")
	return cmd
}
