package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"os/signal"
	"slices"
	"strconv"
	"strings"
	"text/tabwriter"
	"time"
	"unicode"

	"github.com/spf13/cobra"
	"golang.org/x/term"

	"github.com/attunekv/attune/client"
	"github.com/attunekv/attune/client/admin"
	"github.com/attunekv/attune/internal/health"
)

// newShowCommand returns `attune show`.
func newShowCommand() *cobra.Command {
	var servers []string
	var at string
	var asJSON bool
	var every time.Duration
	cmd := &cobra.Command{
		Use:   "show",
		Short: "Show the cluster: members, leader, replication lag",
		Long: `Show prints the cluster as one controller sees it: the first of --server that answers. "stats
attune" and the metrics have the same figures.

The first line ends in ok, in the reason why that controller does not serve, or in degraded: a
member has failed or is not ready, a shard lacks a copy, the backend or disk of any controller is in
trouble, a keyspace without eviction is full, one limit evicts while most of another is unused, or
commands fail. Then the next lines tell what that means for the data, and what happens next.

STATE of a member is ready (serves its level), alive (runs but does not serve), failed, or left
(shut down in order; quorums do not count it). A stopped member with a data-dir stays a voter
and counts as failed, because quorums still include it.

At linearizable and sequential, show prints the leader, the term, the log position, and each
member's role and replication lag in log entries. Only the leader knows the lag.

At causal and eventual, show compares each member's replica with that of the queried controller:
equal or differs, the latter also briefly while there are writes. LACKS is the number of writes
that the member does not have yet, AHEAD the number that only the member has, CLOCK how far the
member's clock is ahead.

For the backend servers of all controllers it prints the failed calls and the mean latency since
their controller started. FULL is for all servers of a backend together.

With --watch it repeats this, with each controller's commands per second and hit rate, which it
queries at the controllers' addresses for clients.`,
		Example: `  attune show
  attune show --watch
  attune show --watch=10s -s 10.0.0.1:8000
  attune show --json | jq .members`,
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			if every < 0 {
				return fmt.Errorf("--watch must not be negative: %v", every)
			}
			ctx, stop := signal.NotifyContext(cmd.Context(), os.Interrupt)
			defer stop()
			servers, err := findServers(ctx, cmd.Flags(), servers)
			if err != nil {
				return err
			}
			login, err := clientAccess(cmd.Flags(), servers)
			if err != nil {
				return err
			}
			return show(ctx, cmd.OutOrStdout(), servers, login, accessFlags(cmd.Flags()), asJSON, every)
		},
	}
	cmd.Flags().StringSliceVarP(&servers, "server", "s", []string{"127.0.0.1:8000"}, "controllers, comma-separated, in order of preference: host:port or unix:/path, with tls: in front if it uses TLS")
	cmd.Flags().StringVar(&at, "admin", "", "admin address of the controller, instead of --server")
	addAccess(cmd.Flags(), new(string), new(admin.TLS)) // see findServers and clientAccess
	cmd.Flags().BoolVar(&asJSON, "json", false, "print JSON; with --watch one line each time")
	cmd.Flags().DurationVar(&every, "watch", 0, "repeat at this interval")
	cmd.Flags().Lookup("watch").NoOptDefVal = "2s"
	cmd.AddCommand(newShowShardsCommand(), newShowHashingCommand(), showCommand[keyspaces]("/keyspaces", nil, &cobra.Command{Use: "keyspaces", Short: "Show the keyspaces, as attune keyspace does"}))
	return cmd
}

// clusterState is the state of a cluster as reported by a controller.
type clusterState struct {
	health.State
	Traffic []traffic `json:"traffic,omitempty"` // with --watch

	loginFlags string // for a command that is advised: see accessFlags
}

// show prints the cluster once or, if every is not 0, at that interval until ctx ends.
func show(ctx context.Context, out io.Writer, servers []string, login client.Access, loginFlags string, asJSON bool, every time.Duration) error {
	c := client.New(servers...)
	defer c.Close()
	c.Access = login
	var before rates
	for {
		s, err := queryStats(ctx, c)
		if errors.Is(err, client.ErrUnreachable) {
			err = fmt.Errorf("%w; if the controller runs, attune ready says what it waits for", err)
		}
		if err != nil {
			return ignoreInterrupt(ctx, every, err)
		}
		s.loginFlags = loginFlags
		if every > 0 {
			s.Traffic = before.since(ctx, s, c.Controller(), login)
		}
		if err := s.print(out, asJSON, every > 0); err != nil || every == 0 {
			return err
		}
		select {
		case <-time.After(every):
		case <-ctx.Done():
			return nil
		}
	}
}

// ignoreInterrupt returns err, or nil if err was caused by Ctrl-C, which is the normal end of --watch.
func ignoreInterrupt(ctx context.Context, every time.Duration, err error) error {
	if every > 0 && ctx.Err() != nil {
		return nil
	}
	return err
}

// queryStats requests the statistics of a cluster, and judges it.
func queryStats(ctx context.Context, c *client.Client) (*clusterState, error) {
	s := new(clusterState)
	if err := s.query(ctx, c, "attune"); err != nil {
		return nil, err
	}
	if s.Stats["level"] == "" {
		return nil, fmt.Errorf("%s is not an attune controller", c.Controller())
	}
	for _, section := range []string{"shards", "troubles"} {
		if err := s.query(ctx, c, section); err != nil {
			return nil, err
		}
	}
	for i := range s.Members {
		m := &s.Members[i]
		m.Version = s.Stats["version_"+m.Name]
	}
	s.Diagnose()
	return s, nil
}

// query adds a section of the stats to s. A server that does not have it adds nothing.
func (s *clusterState) query(ctx context.Context, c *client.Client, section string) error {
	err := c.Raw(ctx, []byte("stats "+section+"\r\n"), func(line, _ []byte) bool {
		stat, isStat := strings.CutPrefix(withoutControls(string(line)), "STAT ")
		if !isStat {
			return false
		}
		name, value, _ := strings.Cut(stat, " ")
		s.Add(name, value)
		return true
	})
	if _, answered := client.ErrorLine(err); answered {
		return nil
	}
	return err
}

// print writes s as text or JSON. again is true if the output is repeated, as with --watch.
func (s *clusterState) print(out io.Writer, asJSON, again bool) error {
	if asJSON {
		enc := json.NewEncoder(out)
		if !again {
			enc.SetIndent("", "  ")
		}
		return enc.Encode(s)
	}
	var b strings.Builder
	if f, ok := out.(*os.File); again && ok && term.IsTerminal(int(f.Fd())) {
		b.WriteString("\x1b[H\x1b[2J")
	} else if again {
		fmt.Fprintln(&b, time.Now().Format(time.RFC3339))
	}
	s.text(&b)
	if again {
		b.WriteByte('\n')
	}
	_, err := io.WriteString(out, b.String())
	return err
}

// text writes s as text.
func (s *clusterState) text(out *strings.Builder) {
	stats := s.Stats
	fmt.Fprintf(out, "%s, as %s sees it: %s\n", stats["level"], stats["name"], s.Status)
	s.Degraded.Text(out)
	if stats["keyspace_1"] != "" {
		fmt.Fprintln(out, "Keys with some prefixes have their own level: see attune keyspace.")
	}
	if n := orDefault(stats["shards"], "1"); n != "1" {
		fmt.Fprintf(out, "%s shards: see attune show shards. Leader and roles below are those of the metadata group.\n", n)
	}
	if forwarded, _ := strconv.ParseUint(stats["forwarded_commands"], 10, 64); forwarded > 0 {
		commands, _ := strconv.ParseUint(stats["routed_commands"], 10, 64)
		fmt.Fprintf(out, "%s of the commands at %s took a hop since its start: see attune show hashing.\n", hopShare(forwarded, commands), stats["name"])
	}
	for _, f := range s.Faults {
		fmt.Fprintln(out, "FAULT injected at", stats["name"]+":", f)
	}
	if why := stats["writes_refused"]; why != "" {
		fmt.Fprintln(out, "WRITES ARE REJECTED at", stats["name"]+":", why)
	}
	if why := stats["memory_warning"]; why != "" {
		fmt.Fprintln(out, "TOO LITTLE MEMORY at", stats["name"]+":", why)
	}
	if why := stats["copies_warning"]; why != "" {
		fmt.Fprintln(out, "FEWER COPIES THAN IT SEEMS at", stats["name"]+":", why)
	}
	if ports := stats["unprotected"]; ports != "" {
		fmt.Fprintf(out, "NOT ENCRYPTED at %s, and reachable from other machines: %s\n", stats["name"], ports)
	}
	if len(s.Members) == 0 {
		fmt.Fprintln(out, "single controller")
		fmt.Fprintln(out, "version", orDefault(stats["attune_version"], "-"))
		s.tables(out)
		return
	}
	if stats["store_repaired"] != "" {
		fmt.Fprintf(out, "backend: %s bytes queued for writing, %s values repaired from peers, %s backfilled", stats["store_waiting_bytes"], stats["store_repaired"], stats["fill_fetched"])
		if from := stats["fill_from"]; from != "-" {
			fmt.Fprintf(out, "; backfilling from %s, %s of %s items", from, stats["fill_looked"], stats["fill_of"])
		}
		fmt.Fprintln(out)
	}
	if stats["origin"] != "" {
		waits := ""
		if why := stats["collection_waits"]; why != "" {
			waits = " (waiting: " + why + ")"
		}
		fmt.Fprintf(out, "writes: local %s, from peers %s, held back %s; requests waiting for write-acks %s\ntombstones %s, collected up to %s%s; reconciliations %s, keys that differed in the last %s\n\n",
			stats["changes"], stats["changes_applied"], stats["held_back"], stats["waiting_for_acks"],
			stats["tombstones"], stats["collected_to"], waits, stats["reconciles"], stats["reconcile_differing"])
		s.members(out, "NAME\tSTATE\tCOPY\tCLIENTS\tADMIN\tLACKS\tAHEAD\tCLOCK")
		return
	}
	fmt.Fprintf(out, "leader %s, term %s, log committed to %s, applied to %s; requests pending %s, completed %s\n",
		stats["leader"], stats["term"], stats["commit_index"], stats["applied_index"], stats["pending"], stats["completed"])
	for _, m := range s.Members {
		if m.Name == stats["leader"] && m.Name != stats["name"] && len(m.Fields) > 2 {
			fmt.Fprintf(out, "LAG is known only to the leader, %s: attune show -s %s%s\n", m.Name, m.Fields[2], s.loginFlags)
		}
	}
	out.WriteByte('\n')
	s.members(out, "NAME\tSTATE\tROLE\tCLIENTS\tADMIN\tLAG")
}

// members writes the table of members under the column titles head, and then the remaining tables.
func (s *clusterState) members(out *strings.Builder, head string) {
	var rows [][]string
	for _, m := range s.Members {
		rows = append(rows, slices.Concat([]string{m.Name}, m.Fields, []string{orDefault(m.Version, "-")}))
	}
	table(out, head+"\tVERSION", rows)
	s.tables(out)
}

// tables writes the tables that depend on backend and flags, and the use of memory.
func (s *clusterState) tables(out *strings.Builder) {
	if rows := s.backendRows(); len(rows) > 0 {
		out.WriteByte('\n')
		table(out, "BACKEND\tSTATE\tFAILED\tMEAN US\tCONTROLLER\tFULL", rows)
	}
	if len(s.Traffic) > 0 {
		var rows [][]string
		for _, t := range s.Traffic {
			rows = append(rows, t.row())
		}
		out.WriteByte('\n')
		table(out, "NAME\tCOMMANDS/S\tHITS", rows)
	}
	if line := memoryLine(s.Stats); line != "" {
		fmt.Fprint(out, "\n", line)
	}
	out.WriteString(stayLine(s.Stats))
	if s.Evicting != "" {
		fmt.Fprintf(out, "Items are evicted to fit %s.\n", s.Evicting)
	}
	if s.Fullness != "" {
		fmt.Fprintln(out, s.Fullness)
	}
}

func table(out *strings.Builder, head string, rows [][]string) {
	w := tabwriter.NewWriter(out, 0, 0, 3, ' ', 0)
	fmt.Fprintln(w, head)
	for _, m := range rows {
		fmt.Fprintln(w, strings.Join(m, "\t"))
	}
	w.Flush()
}

// withoutControls replaces the control characters in text from a controller, which a terminal could interpret.
func withoutControls(text string) string {
	return strings.Map(func(r rune) rune {
		if unicode.IsControl(r) {
			return unicode.ReplacementChar
		}
		return r
	}, text)
}

func orDefault(s, d string) string {
	if s == "" {
		return d
	}
	return s
}
