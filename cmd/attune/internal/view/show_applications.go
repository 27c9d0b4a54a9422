package view

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/attunekv/attune/client"
	"github.com/attunekv/attune/cmd/attune/internal/connect"
	"github.com/attunekv/attune/internal/report/status"
)

func newShowProxiesCommand() *cobra.Command {
	var servers []string
	var asJSON bool
	cmd := &cobra.Command{
		Use:   "proxies",
		Short: "Show the proxies of all applications: version, last report, failures",
		Long: `Proxies lists each proxy that has reported to a controller in the last 10 minutes. A proxy reports
every 5 seconds, and the figures cover its reports of the last 15 seconds. A proxy has a row for
each of its addresses, and for each user that its clients log in as.

  MACHINE    the host name, as the proxy has reported it
  ADDRESS    the address from which the reports come
  LOGIN-OF   the day on which attune app add issued the proxy's password
  SEEN       the time since the last report
  FAILED     the commands that have failed in spite of all attempts
  P99        the time within which 99% of the commands that needed a controller were answered
  CACHED     the share of the keys read that the proxy's cache has answered
  OWED       the keys of failed writes whose old value the proxy has yet to remove

A proxy that cannot log in cannot report: attune show warns of that. The command needs a login that
may use all keys, at an address without a namespace.`,
		Example: "  attune show proxies\n  attune show proxies --json | jq '.proxies[] | select(.failed > 0)'",
		Args:    cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			servers, login, err := findCluster(cmd.Context(), cmd, servers)
			if err != nil {
				return err
			}
			c := client.New(servers...)
			defer c.Close()
			c.Access = login
			all, err := connect.QueryApplications(cmd.Context(), c)
			if err != nil {
				return err
			}
			if all == nil {
				return errors.New(c.Controller() + " lists no proxies to this client: use a login that may use all keys, at an address without a namespace, and a controller of this release")
			}
			return printProxies(cmd.OutOrStdout(), all, asJSON)
		},
	}
	addClusterFlags(cmd, &servers, new(string))
	cmd.Flags().BoolVar(&asJSON, "json", false, "print JSON")
	return cmd
}

func printProxies(out io.Writer, all *status.Applications, asJSON bool) error {
	if asJSON {
		enc := json.NewEncoder(out)
		enc.SetIndent("", "  ")
		return enc.Encode(all)
	}
	var rows [][]string
	for _, p := range all.Proxies {
		issued := "-"
		if !p.Issued.IsZero() {
			issued = p.Issued.Format(time.DateOnly)
		}
		rows = append(rows, []string{
			cmp.Or(p.Machine, "-"), cmp.Or(p.Address, "local"), cmp.Or(p.Listen, "-"), p.Application, cmp.Or(p.Version, "-"), issued,
			p.Age.Duration().Truncate(time.Second).String(), quantity(p.Commands), strconv.FormatUint(p.Failed, 10), latencyOrDash(p.P99),
			ratioOrDash(p.CachedRatio), strconv.FormatUint(p.Owed, 10),
		})
	}
	var text strings.Builder
	if len(rows) == 0 {
		fmt.Fprintln(&text, "No proxy has reported in the last 10 minutes.")
	} else {
		table(&text, "MACHINE\tADDRESS\tLISTEN\tAPPLICATION\tVERSION\tLOGIN-OF\tSEEN\tCOMMANDS/S\tFAILED\tP99\tCACHED\tOWED", rows)
	}
	if all.Unlisted > 0 {
		fmt.Fprintf(&text, "%d further proxies, with fewer failures and debts, are not listed.\n", all.Unlisted)
	}
	_, err := io.WriteString(out, text.String())
	return err
}

// applications writes the table of applications, if there are any.
func (s *clusterState) applications(out *strings.Builder) {
	if len(s.Applications) == 0 {
		return
	}
	var rows [][]string
	for _, a := range s.Applications {
		memory := "-"
		if a.Memory != nil {
			memory = byteSize(float64(*a.Memory))
		}
		rows = append(rows, []string{
			a.Name, strconv.Itoa(a.Proxies), quantity(a.Commands), ratioOrDash(a.HitRatio), strconv.FormatUint(a.Failed, 10), latencyOrDash(a.P99), memory,
		})
	}
	out.WriteByte('\n')
	table(out, "APPLICATION\tPROXIES\tCOMMANDS/S\tHITS\tFAILED\tP99\tMEMORY", rows)
}

func latencyOrDash(seconds *float64) string {
	if seconds == nil {
		return "-"
	}
	return latency(*seconds)
}
