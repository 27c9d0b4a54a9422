package main

import (
	"context"
	"fmt"
	"net/http"
	"net/url"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/attunekv/attune/client/admin"
	"github.com/attunekv/attune/cmd/attune/internal/connect"
)

// newFaultCommand returns `attune fault`.
func newFaultCommand() *cobra.Command {
	var at admin.Client
	cmd := &cobra.Command{
		Use:   "fault",
		Short: "Inject network and clock faults, for tests",
		Long: `Fault injects network and clock faults into a controller, to test how a cluster and its clients
behave. A network fault applies to both directions between this controller and the named peers,
so you need to inject it on one side only. The controller must run with enable-faults=true.

  attune fault partition n2,n3 --for 30s      network partition: no traffic with n2 and n3
  attune fault partition n2 --silent --for 1m the same, and requests time out instead of failing
  attune fault drop n2 30% --for 1m           lose 30% of the traffic
  attune fault delay n2 100ms --for 1m        add latency in each direction, at most 2s
  attune fault pause --for 10s                stop serving peers and clients
  attune fault clock behind 1h --for 1m       shift the wall clock, behind or ahead
  attune fault list
  attune fault clear

Every fault ends by itself after the time in --for, which may be at most one hour. While a fault is
active, attune show, stats attune and the metric attune_fault_active report it. The controller logs
its start and its end. /readyz does not take injected faults into account.`,
	}
	connect.AddAdminFlags(cmd.PersistentFlags(), &at, "of the controller")
	call := func(cmd *cobra.Command, method string, form url.Values) error {
		return fault(cmd, &at, method, form)
	}
	inject := func(use, short string, args int, form func(args []string) url.Values) *cobra.Command {
		var lasts time.Duration
		sub := &cobra.Command{
			Use: use, Short: short, Args: cobra.ExactArgs(args),
			RunE: func(cmd *cobra.Command, args []string) error {
				values := form(args)
				values.Set("kind", cmd.Name())
				values.Set("for", lasts.String())
				return call(cmd, http.MethodPost, values)
			},
		}
		sub.Flags().DurationVar(&lasts, "for", 0, "duration of the fault, at most 1h")
		_ = sub.MarkFlagRequired("for") // the flag exists
		return sub
	}
	var silent bool
	partition := inject("partition NAMES", "Partition the controller from peers", 1, func(args []string) url.Values {
		form := url.Values{"peers": {args[0]}}
		if silent {
			form.Set("silent", "yes")
		}
		return form
	})
	partition.Flags().BoolVar(&silent, "silent", false, "let requests time out, as a firewall that drops packets does; else they fail at once")
	cmd.AddCommand(
		inject("drop NAMES PERCENT", "Lose a share of the traffic with peers", 2, func(args []string) url.Values {
			return url.Values{"peers": {args[0]}, "percent": {strings.TrimSuffix(args[1], "%")}}
		}),
		inject("delay NAMES DURATION", "Add latency to the traffic with peers", 2, func(args []string) url.Values {
			return url.Values{"peers": {args[0]}, "delay": {args[1]}}
		}),
		partition,
		inject("pause", "Stop serving peers and clients", 0, func([]string) url.Values { return url.Values{} }),
		inject("clock ahead|behind DURATION", "Shift the controller's wall clock", 2, func(args []string) url.Values {
			return url.Values{"offset": {strings.NewReplacer("ahead", "+", "behind", "-").Replace(args[0]) + args[1]}}
		}),
		&cobra.Command{Use: "list", Short: "List active faults", Args: cobra.NoArgs,
			RunE: func(cmd *cobra.Command, _ []string) error { return call(cmd, http.MethodGet, nil) }},
		&cobra.Command{Use: "clear", Short: "End all faults", Args: cobra.NoArgs,
			RunE: func(cmd *cobra.Command, _ []string) error { return call(cmd, http.MethodDelete, nil) }},
	)
	return cmd
}

// fault sends a request to the controller, and prints the faults that are active afterwards.
func fault(cmd *cobra.Command, at *admin.Client, method string, form url.Values) error {
	ctx, cancel := context.WithTimeout(cmd.Context(), connect.AdminTimeout)
	defer cancel()
	var all []struct {
		Text  string
		Until time.Time
	}
	if err := at.Send(ctx, method, "/fault", form, &all); err != nil {
		return err
	}
	if len(all) == 0 {
		fmt.Fprintln(cmd.OutOrStdout(), "no faults")
	}
	for _, f := range all {
		fmt.Fprintf(cmd.OutOrStdout(), "%s, for another %v\n", f.Text, time.Until(f.Until).Round(time.Second))
	}
	return nil
}
