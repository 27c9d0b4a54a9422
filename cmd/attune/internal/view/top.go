package view

import (
	"context"
	"fmt"
	"io"
	"net/url"
	"os"
	"os/signal"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/spf13/cobra"

	"github.com/attunekv/attune/client/admin"
	"github.com/attunekv/attune/cmd/attune/internal/connect"
	"github.com/attunekv/attune/cmd/attune/internal/console"
	"github.com/attunekv/attune/controller/top"
)

// topSource requests the reports of attune top.
type topSource struct {
	at admin.Client
	of string // name of the controller to report on; empty for the whole cluster
}

// NewTopCommand returns `attune top`.
func NewTopCommand() *cobra.Command {
	var source topSource
	var once, asJSON bool
	var rows int
	var every time.Duration
	cmd := &cobra.Command{
		Use:   "top [NAME]",
		Short: "Show hot keys, prefixes, clients, slow commands, and whether more memory would help",
		Long: `Top shows what your applications do with the cache, in the whole cluster or at the controller NAME.
It lists the hottest and the largest keys, the prefixes that fill the memory, the clients and the
slowest commands. It also shows why gets miss, and how many would miss with more or less memory. The
figures are estimates from samples, and rates cover the last 20 to 30 seconds.

On a terminal, the view is live: press 1 to 6 or Tab to choose a page, and q to quit. Elsewhere, and
with --once or --json, top prints everything once. Because it shows keys, it needs the admin token
if the controllers require one.`,
		Example: `  attune top
  attune top n2 --once --rows 20
  attune top --json | jq -r .curve.summary`,
		Args: cobra.MaximumNArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			if rows < 1 || rows > top.MaxRows {
				return fmt.Errorf("--rows must be from 1 to %d: %d", top.MaxRows, rows)
			}
			if every < 100*time.Millisecond {
				return fmt.Errorf("--interval must be at least 100ms: %v", every)
			}
			if len(args) == 1 {
				source.of = args[0]
			}
			in, out := console.TerminalOf(cmd.InOrStdin()), console.TerminalOf(cmd.OutOrStdout())
			if once || asJSON || in == nil || out == nil || os.Getenv("TERM") == "dumb" {
				return source.print(cmd.Context(), cmd.OutOrStdout(), rows, asJSON)
			}
			ctx, stop := signal.NotifyContext(cmd.Context(), os.Interrupt, syscall.SIGTERM)
			defer stop()
			return source.live(ctx, in, out, every)
		},
	}
	connect.AddAdminFlags(cmd.Flags(), &source.at, "of a controller of the cluster")
	cmd.Flags().BoolVar(&once, "once", false, "print all tables once")
	cmd.Flags().BoolVar(&asJSON, "json", false, "print JSON once")
	cmd.Flags().IntVar(&rows, "rows", 10, "rows of each table with --once or --json")
	cmd.Flags().DurationVar(&every, "interval", 2*time.Second, "time between two updates of the live view")
	return cmd
}

// fetch requests a report with at most rows rows in each list, and returns it both decoded and as raw JSON.
func (s *topSource) fetch(ctx context.Context, rows int) (*top.Report, []byte, error) {
	ctx, cancel := context.WithTimeout(ctx, connect.AdminTimeout)
	defer cancel()
	query := url.Values{"limit": {strconv.Itoa(rows)}}
	if s.of != "" {
		query.Set("of", s.of)
	}
	r := new(top.Report)
	raw, err := s.at.GetJSON(ctx, "/top", query, r)
	return r, raw, err
}

// print prints one report. Unless asJSON is set, it returns an error if no controller contributed to the report.
func (s *topSource) print(ctx context.Context, out io.Writer, rows int, asJSON bool) error {
	r, raw, err := s.fetch(ctx, rows)
	if err != nil {
		return err
	}
	switch {
	case asJSON:
		_, err = out.Write(raw)
	case answering(r) == 0:
		return fmt.Errorf("nothing is sampled: %s", console.WithoutControls(strings.Join(absences(r), "; ")))
	default:
		_, err = fmt.Fprintln(out, strings.Join(wholeReport(r, s.of), "\n"))
	}
	return err
}
