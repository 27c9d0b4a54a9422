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
	"github.com/attunekv/attune/cmd/attune/internal/connect"
	"github.com/attunekv/attune/internal/report/status"
	"github.com/attunekv/attune/internal/servers/clienthash"
)

// newShardsCommand returns `attune shards`.
func newShardsCommand() *cobra.Command {
	var at admin.Client
	var replicas int
	var hashing string
	cmd := &cobra.Command{
		Use:   "shards [NUMBER]",
		Short: "Divide a running cluster into shards, or change the number of replicas",
		Long: `Shards divides the keys of a running cluster into NUMBER parts, so that each controller need store
only some of the keys. Clients keep working. NUMBER applies to the keyspace "", which holds all keys
that belong to no other keyspace.

All items are copied to the new shards, at repair-rate. Every two seconds, the command prints how
many items are copied, the rate, and the time left. At the end, commands wait for a moment, and then
go to the new shards. If the items do not fit twice, they move in 40 pieces, each with such a wait.
With eviction = none, the command is refused instead.

All controllers must run. If a controller fails meanwhile, the keys stay in their shards, and you
can repeat the command. But once a piece has moved, the change cannot be cancelled: it waits until
the controller is back or removed, and then goes on by itself.

The first call gives the cluster a map of shards, which makes keyspaces possible. With NUMBER 1, it
copies nothing. After that call, you cannot go back to release 0.10.0.

Without NUMBER, --replicas changes how many controllers store each shard.

--client-hashing stores each key on the controller to which clients send it. That also copies all
items, one keyspace after the other.`,
		Example: `  attune shards 16 --replicas 3
  attune shards --replicas 2
  attune shards --client-hashing 'memcached://a:11211,b:11211,c:11211?hash=ketama'`,
		Args: cobra.MaximumNArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			form := url.Values{"shards": args}
			if cmd.Flags().Changed("replicas") {
				form.Set("replicas", strconv.Itoa(replicas))
			}
			switch divides, hashes := len(args) > 0 || form.Has("replicas"), cmd.Flags().Changed("client-hashing"); {
			case divides && hashes:
				return errors.New("--client-hashing is a change of its own: give NUMBER and --replicas in another call")
			case hashes:
				return setClientHashing(cmd, &at, hashing)
			case !divides:
				return errors.New("name a number of shards, --replicas or --client-hashing; attune show shards lists them")
			}
			return changeShards(cmd, &at, form)
		},
	}
	connect.AddAdminFlags(cmd.Flags(), &at, "of a controller of the cluster")
	cmd.Flags().IntVar(&replicas, "replicas", 0, "controllers that have a copy of each shard (default: the setting replicas)")
	cmd.Flags().StringVar(&hashing, "client-hashing", "", "the clients' list of servers and their hash, as in the setting; empty removes it")
	return withDryRun(cmd)
}

// changeShards posts form to /shards to change the number of shards or replicas, and waits for the outcome.
func changeShards(cmd *cobra.Command, at *admin.Client, form url.Values) error {
	if proceed, err := announce(cmd, at, form); !proceed {
		return err
	}
	var begun struct {
		Resharding bool
		Change     uint64
	}
	if err := postChange(cmd, at, "/shards", form, &begun); err != nil {
		return err
	}
	done, wanted := "Replicas are added or removed as needed: see attune show shards.", form.Get("shards")
	const divided = "The cluster has %v shards. Set shards = %s in config.ini; it applies if the cluster bootstraps again."
	switch {
	case begun.Resharding:
		if err := awaitResharding(cmd.Context(), at, cmd.ErrOrStderr()); err != nil {
			return err
		}
		done = fmt.Sprintf(divided, wanted, wanted)
		if wanted == "1" {
			done = "The cluster can have keyspaces now: see attune keyspace set --help."
		}
	case begun.Change != 0:
		now, err := awaitKeyspaces(cmd.Context(), at, begun.Change, cmd.ErrOrStderr())
		if err != nil {
			return err
		}
		done = fmt.Sprintf(divided, now.All[len(now.All)-1].Shards, wanted) // client-hashing rounds the number up
	}
	if form.Has("replicas") {
		done += fmt.Sprintf("\nSet replicas = %s in config.ini, for the next bootstrap.", form.Get("replicas"))
	}
	_, err := fmt.Fprintln(cmd.OutOrStdout(), done)
	return err
}

// setClientHashing changes the client-hashing of the default keyspace "", and of all keyspaces that have the
// same client-hashing as "". The keyspace "" is changed last, so that the command can be repeated after a
// failure.
func setClientHashing(cmd *cobra.Command, at *admin.Client, text string) error {
	if text != "" {
		h, err := clienthash.Parse(text)
		if err != nil {
			return fmt.Errorf("--client-hashing: %w", err)
		}
		text = h.String()
	}
	now, divided, err := getKeyspaces(cmd.Context(), at)
	if err != nil {
		return err
	}
	var forms []url.Values
	change := func(prefix string) {
		forms = append(forms, url.Values{"action": {"set"}, "prefix": {`"` + prefix + `"`}, "option": {"client-hashing=" + text}})
	}
	for _, k := range now.All {
		if k.ClientHashing != text && k.ClientHashing == now.All[len(now.All)-1].ClientHashing {
			change(k.Prefix)
		}
	}
	needsMap := !divided && text != ""
	if needsMap {
		change("")
	}
	if proceed, err := announce(cmd, at, forms...); !proceed {
		return err
	}
	if needsMap {
		if _, err := prepareKeyspaces(cmd, at); err != nil {
			return err
		}
	}
	for _, form := range forms {
		var begun struct{ Change uint64 }
		err := postChange(cmd, at, "/keyspaces", form, &begun)
		if err == nil {
			_, err = awaitKeyspaces(cmd.Context(), at, begun.Change, cmd.ErrOrStderr())
		}
		if err != nil {
			return fmt.Errorf("keyspace %s: %w", form.Get("prefix"), err)
		}
	}
	done := "The shards follow the clients' hashing: attune show hashing checks that it fits."
	if text == "" {
		done = "The shards do not follow the clients' hashing."
	}
	_, err = fmt.Fprintf(cmd.OutOrStdout(), "%s\nSet this in config.ini; it applies if the cluster bootstraps again:\nclient-hashing = %s\n", done, text)
	return err
}

// prepareKeyspaces does what attune shards 1 does, and returns the keyspaces afterwards.
func prepareKeyspaces(cmd *cobra.Command, at *admin.Client) (keyspaces, error) {
	fmt.Fprintln(cmd.ErrOrStderr(), "The cluster has no map of shards yet: running attune shards 1 first.")
	if err := postChange(cmd, at, "/shards", url.Values{"shards": {"1"}}, new(struct{})); err != nil {
		return keyspaces{}, err
	}
	if err := awaitResharding(cmd.Context(), at, cmd.ErrOrStderr()); err != nil {
		return keyspaces{}, err
	}
	return awaitKeyspaces(cmd.Context(), at, 0, cmd.ErrOrStderr())
}

// awaitResharding prints the progress about every two seconds, and returns the outcome.
func awaitResharding(ctx context.Context, at *admin.Client, progress io.Writer) error {
	var meter progressMeter
	for i := 1; ; i++ {
		time.Sleep(100 * time.Millisecond)
		var st status.Resharding
		once, cancel := context.WithTimeout(ctx, connect.AdminTimeout)
		_, err := at.GetJSON(once, "/shards/progress", nil, &st)
		cancel()
		copied := copyProgress{Items: st.Items, Copied: st.Copied, Waits: st.Waits}
		meter.observe(copied, time.Now())
		reportEvictions(progress, st.Evicted) // it is 0 until the end
		switch {
		case err != nil:
			return fmt.Errorf("outcome unknown, see attune show shards: %w", err)
		case st.Error != "":
			return fmt.Errorf("the cluster keeps its one shard: %s", st.Error)
		case st.Ended:
			return nil
		case i%20 == 0:
			fmt.Fprintln(progress, meter.line(copied, time.Now()))
		}
	}
}
