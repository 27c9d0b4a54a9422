// Simulate shows how writes spread in a causal or eventual cluster of any size. It makes the figures of docs/design/scale.md.
package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"math"
	"os"
	"os/signal"
	"strconv"
	"strings"
	"syscall"
	"text/tabwriter"
	"time"

	"github.com/spf13/cobra"
	"golang.org/x/term"

	"github.com/attunekv/attune/consistency/gossip/sim"
)

var errDiverged = errors.New("the replicas did not converge within --limit")

func main() {
	if newCommand().Execute() != nil {
		os.Exit(1)
	}
}

// simulateOptions are the flags.
type simulateOptions struct {
	sim.Options
	nodes      []int
	level      string
	svg        string
	json       bool
	rate       rateFlag
	churn      rateFlag
	loss       shareFlag
	duplicates shareFlag
	reorder    shareFlag
}

func newCommand() *cobra.Command {
	o := &simulateOptions{
		Writes: 1000, Value: 100, Delay: 20 * time.Millisecond, Seed: 1,
		nodes: []int{100}, level: "eventual", rate: 500,
	}
	cmd := &cobra.Command{
		Use:   "simulate",
		Short: "Simulate replication in clusters of any size",
		Long: `Simulate shows how writes spread in a causal or eventual cluster of any size, without the machines
for it. It runs the replication code of the controllers in one process, over a simulated network and
clock. It prints the time until all controllers have received a write, and the traffic in bytes. The
same seed gives the same run.

The simulation leaves out clients, bandwidth, CPU, and the levels linearizable and sequential. It
also leaves out the detection of failures: every controller learns of a change of the members after
one second.

If --nodes lists several sizes, each size is simulated. --svg draws two plots: the share of
controllers that have received a write over time, and the traffic of a controller against the size
of the cluster.

The exit status is not 0 if the replicas did not converge within --limit.`,
		Example: `  go run ./lab/simulate --nodes 1000 --rate 500/s --delay 20ms
  go run ./lab/simulate --nodes 3,10,100,1000 --svg scale.svg
  go run ./lab/simulate --nodes 50 --loss 1% --churn 0.5/s --partition 5s --seed 7`,
		Args:         cobra.NoArgs,
		SilenceUsage: true,
		RunE:         func(cmd *cobra.Command, _ []string) error { return o.run(cmd) },
	}
	f := cmd.Flags()
	f.IntSliceVar(&o.nodes, "nodes", o.nodes, "number of controllers; several sizes comma-separated")
	f.StringVar(&o.level, "level", o.level, "consistency level: causal or eventual")
	f.IntVar(&o.Writes, "writes", o.Writes, "number of writes, each to another key")
	f.Var(&o.rate, "rate", "writes per second in the whole cluster")
	f.IntVar(&o.Writers, "writers", o.Writers, "number of controllers that receive writes (0: all, at most 100)")
	f.IntVar(&o.Value, "value-size", o.Value, "size of a value in `bytes`")
	f.DurationVar(&o.Delay, "delay", o.Delay, "mean network latency, one way")
	f.Var(&o.loss, "loss", "share of frames that are lost")
	f.Var(&o.duplicates, "duplicates", "share of frames that are duplicated")
	f.Var(&o.reorder, "reorder", "share of frames that may be reordered")
	f.Var(&o.churn, "churn", "controllers killed per second during the writes; each restarts without data after 2 s")
	f.DurationVar(&o.Partition, "partition", o.Partition, "duration of a network partition into two halves, starting in the middle of the writes")
	f.DurationVar(&o.Skew, "skew", o.Skew, "maximum clock skew, in both directions")
	f.DurationVar(&o.Limit, "limit", 2*time.Minute, "simulated time to converge after the last write")
	f.Uint64Var(&o.Seed, "seed", o.Seed, "random seed; the same seed gives the same run")
	f.StringVar(&o.svg, "svg", o.svg, "`file` for the plot")
	f.BoolVar(&o.json, "json", o.json, "print JSON: an array with one object per size, durations in nanoseconds")
	return cmd
}

func (o *simulateOptions) run(cmd *cobra.Command) error {
	switch o.level {
	case "causal":
		o.Causal = true
	case "eventual":
	default:
		return fmt.Errorf("--level %q: must be causal or eventual; the other levels do not replicate by gossip", o.level)
	}
	o.Rate, o.Churn = float64(o.rate), float64(o.churn)
	o.Loss, o.Duplicate, o.Reorder = float64(o.loss), float64(o.duplicates), float64(o.reorder)
	ctx, stop := signal.NotifyContext(cmd.Context(), os.Interrupt, syscall.SIGTERM)
	defer stop()

	clear := func() {}
	if e, ok := cmd.ErrOrStderr().(*os.File); ok && term.IsTerminal(int(e.Fd())) {
		o.Progress, clear = simulateProgress(e)
	}
	var reports []sim.Report
	for _, n := range o.nodes {
		o.Nodes = n
		r, err := sim.Simulate(ctx, o.Options)
		clear()
		if errors.Is(err, context.Canceled) && len(reports) > 0 {
			break // report the cluster sizes that have finished
		}
		if err != nil {
			return fmt.Errorf("simulate %d nodes: %w", n, err)
		}
		reports = append(reports, r)
	}
	if o.svg != "" {
		if err := os.WriteFile(o.svg, plotSimulation(reports), 0o644); err != nil {
			return fmt.Errorf("write plot: %w", err)
		}
	}
	var err error
	if o.json {
		enc := json.NewEncoder(cmd.OutOrStdout())
		enc.SetIndent("", "  ")
		err = enc.Encode(reports)
	} else {
		err = printSimulation(cmd.OutOrStdout(), reports)
	}
	for i := range reports {
		if err == nil && !reports[i].Agreed {
			err = errDiverged
		}
	}
	return err
}

// simulateProgress returns one function that shows the simulated time, and one that erases it.
func simulateProgress(w io.Writer) (progress func(time.Duration), clear func()) {
	last := time.Now()
	return func(at time.Duration) {
			if time.Since(last) > 200*time.Millisecond {
				last = time.Now()
				fmt.Fprintf(w, "\r%8.2f s simulated ", at.Seconds())
			}
		}, func() {
			fmt.Fprint(w, "\r                      \r")
		}
}

// printSimulation prints a column for each size.
func printSimulation(w io.Writer, reports []sim.Report) error {
	tw := tabwriter.NewWriter(w, 0, 0, 2, ' ', tabwriter.AlignRight)
	row := func(name string, cell func(r *sim.Report) string) {
		fmt.Fprintf(tw, "%s\t", name)
		for i := range reports {
			fmt.Fprintf(tw, "%s\t", cell(&reports[i]))
		}
		fmt.Fprintln(tw)
	}
	times := func(name string, of func(r *sim.Report) sim.Quantiles) {
		row(name+", p50", func(r *sim.Report) string { return shortTime(of(r).P50) })
		row("p90", func(r *sim.Report) string { return shortTime(of(r).P90) })
		row("p99", func(r *sim.Report) string { return shortTime(of(r).P99) })
		row("max", func(r *sim.Report) string { return shortTime(of(r).Max) })
	}
	traffic := func(r *sim.Report, of []sim.Traffic, purpose string) string {
		for _, t := range of {
			if t.Purpose == purpose {
				return shortBytes(t.Bytes)
			}
		}
		return "-"
	}
	row("nodes", func(r *sim.Report) string { return strconv.Itoa(r.Nodes) })
	times("write to all nodes", func(r *sim.Report) sim.Quantiles { return r.ToAll })
	times("write to one node", func(r *sim.Report) sim.Quantiles { return r.ToEach })
	row("sent per node and second, idle", func(r *sim.Report) string {
		sum := 0.0
		for _, t := range r.Idle {
			sum += t.Bytes
		}
		return shortBytes(sum)
	})
	for _, purpose := range []string{"updates", "digests", "reconcile", "cut"} {
		row("with writes: "+purpose, func(r *sim.Report) string { return traffic(r, r.Busy, purpose) })
	}
	row("busiest node", func(r *sim.Report) string { return shortBytes(r.Busiest) })
	row("per node and write", func(r *sim.Report) string { return shortBytes(r.PerWrite) })
	row("copies sent to a node", func(r *sim.Report) string { return strconv.FormatFloat(r.Copies, 'f', 2, 64) })
	row("retransmitted", func(r *sim.Report) string { return strconv.FormatUint(r.Resent, 10) })
	row("held back", func(r *sim.Report) string { return strconv.FormatUint(r.HeldBack, 10) })
	row("reconciled", func(r *sim.Report) string { return strconv.FormatUint(r.Reconciles, 10) })
	row("writes", func(r *sim.Report) string { return strconv.Itoa(r.Writes) })
	row("received by all nodes", func(r *sim.Report) string { return strconv.Itoa(r.Complete) })
	row("lost with their node", func(r *sim.Report) string { return strconv.Itoa(r.Lost) })
	row("converged after", func(r *sim.Report) string {
		if !r.Agreed {
			return "never"
		}
		return shortTime(r.Took)
	})
	return tw.Flush()
}

func shortTime(d time.Duration) string {
	if d < time.Second {
		return strconv.FormatFloat(float64(d)/float64(time.Millisecond), 'f', 1, 64) + " ms"
	}
	return strconv.FormatFloat(d.Seconds(), 'f', 2, 64) + " s"
}

func shortBytes(n float64) string {
	switch {
	case n < 1e3:
		return strconv.FormatFloat(n, 'f', 0, 64) + " B"
	case n < 1e6:
		return strconv.FormatFloat(n/1e3, 'f', 1, 64) + " kB"
	default:
		return strconv.FormatFloat(n/1e6, 'f', 1, 64) + " MB"
	}
}

// rateFlag is a rate per second: 500, 500/s or 0.5/s.
type rateFlag float64

func (r *rateFlag) Set(s string) error {
	x, err := strconv.ParseFloat(strings.TrimSuffix(s, "/s"), 64)
	if err != nil || x < 0 || math.IsInf(x, 0) || math.IsNaN(x) {
		return errors.New("want a rate such as 500/s")
	}
	*r = rateFlag(x)
	return nil
}

func (r *rateFlag) String() string { return strconv.FormatFloat(float64(*r), 'g', -1, 64) + "/s" }
func (r *rateFlag) Type() string   { return "rate" }

// shareFlag is a share: 1% or 0.01.
type shareFlag float64

func (p *shareFlag) Set(s string) error {
	number, percent := strings.CutSuffix(s, "%")
	x, err := strconv.ParseFloat(number, 64)
	if percent {
		x /= 100
	}
	if err != nil || !(x >= 0 && x <= 1) {
		return errors.New("want a share such as 1% or 0.01")
	}
	*p = shareFlag(x)
	return nil
}

func (p *shareFlag) String() string { return strconv.FormatFloat(float64(*p)*100, 'g', -1, 64) + "%" }
func (p *shareFlag) Type() string   { return "share" }
