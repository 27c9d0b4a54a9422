package main

import (
	"cmp"
	"context"
	"fmt"
	"net/http"
	"net/url"

	"github.com/spf13/cobra"

	"github.com/attunekv/attune/client/admin"
	"github.com/attunekv/attune/cmd/attune/internal/connect"
)

// newLeaderCommand returns `attune leader`.
func newLeaderCommand() *cobra.Command {
	var at admin.Client
	var to string
	leader := &cobra.Command{
		Use:   "leader",
		Short: "Print the leader, or transfer leadership",
		Long: `Leader prints the current leader of a linearizable or sequential cluster, which is the controller
that puts the writes in order. At causal and eventual, there is no leader.`,
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			ctx, cancel := context.WithTimeout(cmd.Context(), connect.AdminTimeout)
			defer cancel()
			asked, err := connect.QuerySummary(ctx, &at)
			switch {
			case err != nil:
				return err
			case asked.Raft == nil && asked.Health == "":
				return fmt.Errorf("level %s has no leader", asked.Level)
			case asked.Leader() == "":
				return fmt.Errorf("%s has no leader: %s", asked.Name, asked.Health)
			}
			_, err = fmt.Fprintf(cmd.OutOrStdout(), "%s is the leader\n", asked.Leader())
			return err
		},
	}
	transfer := &cobra.Command{
		Use:   "transfer [--to NAME]",
		Short: "Transfer leadership to another controller",
		Long: `Transfer makes the controller that --to names the leader. Without --to, it chooses the voter whose
log is most complete. You can send the request to any controller of the cluster. Writes wait for a
few milliseconds, and no write is lost.

You do not need this command before a shutdown, because a leader that stops transfers its leadership
by itself.`,
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			form := url.Values{}
			if to != "" {
				form.Set("to", to)
			}
			ctx, cancel := context.WithTimeout(cmd.Context(), connect.AdminTimeout)
			defer cancel()
			asked, err := connect.QuerySummary(ctx, &at)
			if err != nil {
				return err
			}
			if err := connect.Redirect(&at, asked, cmp.Or(asked.Leader(), asked.Name)); err != nil {
				return err
			}
			var answer struct{ Leader string }
			if err := at.Send(ctx, http.MethodPost, "/leader/transfer", form, &answer); err != nil {
				return err
			}
			_, err = fmt.Fprintf(cmd.OutOrStdout(), "%s is the leader now\n", answer.Leader)
			return err
		},
	}
	connect.AddAdminFlags(leader.PersistentFlags(), &at, "of any controller of the cluster")
	transfer.Flags().StringVar(&to, "to", "", "name of the new leader; default: the voter whose log is most complete")
	leader.AddCommand(transfer)
	return leader
}
