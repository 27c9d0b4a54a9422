package view

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"os/signal"
	"slices"
	"strings"
	"text/tabwriter"
	"time"

	"github.com/spf13/cobra"
	"golang.org/x/term"

	"github.com/attunekv/attune/client"
	"github.com/attunekv/attune/client/admin"
	"github.com/attunekv/attune/cmd/attune/internal/connect"
	"github.com/attunekv/attune/cmd/attune/internal/console"
	"github.com/attunekv/attune/internal/files/userinput"
	"github.com/attunekv/attune/internal/report/health"
	"github.com/attunekv/attune/internal/report/status"
	"github.com/attunekv/attune/internal/resource/sleep"
)

// NewShowCommand returns `attune show`.
func NewShowCommand() *cobra.Command {
	var servers []string
	var at string
	var asJSON bool
	var every time.Duration
	cmd := &cobra.Command{
		Use:   "show",
		Short: "Show the cluster: members, leader, replication lag",
		Long: `Show prints the state of the cluster, and is the first command to run when something seems wrong. It
asks the first controller in --server that answers, and prints that controller's view. "stats
attune" and the metrics report the same figures.

The first line ends in ok, in degraded, or in the reason why that controller does not serve. If it
is not ok, the next lines say what that means for your data, and what happens next. The cluster is
degraded if:

  a member is missing or not ready,
  a shard lacks a copy,
  the backend or the disk of any controller is in trouble,
  a keyspace without eviction is full,
  one limit causes evictions while most of another limit is unused, or
  commands fail.

If the quorum is lost, show prints the command that continues with the best controller that it can
reach. A controller that has restarted without a quorum accepts no clients, so ask it with --admin.

The column STATE says what each member does:

  ready    it serves its consistency level
  alive    it runs, but does not serve
  failed   it is dead, or cut off from the controller that you asked
  left     it was shut down cleanly, and quorums do not count it

A stopped voter with a data-dir counts as failed, because quorums still include it. At causal and
eventual, a member that was shut down without attune leave counts as missing while fewer than expect
controllers run.

ROUND-TRIP is the time of a ping from the controller that you asked, measured over the last seconds.
MEMORY-LIMIT is each controller's setting.

A line with WARNING needs your attention, although the cluster counts as ok. For example, it names a
leader that is much farther from its peers than these are from each other, or a controller whose
auth-file has other names or rights. Passwords are not compared. If the logins of a user keep
failing, as those of a proxy with a revoked password do, the first line says so, too. It does the
same while proxies report that commands of their application fail.

The table of applications sums what their proxies have reported for the last 15 seconds. FAILED
counts the commands that have failed in spite of all attempts. MEMORY is an estimate for the items
of the application, without their copies. A login that may use only some keys sees neither this
table nor the warnings about applications. attune show proxies lists the proxies.

At linearizable and sequential, show prints the leader, the term and the position of the log. For
each member, it prints the role and the replication lag, in log entries. Only the leader knows the
lag.

At causal and eventual, show compares each member's copy with the copy of the controller that you
asked. COPY is equal or differs; while clients write, copies can differ briefly. LACKS counts the
writes that the member has not received yet, and AHEAD the writes that only the member holds. CLOCK
shows how far the member's clock is ahead. With shards or keyspaces, the comparison covers the
shards that both controllers hold.

For the backend servers of all controllers, show prints the failed calls and the mean latency since
their controller started. FULL applies to all servers of a backend together.

For each address with a namespace, it prints the keyspace that gives the namespace its level and its
share of the memory, or - if there is no such keyspace.

With --watch, the output repeats, and adds each controller's commands per second and hit rate. For
these figures, the command must reach each controller's address for clients.`,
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
			servers, login, err := findCluster(ctx, cmd, servers)
			if err != nil {
				return err
			}
			loginFlags := connect.AccessArguments(cmd.Flags())
			err = show(ctx, cmd.OutOrStdout(), servers, login, loginFlags, asJSON, every)
			if errors.Is(err, client.ErrUnreachable) && at != "" && !asJSON {
				starting := admin.Client{Addr: at}
				starting.TokenFile, starting.TLS = connect.CredentialFiles(cmd.Flags())
				showRecovery(ctx, cmd.OutOrStdout(), &starting, loginFlags)
			}
			return err
		},
	}
	addClusterFlags(cmd, &servers, &at)
	cmd.Flags().BoolVar(&asJSON, "json", false, "print JSON; with --watch one line each time")
	cmd.Flags().DurationVar(&every, "watch", 0, "repeat at this interval")
	cmd.Flags().Lookup("watch").NoOptDefVal = "2s"
	cmd.AddCommand(newShowShardsCommand(), newShowHashingCommand(), newShowProxiesCommand())
	return cmd
}

// addClusterFlags adds the flags of a command that asks a controller at its address for clients.
func addClusterFlags(cmd *cobra.Command, servers *[]string, adminAddr *string) {
	cmd.Flags().StringSliceVarP(servers, "server", "s", []string{"127.0.0.1:8000"}, "controllers, comma-separated, in order of preference: host:port or unix:/path, with tls: in front if it uses TLS")
	cmd.Flags().StringVar(adminAddr, "admin", "", "admin address of the controller, instead of --server")
	connect.AddAccessFlags(cmd.Flags(), new(string), new(admin.TLS)) // see connect.FindServers and connect.ClientAccess
}

// findCluster evaluates the flags of addClusterFlags. given is the value of --server.
func findCluster(ctx context.Context, cmd *cobra.Command, given []string) (servers []string, login client.Access, err error) {
	servers, err = connect.FindServers(ctx, cmd.Flags(), given)
	if err != nil {
		return nil, client.Access{}, err
	}
	login, err = connect.ClientAccess(cmd.Flags(), servers)
	return servers, login, err
}

// clusterState is what attune show prints. Its exported fields are those of --json.
type clusterState struct {
	health.Verdict
	Stats    map[string]string `json:"stats"` // without those that have a field of their own
	Members  []memberRow       `json:"members,omitempty"`
	Servers  []status.Server   `json:"servers,omitempty"`  // of the controller's backend
	Faults   []string          `json:"faults,omitempty"`   // injected at the controller
	Troubles []status.Trouble  `json:"troubles,omitempty"` // of all controllers
	Rooms    []status.Room     `json:"rooms,omitempty"`    // likewise
	Traffic  []traffic         `json:"traffic,omitempty"`  // with --watch

	Namespaces []namespaceRow `json:"namespaces,omitempty"` // of the controller

	Applications []status.Application `json:"applications,omitempty"` // unless the login may use only some keys

	own        *status.Summary
	loginFlags string // for a command that is advised: see connect.AccessArguments
}

// memberRow is a member with the columns of [status.Summary.ColumnsOf].
type memberRow struct {
	Name    string   `json:"name"`
	Fields  []string `json:"fields"`
	Version string   `json:"version,omitempty"`
	// RoundTrip is in seconds.
	RoundTrip float64 `json:"round_trip,omitempty"`
}

func newClusterState(c *status.Cluster, stats []status.Line) *clusterState {
	s := &clusterState{Verdict: health.Judge(c), Stats: make(map[string]string), Troubles: c.Troubles, Rooms: c.Rooms, own: &c.Own}
	s.Namespaces = namespaceRows(&c.Own)
	for _, st := range stats {
		if kind, _, _ := strings.Cut(st.Name, "_"); !slices.Contains([]string{"member", "fleet", "fault", "trouble", "room"}, kind) {
			s.Stats[console.WithoutControls(st.Name)] = console.WithoutControls(st.Value)
		}
	}
	for _, m := range c.Own.Members {
		s.Members = append(s.Members, memberRow{m.Name, c.Own.ColumnsOf(&m), m.Version, m.RoundTrip.Seconds()})
	}
	for _, store := range c.Own.Stores {
		s.Servers = append(s.Servers, store.Brief())
	}
	for _, f := range c.Own.Faults {
		s.Faults = append(s.Faults, f.Text)
	}
	return s
}

// show prints the cluster once or, if every is not 0, at that interval until ctx ends.
func show(ctx context.Context, out io.Writer, servers []string, login client.Access, loginFlags string, asJSON bool, every time.Duration) error {
	c := client.New(servers...)
	defer c.Close()
	c.Access = login
	var before rates
	for {
		all, stats, err := connect.QueryCluster(ctx, c)
		if errors.Is(err, client.ErrUnreachable) {
			err = fmt.Errorf("%w; give its address for clients with --server; if the controller is still starting, its log says what it waits for", err)
		}
		if err != nil {
			return ignoreInterrupt(ctx, every, err)
		}
		s := newClusterState(all, stats)
		s.loginFlags = loginFlags
		reported, err := connect.QueryApplications(ctx, c)
		if err != nil && ctx.Err() == nil { // the state of the cluster is worth having without them
			s.Warnings = append(s.Warnings, health.Warning{Controllers: []string{all.Own.Name}, Text: "the applications are not listed: " + err.Error()})
		}
		if reported != nil {
			s.Applications = reported.Applications
		}
		if s.Degraded.Command != "" {
			s.Degraded.Command += loginFlags
		}
		if every > 0 {
			s.Traffic = before.since(ctx, s.own, c.Controller(), login)
		}
		if err := s.print(out, asJSON, every > 0); err != nil || every == 0 {
			return err
		}
		if !sleep.For(ctx, every) {
			return nil
		}
	}
}

// showRecovery prints the advice of a controller that has restarted without a quorum. Such a controller does not accept
// clients, so only its admin address responds.
func showRecovery(ctx context.Context, out io.Writer, at *admin.Client, loginFlags string) {
	ctx, cancel := context.WithTimeout(ctx, connect.AdminTimeout)
	defer cancel()
	var v health.Verdict
	raw, err := at.GetJSON(ctx, "/api/health", nil, &v)
	if err != nil || status.Decode(raw, &v) != nil || v.Degraded.Command == "" {
		return // the caller has an error to report already
	}
	v.Degraded.Command += loginFlags
	var text strings.Builder
	v.Degraded.Text(&text)
	fmt.Fprintf(out, "%s: %s\n%s", v.Served.Text, v.Status, &text)
}

// ignoreInterrupt returns err, or nil if err was caused by Ctrl-C, which is the normal end of --watch.
func ignoreInterrupt(ctx context.Context, every time.Duration, err error) error {
	if every > 0 && ctx.Err() != nil {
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

// headline returns the end of the first line. A cluster can be well while an application has no cache.
func (s *clusterState) headline() string {
	has := func(kind status.TroubleKind) bool {
		return slices.ContainsFunc(s.Troubles, func(t status.Trouble) bool { return t.Kind == kind })
	}
	var failing []string
	if has(status.LoginsFail) {
		failing = append(failing, "logins")
	}
	if has(status.ApplicationFails) {
		failing = append(failing, "commands of applications")
	}
	if len(failing) > 0 && s.Status == "ok" {
		return "ok, but " + strings.Join(failing, " and ") + " fail"
	}
	return s.Status
}

// text writes s as text.
func (s *clusterState) text(out *strings.Builder) {
	own := s.own
	fmt.Fprintf(out, "%s, as %s sees it: %s\n", own.Level, own.Name, s.headline())
	s.Degraded.Text(out)
	for _, w := range s.Warnings {
		fmt.Fprintln(out, "WARNING", w)
	}
	if len(own.Keyspaces) > 1 {
		fmt.Fprintln(out, "Keys with some prefixes have their own level: see attune keyspace.")
	}
	if own.Shards > 1 {
		fmt.Fprintf(out, "%d shards: see attune show shards. Leader and roles below are those of the metadata group.\n", own.Shards)
	}
	if m := own.Map; m != nil && m.Forwarded > 0 {
		fmt.Fprintf(out, "%s of the commands at %s took a hop since its start: see attune show hashing.\n", hopShare(m.Forwarded, m.Commands), own.Name)
	}
	if reads := own.LeasedReads + own.UnleasedReads; reads > 0 {
		fmt.Fprintf(out, "With read-lease, %.1f %% of the linearizable gets at %s were local since its start.\n", 100*float64(own.LeasedReads)/float64(reads), own.Name)
	}
	for _, f := range s.Faults {
		fmt.Fprintln(out, "FAULT injected at", own.Name+":", f)
	}
	if why := own.WritesRefused; why != "" {
		fmt.Fprintln(out, "WRITES ARE REJECTED at", own.Name+":", why)
	}
	if why := own.MemoryWarning; why != "" {
		fmt.Fprintln(out, "TOO LITTLE MEMORY at", own.Name+":", why)
	}
	if why := own.CopiesWarning; why != "" {
		fmt.Fprintln(out, "FEWER COPIES THAN IT SEEMS at", own.Name+":", why)
	}
	if ports := own.Unprotected; ports != "" {
		fmt.Fprintf(out, "NOT ENCRYPTED at %s, and reachable from other machines: %s\n", own.Name, ports)
	}
	if len(s.Members) == 0 {
		fmt.Fprintln(out, "single controller")
		fmt.Fprintln(out, "version", cmp.Or(own.Version, "-"))
		fmt.Fprintln(out, "memory-limit", s.memoryLimit(own.Name))
	} else {
		s.replication(out)
		out.WriteByte('\n')
		s.members(out)
	}
	s.namespaces(out)
	s.applications(out)
	s.tables(out)
}

// replication writes the figures of the backfill and of the engines.
func (s *clusterState) replication(out *strings.Builder) {
	if r := s.own.Repairs; r != nil {
		fmt.Fprintf(out, "backend: %d bytes queued for writing, %d values repaired from peers, %d backfilled", r.Waiting, r.Repaired, r.Filled)
		if r.FillFrom != "" {
			fmt.Fprintf(out, "; backfilling from %s, %d of %d items", r.FillFrom, r.Looked, r.Of)
		}
		fmt.Fprintln(out)
	}
	if r := s.own.Raft; r != nil {
		fmt.Fprintf(out, "leader %s, term %d, log committed to %d, applied to %d; requests pending %d, completed %d\n",
			cmp.Or(r.Leader, "-"), r.Term, r.Commit, r.Applied, r.Pending, r.Completed)
		if m := s.own.Member(r.Leader); m != nil && m.Name != s.own.Name {
			fmt.Fprintf(out, "LAG is known only to the leader, %s: attune show -s %s%s\n", m.Name, userinput.ShellWord(m.Listen), s.loginFlags)
		}
	}
	if g := s.own.Gossip; g != nil {
		waits := ""
		if g.Waits != "" {
			waits = " (waiting: " + g.Waits + ")"
		}
		fmt.Fprintf(out, "writes: local %d, from peers %d, held back %d; requests waiting for write-acks %d\n", g.Changes, g.Applied, g.Held, g.Waiting)
		fmt.Fprintf(out, "tombstones %d, collected up to %s%s; reconciliations %d, keys that differed in the last %d\n",
			g.Tombstones, g.CollectedTo(), waits, g.Reconciles, g.Differing)
	}
}

// members writes the table of members.
func (s *clusterState) members(out *strings.Builder) {
	head, bothEngines := "NAME\tSTATE\tROLE\tCLIENTS\tADMIN\tLAG", s.own.Raft != nil && s.own.Gossip != nil
	if bothEngines {
		head += "\tCOPY\tLACKS\tAHEAD\tCLOCK"
	} else if s.own.Raft == nil {
		head = "NAME\tSTATE\tCOPY\tCLIENTS\tADMIN\tLACKS\tAHEAD\tCLOCK"
	}
	var rows [][]string
	for _, m := range s.own.Members {
		row := append([]string{m.Name}, s.own.ColumnsOf(&m)...)
		if bothEngines {
			row = append(row, m.Comparison.Columns()...)
		}
		rows = append(rows, append(row, cmp.Or(m.Version, "-"), health.RoundTripText(m.RoundTrip), s.memoryLimit(m.Name)))
	}
	table(out, head+"\tVERSION\tROUND-TRIP\tMEMORY-LIMIT", rows)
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
	fmt.Fprint(out, "\n", memoryLine(&s.own.Storage), stayLine(s.own.UnusedStay.Duration()))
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
