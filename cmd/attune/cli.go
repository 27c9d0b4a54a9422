package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/attunekv/attune/client/admin"
	"github.com/attunekv/attune/client/shell"
	"github.com/attunekv/attune/cmd/attune/internal/connect"
	"github.com/attunekv/attune/cmd/attune/internal/console"
)

// commandTimeout outlasts the attempts of a proxy, so that a command prints the cause of a failure instead of a timeout.
const commandTimeout = 3 * time.Second

// shellFlags are the flags of `attune cli`, and of the equivalent commands.
type shellFlags struct {
	servers      []string
	timeout      time.Duration
	admin, token string
	tls          admin.TLS
	raw          bool
}

// add adds the flags that every command of the shell has.
func (o *shellFlags) add(f *pflag.FlagSet) {
	f.StringSliceVarP(&o.servers, "server", "s", []string{"127.0.0.1:8000"}, "controllers, comma-separated, in order of preference: host:port or unix:/path, with tls: in front if it uses TLS")
	f.DurationVar(&o.timeout, "timeout", commandTimeout, "limit for connecting, sending and each response; unless it is given, the lookup of a host name may take up to 30s more")
	f.StringVar(&o.admin, "admin", "", "admin address of the controller; each of --server and --admin is derived from the other if missing")
	connect.AddAccessFlags(f, &o.token, &o.tls)
}

// run executes words in a shell or, without any, the commands from the terminal or a pipe.
func (o *shellFlags) run(cmd *cobra.Command, words []string) error {
	if o.timeout <= 0 {
		return fmt.Errorf("--timeout must be more than 0, not %v", o.timeout)
	}
	servers, err := connect.FindServers(cmd.Context(), cmd.Flags(), o.servers)
	if err != nil {
		fmt.Fprintln(cmd.ErrOrStderr(), err)
		return console.ExitCode(shell.ExitError)
	}
	login, err := connect.ClientAccess(cmd.Flags(), servers)
	if err != nil {
		return err
	}
	code := shell.Run(cmd.Context(), shell.Options{
		Servers: servers, Timeout: o.timeout, Raw: o.raw, Admin: o.admin, Token: o.token, TLS: o.tls, Access: login,
		ServersNamed: cmd.Flags().Changed("server"),
		Operate:      operate(cmd.Flags()), Complete: completeOperator,
		In: os.Stdin, Out: os.Stdout, Err: os.Stderr,
	}, words)
	if code != shell.ExitOK {
		return console.ExitCode(code)
	}
	return nil
}

// newCLICommand returns `attune cli`: a shell, or one command for scripts.
func newCLICommand() *cobra.Command {
	o := &shellFlags{}
	cmd := &cobra.Command{
		Use:   "cli [flags] [command ...]",
		Short: "Open a shell to a controller or any memcache server",
		Long: `Cli takes the place of telnet or nc, for attune and for any other memcache server. Without
arguments, it opens an interactive shell. With a command as arguments, it runs only that command. In
a pipe, it runs the commands on standard input.

` + shell.Help(),
		Example: `  attune cli
  attune cli set greeting "hello, world" --ttl 60
  attune cli --raw get picture > picture.png
  tar c . | attune cli set backup -
  printf 'set a 1\nincr a\n' | attune cli`,
		Args: cobra.ArbitraryArgs,
		RunE: o.run,
	}
	f := cmd.Flags()
	f.SetInterspersed(false) // flags after the command belong to it
	o.add(f)
	f.BoolVar(&o.raw, "raw", false, "print the exact bytes of values and nothing else")
	return cmd
}

// newShellCommands returns the commands of the shell as commands of attune: `attune get k` is
// `attune cli get k`.
func newShellCommands() (all []*cobra.Command) {
	for _, c := range shell.Commands() {
		if c.Name == "version" { // a command of attune itself
			continue
		}
		o, own := &shellFlags{}, pflag.NewFlagSet(c.Name, pflag.ContinueOnError)
		o.add(own)
		cmd := &cobra.Command{
			Use: strings.TrimSpace(c.Name + " " + c.Args), Aliases: c.Aliases, DisableFlagsInUseLine: true,
			Short: strings.ToUpper(c.Short[:1]) + c.Short[1:],
			// The shell distinguishes options from values, which may begin with a dash.
			DisableFlagParsing: true,
		}
		cmd.Long = cmd.Short + ".\n\n"
		if c.Long != "" {
			cmd.Long += c.Long + "\n\n"
		}
		cmd.Long += "The same as attune cli " + c.Name + ": see attune cli --help for values, output and exit codes."
		cmd.RunE = func(cmd *cobra.Command, args []string) error {
			flags, words := splitFlags(own, args)
			if len(words) == 1 && (words[0] == "--help" || words[0] == "-h") {
				return cmd.Help()
			}
			if err := own.Parse(flags); err != nil {
				return fmt.Errorf("%w; see %s --help", err, cmd.CommandPath())
			}
			if err := connect.UseConfig(cmd); err != nil {
				return err
			}
			connect.AwaitServers(cmd)
			return o.run(cmd, append([]string{c.Name}, words...))
		}
		cmd.Flags().AddFlagSet(own)
		for name, usage := range c.Options { // for help and completion
			if name == "ttl" || name == "flags" {
				cmd.Flags().String(name, "", usage)
			} else {
				cmd.Flags().Bool(name, false, usage)
			}
		}
		all = append(all, cmd)
	}
	return all
}

// splitFlags separates the flags that are defined in own from the words of a command. Every flag in own takes a value.
func splitFlags(own *pflag.FlagSet, args []string) (flags, words []string) {
	for i := 0; i < len(args); i++ {
		name, _, given := strings.Cut(args[i], "=")
		long, isLong := strings.CutPrefix(name, "--")
		switch {
		case args[i] == "--": // a value follows
			return flags, append(words, args[i:]...)
		case args[i] != "-s" && (!isLong || own.Lookup(long) == nil):
			words = append(words, args[i])
		case given || i+1 == len(args):
			flags = append(flags, args[i])
		default:
			flags = append(flags, args[i], args[i+1])
			i++
		}
	}
	return flags, words
}

// operate returns the function that runs an operator's command from the shell. The command inherits the shell's
// flags, which are in given. It addresses the shell's current controller unless its own flags select another
// one.
func operate(given *pflag.FlagSet) func(ctx context.Context, at shell.Target, args []string, out, errs io.Writer) error {
	return func(ctx context.Context, at shell.Target, args []string, out, errs io.Writer) error {
		root := newRootCommand()
		understood := false
		prepare := root.PersistentPreRunE
		root.PersistentPreRunE = func(cmd *cobra.Command, words []string) error {
			understood = true
			f := cmd.Flags()
			if f.Changed("config") {
				return prepare(cmd, words)
			}
			for _, name := range []string{"admin-token-file", "tls-ca", "tls-cert", "tls-key", "user", "password-file"} {
				if flag := f.Lookup(name); flag != nil && !flag.Changed {
					_ = flag.Value.Set(given.Lookup(name).Value.String()) // any text is valid
				}
			}
			if server := f.Lookup("server"); server != nil && !server.Changed && !f.Changed("admin") {
				if servers, ok := server.Value.(pflag.SliceValue); ok {
					return servers.Replace([]string{at.Server})
				}
				its, err := at.Admin()
				if err != nil {
					return err
				}
				if err := connect.SetAdmin(f, its); err != nil {
					return err
				}
				connect.InShell(cmd, at)
				return checkNamespace(cmd, words)
			}
			return prepare(cmd, words)
		}
		root.SetArgs(args)
		root.SetOut(out)
		if args[0] == "top" { // its live view would go on reading the keys that are meant for the shell
			root.SetIn(strings.NewReader(""))
		}
		root.SetErr(errs)
		err := root.ExecuteContext(ctx)
		switch _, printed := errors.AsType[console.ExitCode](err); {
		case printed:
			return shell.ErrNo
		case err != nil && !understood:
			return shell.Misused(err)
		}
		return err
	}
}
