package lab

import (
	"errors"
	"fmt"
	"io"
	"os"
	"os/signal"
	"strings"
	"syscall"
	"text/tabwriter"

	"github.com/spf13/cobra"

	"github.com/attunekv/attune/client/admin"
	"github.com/attunekv/attune/cmd/attune/internal/connect"
	"github.com/attunekv/attune/lab/bench"
)

// newMissesCommand returns `attune bench misses`.
func newMissesCommand() *cobra.Command {
	o := bench.Defaults()
	o.Keys, o.Ops = 1_000_000, 2_000_000
	var trace string
	var skip int64
	cmd := &cobra.Command{
		Use:   "misses",
		Short: "Count the misses of full caches under a look-aside load or a trace",
		Long: `Misses shows how well a full cache chooses the items to keep. It plays a load against one memcache
server or two, and prints their miss ratios. Start with empty servers that are too small for the
load.

By default, it gets keys with a Zipf distribution, and sets each key that it misses. The keys begin
with "bench:", and are hashed over the addresses of a cluster.

With --trace, it plays a CSV file instead, as fast as the servers respond, and ignores the file's
TTLs. The file is either one of Twitter's traces, or begins with a header, as the traces of
libCacheSim and Meta do. The header must name a column size or obj_size, and a column key, object,
obj_id or lbn. Each line is a get, unless the column op names another command; with lbn, op is
ignored. The column op_count repeats a line. Commas, semicolons or tabs separate the columns.`,
		Example: `  attune bench misses --vs 127.0.0.1:11211 --value-size 100-1000 --skip 1000000
  zstd -dc cluster52.sort.zst | attune bench misses --vs 127.0.0.1:11211 --trace -`,
		Args:         cobra.NoArgs,
		SilenceUsage: true,
		RunE: func(cmd *cobra.Command, _ []string) error {
			o.Dist = "zipf"
			if err := o.Validate(); err != nil {
				return err
			}
			login, err := connect.ClientAccess(cmd.Flags(), append(bench.Addresses(o.Server), bench.Addresses(o.VS)...))
			if err != nil {
				return err
			}
			load := bench.Skewed(o.Ops, o.Keys, o.ZipfS, o.Values, o.Seed)
			for _, name := range []string{"ops", "keys", "zipf-s", "value-size", "seed"} {
				if trace != "" && cmd.Flags().Changed(name) {
					return fmt.Errorf("--%s has no effect with --trace: use one of them", name)
				}
			}
			if trace == "-" {
				load = bench.Trace(cmd.InOrStdin())
			} else if trace != "" {
				file, err := os.Open(trace)
				if err != nil {
					return err
				}
				defer file.Close()
				load = bench.Trace(file)
			}
			player := bench.Player{Servers: strings.Fields(o.Server + " " + o.VS), Skip: skip, Timeout: o.Timeout, Dial: login.Dial}
			ctx, stop := signal.NotifyContext(cmd.Context(), os.Interrupt, syscall.SIGTERM)
			defer stop()
			results, err := player.Play(ctx, load)
			if err != nil {
				return err
			}
			return writeMisses(cmd.OutOrStdout(), results)
		},
	}
	f := cmd.Flags()
	f.StringVar(&o.Server, "server", o.Server, "server to measure, `host:port` or unix:/path; for a cluster several, comma-separated")
	f.StringVar(&o.VS, "vs", o.VS, "second server or cluster to compare with, `host:port` or unix:/path")
	f.StringVar(&trace, "trace", "", "CSV `file` with the load; - is standard input")
	f.Int64Var(&o.Ops, "ops", o.Ops, "number of gets")
	f.Int64Var(&skip, "skip", 0, "number of requests at the beginning that are not counted")
	f.Int64Var(&o.Keys, "keys", o.Keys, "number of keys")
	f.Float64Var(&o.ZipfS, "zipf-s", o.ZipfS, "exponent of the zipf law")
	f.Var(&o.Values, "value-size", "size of a value in bytes, or a range of sizes")
	f.Uint64Var(&o.Seed, "seed", o.Seed, "random seed; the same seed gives the same requests")
	f.DurationVar(&o.Timeout, "timeout", o.Timeout, "timeout for connecting and for responses; unless it is given, the lookup of a host name may take up to 30s more")
	connect.AddTLSFlags(f, new(admin.TLS)) // see connect.ClientAccess
	return cmd
}

func writeMisses(w io.Writer, results []bench.Misses) error {
	if results[0].Reads == 0 {
		return errors.New("no get was counted: the load has none after --skip")
	}
	ratio := func(part, whole int64) float64 { return float64(part) / float64(max(whole, 1)) }
	table := tabwriter.NewWriter(w, 0, 0, 2, ' ', 0)
	fmt.Fprintln(table, "SERVER\tGETS\tMISS RATIO\tOF BYTES\tREJECTED SETS")
	for _, m := range results {
		fmt.Fprintf(table, "%s\t%d\t%.4f\t%.4f\t%d\n", m.Server, m.Reads, ratio(m.Missed, m.Reads), ratio(m.MissedBytes, m.ReadBytes), m.Rejected)
	}
	if len(results) == 2 && results[1].Missed > 0 {
		a, b := results[0], results[1]
		fmt.Fprintf(table, "first / second\t\t%.4f\t%.4f\t\n", ratio(a.Missed, b.Missed), ratio(a.MissedBytes, b.MissedBytes))
	}
	return table.Flush()
}
