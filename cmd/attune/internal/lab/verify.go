package lab

import (
	"context"
	cryptorand "crypto/rand"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"math"
	"math/rand/v2"
	"net/url"
	"os"
	"os/signal"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/schollz/progressbar/v3"
	"github.com/spf13/cobra"
	"golang.org/x/term"

	"github.com/attunekv/attune/client"
	"github.com/attunekv/attune/client/admin"
	"github.com/attunekv/attune/cmd/attune/internal/certs"
	"github.com/attunekv/attune/cmd/attune/internal/connect"
	"github.com/attunekv/attune/cmd/attune/internal/console"
	"github.com/attunekv/attune/consistency"
	"github.com/attunekv/attune/internal/access/users"
	"github.com/attunekv/attune/lab/verify"
)

// Exit codes of `attune verify`. 2 is also the exit code of every command that could not run.
const (
	exitViolated = 1
	exitUnknown  = 2
)

// verifyOptions are the flags of `attune verify`.
type verifyOptions struct {
	verify.Options
	servers    []string
	admin      string
	local      verify.LocalOptions
	json, html string
	selfTest   bool
	shards     int
	replicas   int
	keyspaces  []string
	tls        bool
}

// NewVerifyCommand returns `attune verify`.
func NewVerifyCommand() *cobra.Command {
	o := &verifyOptions{Options: verify.Defaults(), local: verify.LocalOptions{Level: "linearizable", Store: "embedded", Faults: []string{"all"}}}
	cmd := &cobra.Command{
		Use:   "verify",
		Short: "Check a cluster's consistency guarantees",
		Long: `Verify tests whether a cluster keeps the guarantees of its consistency level. It runs clients
against all controllers, records their commands and replies, and checks whether the level allows
that history. Name one controller, and verify finds the rest. Its keys have their own prefix, and
are deleted at the end. It touches no other data, and injects no faults into your cluster.

With --local N, it starts its own cluster of N processes on this machine, and injects faults
continuously. It kills, restarts and pauses controllers, partitions them, and adds latency and
packet loss. --seed repeats the schedule of faults.

With --keyspace, the workloads also run in that keyspace, and are checked against its level. Some
clients then choose a level for each read, and no read may be weaker than its client asked for.

A linearizable history is checked both by a search (porcupine) and by the versions of the items. At
the other levels, the check is exact, because the versions give the order of the writes. At causal
and eventual, verify also checks that all replicas converge. A request without a reply may or may
not have been executed, and both outcomes are allowed.

The exit status is 0 if the level allows the history, and 1 if it does not. It is 2 if the history
is too short to decide, or if verify could not run. A run without findings is a test, not a proof.
--self-test checks the checkers: it runs them against servers with known defects, and they must find
every defect.`,
		Example: `  attune verify --server 10.0.0.1:8000 --time 30s
  attune verify --local 3 --level causal --time 60s --html report.html
  attune verify --local 3 --store memcached --faults kill,backend --seed 7
  attune verify --local 3 --keyspace 'feed: level=causal' --keyspace 'thumb: level=eventual'
  attune verify --self-test`,
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			set := cmd.Flags().Changed
			if !set("seed") {
				o.Seed = rand.Uint64N(1e6)
			}
			for _, name := range []string{"level", "store", "durable", "faults", "tls", "shards", "replicas"} {
				if set(name) && !set("local") {
					return fmt.Errorf("--%s is for a cluster of --local: a running cluster has its own settings, and no faults are injected", name)
				}
			}
			switch {
			case set("local") && (set("server") || set("admin")):
				return errors.New("--local and --server: use one of them")
			case set("local") && o.local.Nodes < 1:
				return fmt.Errorf("--local must be at least 1, not %d", o.local.Nodes)
			case o.Time <= 0 || o.Conns < 1:
				return errors.New("--time and --conns must be more than 0")
			}
			level, err := consistency.ParseLevel(o.local.Level)
			if err != nil {
				return fmt.Errorf("--level: %w", err)
			}
			o.local.Level = level.String()
			ctx, stop := signal.NotifyContext(cmd.Context(), os.Interrupt, syscall.SIGTERM)
			defer stop()
			context.AfterFunc(ctx, stop) // a second signal ends the process at once
			if o.selfTest {
				return verifySelf(ctx, cmd.OutOrStdout(), o.Seed)
			}
			return o.run(ctx, cmd)
		},
	}
	f := cmd.Flags()
	f.StringSliceVarP(&o.servers, "server", "s", []string{"127.0.0.1:8000"}, "controllers, comma-separated: `host:port`, with tls: in front if it uses TLS; the other members are found")
	f.StringVar(&o.admin, "admin", "", "admin address of a controller, instead of --server")
	connect.AddAccessFlags(f, new(string), new(admin.TLS)) // see connect.FindServers and connect.ClientAccess
	f.DurationVar(&o.Time, "time", o.Time, "how long the clients run")
	f.IntVar(&o.Conns, "conns", o.Conns, "number of connections, for each keyspace")
	f.StringArrayVar(&o.keyspaces, "keyspace", nil, "also check the keyspace with this `prefix`; with --local, followed by its options; may be repeated")
	f.StringSliceVar(&o.Workloads, "workloads", nil, "workloads of the clients, by default all (levels only with --keyspace): "+strings.Join(verify.Workloads(), ", "))
	f.DurationVar(&o.Slack, "slack", o.Slack, "tolerance for the time of expiry")
	f.Uint64Var(&o.Seed, "seed", 0, "random seed of commands and faults; by default a new one each time")
	f.IntVar(&o.local.Nodes, "local", 0, "start a cluster of this many controllers, and inject faults")
	f.StringVar(&o.local.Level, "level", o.local.Level, "with --local: consistency level")
	f.StringVar(&o.local.Store, "store", o.local.Store, "with --local: backend: embedded, memcached, valkey, pebble, or a URL, in which {dir} is a directory per controller")
	f.IntVar(&o.shards, "shards", 1, "with --local: parts into which the keys are divided")
	f.IntVar(&o.replicas, "replicas", 3, "with --local, and --shards or --keyspace: controllers that have a copy of each shard")
	f.BoolVar(&o.local.Durable, "durable", false, "with --local: keep data on disk")
	f.BoolVar(&o.tls, "tls", false, "with --local: encrypt everything, and have clients log in")
	f.StringSliceVar(&o.local.Faults, "faults", o.local.Faults, "with --local: faults to inject: all, none, or some of "+strings.Join(verify.Faults(), ", "))
	f.StringVar(&o.json, "json", "", "write the report as JSON to this `file`")
	f.StringVar(&o.html, "html", "", "write the report as HTML to this `file`")
	f.BoolVar(&o.selfTest, "self-test", false, "check the checkers against servers with known defects")
	return cmd
}

// EncryptLocal makes the controllers of --local, their clients and their memcached servers use TLS, with files in
// dir. They share one certificate. The test network between the controllers has it too, because that network
// drops individual frames and so must decrypt them. The test queries the admin addresses without TLS.
func EncryptLocal(local *verify.LocalOptions, dir string) error {
	names := make([]string, local.Nodes)
	for i := range names {
		names[i] = fmt.Sprintf("n%d", i+1)
	}
	if err := certs.Create(io.Discard, dir, 1, "all="+strings.Join(names, ",")); err != nil {
		return err
	}
	cert, key := filepath.Join(dir, "all.crt"), filepath.Join(dir, "all.key")
	pair, err := tls.LoadX509KeyPair(cert, key)
	if err != nil {
		return err
	}
	local.TLS = &tls.Config{
		Certificates: []tls.Certificate{pair}, ClientAuth: tls.RequireAnyClientCert, InsecureSkipVerify: true, SessionTicketsDisabled: true,
	}
	ca, authFile := filepath.Join(dir, "ca.crt"), filepath.Join(dir, "users")
	conf, err := admin.TLS{CA: ca}.Config("127.0.0.1")
	if err != nil {
		return err
	}
	login := &client.Access{TLS: func(string) (*tls.Config, error) { return conf, nil }, User: "verify", Password: cryptorand.Text()}
	line, err := users.Line(login.User, login.Password, false, nil)
	if err != nil {
		return err
	}
	local.Access, local.Login = login, url.UserPassword(login.User, login.Password)
	local.AdminToken = cryptorand.Text()
	tokenFile := filepath.Join(dir, "token")
	if err := os.WriteFile(tokenFile, []byte(local.AdminToken), 0o600); err != nil {
		return err
	}
	local.Args = []string{
		"--tls-cert", cert, "--tls-key", key, "--tls-ca", ca, "--auth-file", authFile, "--admin-token-file", tokenFile,
		"--peer-tls", "require", "--gossip-key-file", filepath.Join(dir, "gossip.key"), "--admin-tls", "accept",
	}
	if local.Store == "memcached" {
		local.Store = "memcacheds://{memcached}?ca=" + url.QueryEscape(ca)
		local.Memcached = []string{"-Z", "-o", "ssl_chain_cert=" + cert + ",ssl_key=" + key}
	}
	return os.WriteFile(authFile, []byte("http\n"+line), 0o600)
}

// run tests a cluster and writes the report.
func (o *verifyOptions) run(ctx context.Context, cmd *cobra.Command) error {
	out := cmd.OutOrStdout()
	clear := func() {}
	if e, ok := cmd.ErrOrStderr().(*os.File); ok && term.IsTerminal(int(e.Fd())) {
		o.Progress, clear = verifyProgress(e)
	}
	var err error
	if o.local.Nodes > 0 {
		if len(o.local.Faults) == 1 && o.local.Faults[0] == "none" {
			o.local.Faults = nil
		}
		o.local.Binary, err = os.Executable()
		if err != nil {
			return err
		}
		o.local.Seed = o.Seed
		if o.tls {
			dir, err := os.MkdirTemp("", "attune-certs-")
			if err != nil {
				return err
			}
			defer os.RemoveAll(dir)
			if err := EncryptLocal(&o.local, dir); err != nil {
				return err
			}
		}
		o.Level, o.Sharded = o.local.Level, o.shards > 1
		if err := o.localKeyspaces(); err != nil {
			return err
		}
		if o.shards > 1 || len(o.keyspaces) > 0 {
			o.local.Args = append(o.local.Args, "--shards", strconv.Itoa(o.shards), "--replicas", strconv.Itoa(o.replicas), "--replace-after", "5s")
		}
		o.Local, err = verify.Start(ctx, o.local)
		if err != nil {
			return fmt.Errorf("start a cluster: %w", err)
		}
		o.Targets, o.StableMembers = o.Local.Targets(), true
		o.Note = func(f verify.Fault) {
			clear()
			fmt.Fprintln(out, f)
		}
	} else {
		o.servers, err = connect.FindServers(ctx, cmd.Flags(), o.servers)
		if err != nil {
			return err
		} else if login, err := connect.ClientAccess(cmd.Flags(), o.servers); err != nil {
			return err
		} else {
			o.Targets, o.Level, o.Sharded, err = verify.Discover(o.servers, &login)
			if err != nil {
				return err
			} else if err := o.refuseNamespaces(ctx, cmd, login); err != nil {
				return err
			} else if err := o.runningKeyspaces(); err != nil {
				return err
			}
		}
	}
	fmt.Fprintf(out, "%s, %d controllers, seed %d\n", o.Levels(), len(o.Targets), o.Seed)
	report, err := verify.Run(ctx, o.Options)
	clear()
	if o.Local != nil {
		stop, violated := o.Local.Close, err == nil && report.Verdict == verify.Violated
		if violated {
			stop = o.Local.Cluster.Close // unlike o.Local.Close, this keeps the logs
		}
		broken := stop()
		if err != nil {
			return errors.Join(err, broken)
		}
		report.AddProblem(broken)
		if broken != nil || violated {
			fmt.Fprintf(out, "data and logs of the controllers are in %s\n", o.Local.Dir())
		}
	}
	if err != nil {
		return err
	}
	for _, f := range []struct {
		name  string
		write func(io.Writer) error
	}{{o.json, report.JSON}, {o.html, report.HTML}} {
		if err := writeFile(f.name, f.write); err != nil {
			return err
		}
	}
	fmt.Fprintln(out)
	if err := report.Text(out); err != nil {
		return err
	}
	switch report.Verdict {
	case verify.Violated:
		return console.ExitCode(exitViolated)
	case verify.Unknown:
		return console.ExitCode(exitUnknown)
	}
	return nil
}

// refuseNamespaces returns an error if one of the given addresses has a namespace. The other members are found at their
// first addresses, where the same keys would name items outside that namespace.
func (o *verifyOptions) refuseNamespaces(ctx context.Context, cmd *cobra.Command, login client.Access) error {
	for _, server := range o.servers {
		in, err := connect.NamespaceAt(ctx, login, server)
		if err != nil {
			return err
		}
		if in != "" {
			return connect.OutsideNamespace(cmd, in)
		}
	}
	return nil
}

// writeFile creates a file with the output of write, unless name is empty.
func writeFile(name string, write func(io.Writer) error) error {
	if name == "" {
		return nil
	}
	f, err := os.Create(name)
	if err != nil {
		return err
	}
	return errors.Join(write(f), f.Close())
}

// verifySelf runs the self-test and prints its result for each defect.
func verifySelf(ctx context.Context, out io.Writer, seed uint64) error {
	const each = 30 * time.Second
	ok := verify.SelfTest(ctx, seed, each, func(c verify.SelfTestResult) {
		what, result := "defect: "+c.About, "found by "+c.Check
		if c.Name == "" {
			what, result = "no defect", "nothing found"
		}
		if !c.OK {
			result = "FAILED: " + c.Story
		}
		fmt.Fprintf(out, "%-12s  %-70s  %s, %.1f s\n", c.Level, what, result, c.Took.Seconds())
	})
	if err := ctx.Err(); err != nil {
		return fmt.Errorf("self-test: %w", err)
	}
	if !ok {
		return console.ExitCode(exitViolated)
	}
	_, err := fmt.Fprintln(out, "every defect was found, with no false positives")
	return err
}

// verifyProgress returns functions that draw the progress of a run, and that remove it.
func verifyProgress(w io.Writer) (draw func(verify.Progress), clear func()) {
	const whole = 1000
	bar := progressbar.NewOptions(whole,
		progressbar.OptionSetWriter(w), progressbar.OptionSetWidth(30),
		progressbar.OptionSetPredictTime(false), progressbar.OptionSetElapsedTime(false),
	)
	return func(p verify.Progress) {
		bar.Describe(fmt.Sprintf("%-10s %9d responses", p.Stage, p.Answered))
		_ = bar.Set(int(math.Min(p.Fraction*whole, whole-1))) // a bar that cannot be drawn is ignored
	}, func() { _ = bar.Clear() }
}
