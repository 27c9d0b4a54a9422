package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"text/tabwriter"
	"time"

	"github.com/dustin/go-humanize"
	"github.com/spf13/cobra"

	"github.com/attunekv/attune/client/admin"
	"github.com/attunekv/attune/cmd/attune/internal/connect"
	"github.com/attunekv/attune/cmd/attune/internal/view"
	"github.com/attunekv/attune/consistency/keyspace"
	"github.com/attunekv/attune/internal/report/status"
)

// keyspaces prints the response to /keyspaces.
type keyspaces status.Keyspaces

// newKeyspaceCommand returns `attune keyspace`.
func newKeyspaceCommand() *cobra.Command {
	cmd := view.RouteCommand[keyspaces]("/keyspaces", nil, &cobra.Command{
		Use:   "keyspace",
		Short: "Show or change which prefixes have a level and limits of their own",
		Long: `A keyspace gives all keys with a certain prefix their own level and limits. For example, the keys
that begin with lock: can be linearizable while all other keys are eventual. A key belongs to the
keyspace with the longest matching prefix, and the keyspace "" takes all remaining keys.

Without a subcommand, this command prints the keyspaces of the cluster.`,
	})
	cmd.AddCommand(keyspaceAction(withDryRun(&cobra.Command{
		Use:   "set PREFIX [OPTION=VALUE...]",
		Short: "Add a keyspace, or change its options, while clients work",
		Long: `Set adds the keyspace for PREFIX, or changes its options, while clients keep working. The options
are level, backend, shards, replicas, memory, eviction, ttl, max-ttl, max-item-size, read-only,
flush-all, client-hashing, max-staleness, when-behind and fallback. An empty value, as in ttl=,
restores the default. docs/topics/keyspaces.md explains each option.

If you add a keyspace, or change its level, backend, client-hashing or number of shards, its items
are copied to new shards, at repair-rate. Every two seconds, the command prints how many items are
copied, an estimate of their total, the rate, and the time left. At the end, commands for these keys
wait for a moment, and then go to the new shards. If the items of an existing keyspace do not fit
twice, they move in 40 pieces, each with such a wait.

All controllers must run. If a controller fails meanwhile, the keyspaces stay as they were. But once
a piece has moved, the change cannot be cancelled: it waits until the controller is back or removed,
and then goes on by itself. In a cluster that has never used shards or keyspaces, the command runs
attune shards 1 first.`,
		Example: "  attune keyspace set sessions: level=linearizable max-ttl=24h",
		Args:    cobra.MinimumNArgs(1),
	})), keyspaceAction(withDryRun(&cobra.Command{
		Use:   "remove PREFIX",
		Short: "Remove a keyspace; its items join the keyspace with the next shorter prefix",
		Args:  cobra.ExactArgs(1),
	})), keyspaceAction(&cobra.Command{
		Use:   "cancel",
		Short: "Cancel the change in progress, unless a piece of it has moved already",
		Args:  cobra.NoArgs,
	}))
	return cmd
}

// newShowKeyspacesCommand returns `attune show keyspaces`.
func newShowKeyspacesCommand() *cobra.Command {
	return view.RouteCommand[keyspaces]("/keyspaces", nil, &cobra.Command{Use: "keyspaces", Short: "Show the keyspaces, as attune keyspace does"})
}

// keyspaceAction makes cmd send its own name as the action to /keyspaces, and wait until the change has ended.
func keyspaceAction(cmd *cobra.Command) *cobra.Command {
	var at admin.Client
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		first := min(len(args), 1)
		var begun struct{ Change uint64 }
		form := url.Values{"action": {cmd.Name()}, "prefix": args[:first], "option": args[first:]}
		if cmd.Name() != "cancel" {
			if proceed, err := announce(cmd, &at, form); !proceed {
				return err
			}
		}
		var before keyspaces
		var err error
		if cmd.Name() == "set" {
			before, err = keyspacesForSet(cmd, &at, args[0], args[1:])
		}
		if err != nil {
			return err
		}
		err = postChange(cmd, &at, "/keyspaces", form, &begun)
		if err != nil || begun.Change == 0 {
			return err
		}
		now, err := awaitKeyspaces(cmd.Context(), &at, begun.Change, cmd.ErrOrStderr())
		if err != nil {
			return err
		}
		now.explainShares(cmd.ErrOrStderr(), before)
		return now.Print(cmd.OutOrStdout())
	}
	connect.AddAdminFlags(cmd.Flags(), &at, "of a controller of the cluster")
	return cmd
}

// getKeyspaces returns the keyspaces of a cluster. divided is false if it has no map of shards, and so none.
func getKeyspaces(ctx context.Context, at *admin.Client) (all keyspaces, divided bool, err error) {
	ctx, cancel := context.WithTimeout(ctx, connect.AdminTimeout)
	defer cancel()
	_, err = at.GetJSON(ctx, "/keyspaces", nil, &all)
	if refused, ok := errors.AsType[*admin.Refused](err); ok && refused.Status == http.StatusNotFound {
		return all, false, nil
	}
	return all, true, err
}

// keyspacesForSet returns the keyspaces before one is set, and prepares the cluster for them if necessary. That cannot be
// undone, so it is not done for a mistyped command.
func keyspacesForSet(cmd *cobra.Command, at *admin.Client, prefix string, options []string) (keyspaces, error) {
	all, divided, err := getKeyspaces(cmd.Context(), at)
	if divided {
		return all, err
	}
	k, err := keyspace.Named(prefix)
	if err == nil {
		err = k.Apply(options...)
	}
	if err := cmp.Or(err, keyspace.PrefixMistake(prefix), keyspace.Table{k}.Check()); err != nil {
		return all, err
	}
	return prepareKeyspaces(cmd, at)
}

// explainShares prints the effects of changed shares of memory that the table does not show.
func (d keyspaces) explainShares(out io.Writer, before keyspaces) {
	share := make(map[string]int) // in percent of memory-limit
	for _, k := range before.All {
		share[k.Prefix] = k.Memory
	}
	for _, k := range d.All {
		if len(before.All) == 0 || k.Memory == share[k.Prefix] {
			continue
		}
		if all := d.All[len(d.All)-1].Holders; k.Holders < all {
			fmt.Fprintf(out, "Keyspace %q has its %d%% on %d of %d controllers. The option shards=%[4]d spreads it over all.\n", k.Prefix, k.Memory, k.Holders, all)
		}
	}
}

// awaitKeyspaces prints the progress of a change about every two seconds, and returns its outcome.
func awaitKeyspaces(ctx context.Context, at *admin.Client, change uint64, progress io.Writer) (keyspaces, error) {
	var meter progressMeter
	for i := 1; ; i++ {
		time.Sleep(100 * time.Millisecond)
		var now keyspaces
		once, cancel := context.WithTimeout(ctx, connect.AdminTimeout)
		_, err := at.GetJSON(once, "/keyspaces", nil, &now)
		cancel()
		switch last := &now.Last; {
		case err != nil || last.ID > change:
			return now, fmt.Errorf("outcome unknown, see attune keyspace: %w", cmp.Or(err, errors.New("superseded by a later change")))
		case last.ID < change:
		case last.Error != "":
			reportEvictions(progress, last.Evicted)
			return now, fmt.Errorf("the keyspaces stay as they were: %s", last.Error)
		case last.Ended:
			reportEvictions(progress, last.Evicted)
			return now, nil
		default:
			meter.observe(progressOf(last), time.Now())
			if i%20 == 0 {
				fmt.Fprintln(progress, meter.line(progressOf(last), time.Now()))
			}
		}
	}
}

func (d keyspaces) Print(out io.Writer) error {
	w := tabwriter.NewWriter(out, 0, 0, 3, ' ', 0)
	fmt.Fprintln(w, "PREFIX\tLEVEL\tBACKEND\tSHARDS\tREPLICAS\tMEMORY\tITEMS\tSIZE\tFULL")
	for _, k := range d.All {
		if k.Fallback {
			k.Level += " (no quorum: reads fall back)"
		} else if k.Failing {
			k.Level += " (failing)"
		}
		fmt.Fprintf(w, "%s\t%s\t%s\t%d\t%d\t%d%%\t%d\t%s\t%d%%\n", cmp.Or(k.Prefix, `""`), k.Level, cmp.Or(k.Backend, "-"), k.Shards, k.Replicas, k.Memory, k.Items, humanize.IBytes(uint64(k.Bytes)), k.Full)
	}
	for _, k := range d.All {
		if k.Bound > 0 && k.Bound != k.Memory {
			fmt.Fprintf(w, "\nKeyspace %q does not evict, and may take %d%% of its servers. MEMORY bounds its index.\n", k.Prefix, k.Bound)
		}
	}
	if !d.Last.Ended && (d.Last.Copied > 0 || d.Last.Waits != "") {
		fmt.Fprintf(w, "\nKeyspace %q is being changed: %s.\n", d.Last.Prefix, progressOf(&d.Last).done())
	}
	fmt.Fprintf(w, "\nVersion %d. Set this in config.ini, in place of any such lines; it applies if the cluster bootstraps again:\n", d.Version)
	for _, k := range d.All {
		if k.Prefix == "" {
			fmt.Fprintln(w, "consistency =", k.Level)
		}
	}
	fmt.Fprintln(w, "keyspaces =", d.Setting)
	return w.Flush()
}
