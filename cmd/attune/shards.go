package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/url"
	"strconv"
	"time"

	"github.com/spf13/cobra"

	"github.com/attunekv/attune/client/admin"
)

// newShardsCommand returns `attune shards`.
func newShardsCommand() *cobra.Command {
	var at admin.Client
	var replicas int
	cmd := &cobra.Command{
		Use:   "shards [NUMBER]",
		Short: "Divide a running cluster into shards, or change the number of replicas",
		Long: `Shards divides the keys of a cluster into NUMBER parts, while clients work. All
items are copied, at repair-rate; then commands wait for a moment, and go to the new shards. Until
then the cluster has each item twice, so memory-limit and backends need room for that. If a
controller fails meanwhile, the cluster stays as it is, and the command can be repeated.
Every two seconds it prints how many items are copied, the rate, and the time left.

All controllers must run. The first call, also with NUMBER 1, makes keyspaces possible; there
is no way back from it to a release without shards. NUMBER is for the keyspace "".

Without NUMBER, --replicas changes on how many controllers each shard is.`,
		Example: "  attune shards 16 --replicas 3\n  attune shards --replicas 2",
		Args:    cobra.MaximumNArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			form := url.Values{"shards": args}
			if cmd.Flags().Changed("replicas") {
				form.Set("replicas", strconv.Itoa(replicas))
			} else if len(args) == 0 {
				return errors.New("name a number of shards, or --replicas; attune show shards lists them")
			}
			var begun struct {
				Resharding bool
				Change     uint64
			}
			if err := post(cmd.Context(), &at, "/shards", form, &begun); err != nil {
				return err
			}
			done := "Replicas are added or removed as needed: see attune show shards."
			var err error
			if begun.Resharding {
				err = awaitResharding(cmd.Context(), &at, cmd.ErrOrStderr())
			} else if begun.Change != 0 {
				_, err = awaitKeyspaces(cmd.Context(), &at, begun.Change, cmd.ErrOrStderr())
			}
			if err != nil {
				return err
			}
			if begun.Resharding && args[0] == "1" {
				done = "The cluster can have keyspaces now: see attune keyspace set --help."
			} else if begun.Resharding || begun.Change != 0 {
				done = fmt.Sprintf("The cluster has %s shards. Set shards = %[1]s in config.ini; it applies if the cluster bootstraps again.", args[0])
			}
			_, err = fmt.Fprintln(cmd.OutOrStdout(), done)
			return err
		},
	}
	addAdmin(cmd.Flags(), &at, "of a controller of the cluster")
	cmd.Flags().IntVar(&replicas, "replicas", 0, "controllers that have a copy of each shard (default: the setting replicas)")
	return cmd
}

// awaitResharding prints the progress about every two seconds, and returns the outcome.
func awaitResharding(ctx context.Context, at *admin.Client, progress io.Writer) error {
	var meter progressMeter
	for i := 1; ; i++ {
		time.Sleep(100 * time.Millisecond)
		var st struct {
			copyProgress
			Ended bool
			Error string
		}
		once, cancel := context.WithTimeout(ctx, adminTimeout)
		_, err := at.GetJSON(once, "/shards/progress", nil, &st)
		cancel()
		meter.observe(st.copyProgress, time.Now())
		switch {
		case err != nil:
			return fmt.Errorf("outcome unknown, see attune show shards: %w", err)
		case st.Error != "":
			return fmt.Errorf("the cluster keeps its one shard: %s", st.Error)
		case st.Ended:
			return nil
		case i%20 == 0:
			fmt.Fprintln(progress, meter.line(st.copyProgress, time.Now()))
		}
	}
}
