package lab

import (
	"context"
	"fmt"
	"io"
	"math"
	"os"
	"os/signal"
	"slices"
	"strings"
	"syscall"

	"github.com/schollz/progressbar/v3"
	"github.com/spf13/cobra"
	"golang.org/x/term"

	"github.com/attunekv/attune/client/admin"
	"github.com/attunekv/attune/cmd/attune/internal/connect"
	"github.com/attunekv/attune/lab/bench"
)

// vsRounds is the default number of rounds of a comparison.
const vsRounds = 5

// NewBenchCommand returns `attune bench`.
func NewBenchCommand() *cobra.Command {
	o := bench.Defaults()
	output := "text"
	cmd := &cobra.Command{
		Use:   "bench",
		Short: "Measure a memcache server under load",
		Long: `Bench sends a load of gets and sets to a memcache server, and reports the throughput, the latency
percentiles and the CPU time for each operation. Its keys begin with "bench:".

To measure a cluster, give several addresses. The connections are then distributed over them
round-robin, and the CPU time is the sum of all processes. If you give the cluster as a URL, as in
the setting client-hashing, each connection uses only the keys that such clients send to its server.

By default, each connection sends --pipeline requests at once, and waits for all replies before it
sends more (a closed loop). With --rate, requests are sent at constant intervals even if the server
falls behind (an open loop). The latency of a request then counts from its scheduled time.

To compare two servers, name the second with --vs. Bench measures them in alternating rounds, and
computes ratios from adjacent rounds. With --pid, on Linux, it reads the server's own CPU time,
which is valid even if the server shares the machine with bench.

With --incr, every request increments a counter by 1. For example, --incr --keys 1 measures a single
hot counter. The counters are set to 0 first. With --prefill=false they keep their values, and a
missing counter is an error.

For TLS, put tls: before an address, as in tls:127.0.0.1:11212. --tls-ca and --user apply to both
servers.

Ctrl-C ends the run early, and reports the results so far. The exit status is not 0 if any request
failed.`,
		Example: `  attune bench --server 127.0.0.1:8000 --duration 10s
  attune bench --rate 50000 --dist zipf --value-size 64-1024
  attune bench --server 10.0.0.1:8000,10.0.0.2:8000,10.0.0.3:8000 --incr --keys 1
  attune bench --server 'memcached://10.0.0.1:8000,10.0.0.2:8000?hash=ketama'
  attune bench --pid $(pidof attune) --vs 127.0.0.1:11211 --vs-pid $(pidof memcached) --pipeline 16`,
		Args:         cobra.NoArgs,
		SilenceUsage: true,
		RunE: func(cmd *cobra.Command, _ []string) error {
			set := cmd.Flags().Changed
			if set("ops") && !set("duration") {
				o.Duration = 0
			}
			if o.VS != "" && !set("rounds") {
				o.Rounds = vsRounds
			}
			if set("zipf-s") && o.Dist != "zipf" {
				return fmt.Errorf("--zipf-s requires --dist zipf")
			}
			for _, name := range []string{"ratio", "value-size"} {
				if o.Incr && set(name) {
					return fmt.Errorf("--%s has no effect with --incr: use one of them", name)
				}
			}
			if !slices.Contains(bench.Formats, output) {
				return fmt.Errorf("--output %q: must be one of %s", output, strings.Join(bench.Formats, ", "))
			}
			login, err := connect.ClientAccess(cmd.Flags(), append(bench.Addresses(o.Server), bench.Addresses(o.VS)...))
			if err != nil {
				return err
			}
			login.SASL = o.Protocol == "binary"
			o.Dial = login.Dial
			return runBench(cmd, o, output)
		},
	}
	f := cmd.Flags()
	f.StringVar(&o.Server, "server", o.Server, "server to measure, `host:port` or unix:/path; for a cluster several, comma-separated")
	f.StringVar(&o.VS, "vs", o.VS, "second server or cluster to compare with, `host:port` or unix:/path")
	f.Var(&o.PID, "pid", "process ID of --server, or all of a cluster's, to read their CPU time (Linux)")
	f.Var(&o.VSPID, "vs-pid", "process ID of --vs, or all of a cluster's, to read their CPU time (Linux)")
	f.StringVar(&o.Protocol, "protocol", o.Protocol, "protocol: text, meta or binary")
	f.IntVar(&o.Conns, "conns", o.Conns, "connections per server")
	f.IntVar(&o.Threads, "threads", o.Threads, "client threads")
	f.IntVar(&o.Pipeline, "pipeline", o.Pipeline, "requests in flight per connection")
	f.IntVar(&o.Rate, "rate", o.Rate, "total request rate in `ops` per second (0: closed loop)")
	f.BoolVar(&o.Incr, "incr", o.Incr, "increment counters instead of gets and sets")
	f.Var(&o.Ratio, "ratio", "ratio of gets to sets")
	f.Int64Var(&o.Keys, "keys", o.Keys, "number of keys")
	f.IntVar(&o.KeySize, "key-size", o.KeySize, "size of a key in `bytes`")
	f.Var(&o.Values, "value-size", "size of a value in bytes, or a range of sizes")
	f.StringVar(&o.Dist, "dist", o.Dist, "distribution of keys: uniform or zipf")
	f.Float64Var(&o.ZipfS, "zipf-s", o.ZipfS, "exponent of --dist zipf")
	f.Uint64Var(&o.Seed, "seed", o.Seed, "random seed; the same seed gives the same requests")
	f.DurationVar(&o.Warmup, "warmup", o.Warmup, "duration of the unmeasured load before each round")
	f.DurationVar(&o.Duration, "duration", o.Duration, "duration of a round")
	f.Int64Var(&o.Ops, "ops", o.Ops, "requests per round, instead of --duration; if both are given, the first limit reached ends the round")
	f.IntVar(&o.Rounds, "rounds", o.Rounds, fmt.Sprintf("number of rounds per server (%d with --vs)", vsRounds))
	f.BoolVar(&o.Prefill, "prefill", o.Prefill, "set every key once before the first round")
	f.BoolVar(&o.Verify, "verify", o.Verify, "compare every byte of the values read")
	f.DurationVar(&o.Timeout, "timeout", o.Timeout, "timeout for connecting and for responses; unless it is given, the lookup of a host name may take up to 30s more")
	connect.AddTLSFlags(f, new(admin.TLS)) // see connect.ClientAccess
	f.StringVar(&output, "output", output, "output format: "+strings.Join(bench.Formats, ", "))
	cmd.AddCommand(newMissesCommand())
	return cmd
}

// runBench runs the load and writes the report.
func runBench(cmd *cobra.Command, o bench.Options, output string) error {
	ctx, stop := signal.NotifyContext(cmd.Context(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	context.AfterFunc(ctx, stop) // a second signal ends the process at once

	clear := func() {}
	if e, ok := cmd.ErrOrStderr().(*os.File); ok && term.IsTerminal(int(e.Fd())) {
		o.Progress, clear = benchProgress(e)
	}
	report, err := bench.Run(ctx, o)
	clear()
	if err == nil || report.Measured() {
		if e := report.Write(cmd.OutOrStdout(), output); e != nil {
			return fmt.Errorf("write report: %w", e)
		}
	}
	if err != nil {
		return err
	}
	return report.Failure()
}

// benchProgress returns functions that draw the progress of a run, with a bar per stage, and
// that remove the bar at the end.
func benchProgress(w io.Writer) (draw func(bench.Progress), clear func()) {
	const whole = 1000
	bar := progressbar.NewOptions(whole,
		progressbar.OptionSetWriter(w),
		progressbar.OptionSetWidth(30),
		progressbar.OptionSetPredictTime(false),
		progressbar.OptionSetElapsedTime(false),
	)
	draw = func(p bench.Progress) {
		bar.Describe(fmt.Sprintf("%-22s %9.0f ops/s", p.Stage, p.Rate))
		// Never let the bar complete: it would end its line, and the next stage would start a new line.
		_ = bar.Set(int(math.Min(p.Fraction*whole, whole-1))) // a bar that cannot be drawn is ignored
	}
	return draw, func() { _ = bar.Clear() }
}
