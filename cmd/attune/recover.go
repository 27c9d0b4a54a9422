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
		Long: `Recover is for one emergency: so many controllers are lost for good, with their memory or disks,
that the cluster can never reach a quorum again. If enough controllers can return with their data,
start them instead. Controllers without data-dir need only be started again, too: the cluster then
serves again by itself, empty.

WRITES THAT ONLY THE LOST CONTROLLERS HAD ARE LOST, including acknowledged ones.

With one shard, the command makes one controller the only member of a new cluster, with its data and
its whole log. Choose the controller with the highest last index in the metric attune_raft_index.
The request is rejected if that controller knows a leader, or does not hold all of the data. The new
cluster rejects the controllers of the old cluster that still run. Restart them without their data
directories, and they join the new cluster and receive its data.

With several shards, ask any controller. It declares every controller lost that does not respond, so
make sure that these controllers do not run. Each shard without a quorum continues with its most
complete replica, or empty if no replica is left. The other shards keep their data. The command
returns when each shard has a quorum. It also ends a resharding that waits for the lost controllers.`,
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
