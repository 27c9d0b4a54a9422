package main

import (
	"context"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/attunekv/attune/client/admin"
	"github.com/attunekv/attune/client/shell"
	"github.com/attunekv/attune/cmd/attune/internal/connect"
	"github.com/attunekv/attune/cmd/attune/internal/settings"
	"github.com/attunekv/attune/lab/bench"
	"github.com/attunekv/attune/lab/verify"
)

// completeTimeout limits the query for the members in a completion. Only tests change it.
var completeTimeout = 300 * time.Millisecond

// complete registers the possible values of flags and arguments for shell completion (attune completion).
func complete(root *cobra.Command) {
	levels := []string{"linearizable", "sequential", "causal", "eventual"}
	for name, flags := range map[string]map[string][]string{
		"serve": {
			"consistency": levels, "sync": settings.Words("sync"), "backend": {"embedded", "memcached://", "valkey://", "pebble:///"},
			"log-level": settings.Words("log-level"), "log-format": settings.Words("log-format"), "admin-tls": settings.Words("admin-tls"), "peer-tls": settings.Words("peer-tls"), "after-leave": settings.Words("after-leave"),
		},
		"verify": {
			"level": levels, "store": {"embedded", "memcached", "pebble"},
			"faults": append([]string{"all", "none"}, verify.Faults()...), "workloads": verify.Workloads(),
		},
		"snapshot salvage": {"backend": {"pebble:///"}},
		"bench":            {"protocol": {"text", "meta", "binary"}, "dist": {"uniform", "zipf"}, "output": bench.Formats},
	} {
		cmd, _, err := root.Find(strings.Fields(name))
		for flag, values := range flags {
			if err == nil {
				err = cmd.RegisterFlagCompletionFunc(flag, completeList(func(*cobra.Command) []string { return values }))
			}
		}
		if err != nil {
			panic(err) // a flag or command in this table does not exist
		}
	}
	completeMembers(root)
	for _, c := range shell.Commands() {
		if cmd, _, err := root.Find([]string{c.Name}); err == nil && cmd.DisableFlagParsing {
			cmd.ValidArgsFunction = completeLine(c.Name)
		}
	}
	if cli, _, err := root.Find([]string{"cli"}); err == nil {
		cli.ValidArgsFunction = completeLine()
	}
}

// completeLine returns a function that completes a command line as attune's shell does. The words in before are
// put in front of the arguments.
func completeLine(before ...string) cobra.CompletionFunc {
	return func(cmd *cobra.Command, args []string, begun string) (all []string, how cobra.ShellCompDirective) {
		if len(before) == 0 && len(args) > 0 {
			if own, _, err := cmd.Root().Find(args[:1]); err == nil && !own.DisableFlagParsing && shell.Complete(args[0]) != nil {
				_ = connect.UseConfig(cmd) // if the file cannot be read, the default address is queried
				return completeOperator(cmd.Context(), selected(cmd.Flags()), append(slices.Clone(args), begun)), cobra.ShellCompDirectiveNoFileComp
			}
		}
		for _, line := range shell.Complete(strings.Join(slices.Concat(before, args, []string{begun}), " ")) {
			line = strings.TrimSpace(line)
			all = append(all, line[strings.LastIndex(line, " ")+1:])
		}
		return all, cobra.ShellCompDirectiveNoFileComp // keys are not files
	}
}

// selected returns the controller that the flags of attune cli select.
func selected(f *pflag.FlagSet) shell.Target {
	o := shell.Options{Admin: f.Lookup("admin").Value.String()}
	o.Token, o.TLS = connect.CredentialFiles(f)
	o.Servers, _ = f.GetStringSlice("server")        // the flag exists
	o.Access, _ = connect.ClientAccess(f, o.Servers) // without a password, there is nothing to complete
	return shell.Target{Server: o.Servers[0], Admin: func() (*admin.Client, error) {
		ctx, cancel := context.WithTimeout(context.Background(), completeTimeout)
		defer cancel()
		return shell.FindAdmin(ctx, o)
	}}
}

// targetKey is the context key for the [shell.Target] of a completion.
type targetKey struct{}

// completeOperator completes an operator's command in attune's shell, for the controller at. It runs the same
// cobra completion that system shells use.
func completeOperator(ctx context.Context, at shell.Target, words []string) (all []string) {
	var out strings.Builder
	root := newRootCommand()
	root.SetArgs(append([]string{cobra.ShellCompNoDescRequestCmd}, words...))
	root.SetOut(&out)
	root.SetErr(io.Discard)
	if root.ExecuteContext(context.WithValue(ctx, targetKey{}, at)) != nil {
		return nil
	}
	for line := range strings.Lines(out.String()) {
		if !strings.HasPrefix(line, ":") { // a directive for the shell
			all = append(all, strings.TrimSpace(line))
		}
	}
	return all
}

// completeMembers completes names of controllers for all flags and arguments that accept them.
func completeMembers(cmd *cobra.Command) {
	for _, flag := range []string{"controller", "to"} {
		if cmd.Flags().Lookup(flag) != nil || cmd.PersistentFlags().Lookup(flag) != nil {
			_ = cmd.RegisterFlagCompletionFunc(flag, completeList(members)) // the flag exists
		}
	}
	if strings.Contains(cmd.Use, " NAMES") || strings.Contains(cmd.Use, "[NAME]") {
		names := completeList(members)
		cmd.ValidArgsFunction = func(cmd *cobra.Command, args []string, begun string) ([]string, cobra.ShellCompDirective) {
			if len(args) > 0 {
				return nil, cobra.ShellCompDirectiveNoFileComp
			}
			return names(cmd, args, begun)
		}
	}
	for _, sub := range cmd.Commands() {
		completeMembers(sub)
	}
}

// completeList completes a value, or a comma-separated list of values.
func completeList(values func(cmd *cobra.Command) []string) cobra.CompletionFunc {
	return func(cmd *cobra.Command, _ []string, begun string) (all []string, how cobra.ShellCompDirective) {
		how = cobra.ShellCompDirectiveNoFileComp
		before := begun[:strings.LastIndex(begun, ",")+1]
		for _, v := range values(cmd) {
			if slices.Contains(strings.Split(before, ","), v) || !strings.HasPrefix(before+v, begun) {
				continue
			}
			all = append(all, before+v)
			if strings.HasSuffix(v, "/") { // an address follows
				how |= cobra.ShellCompDirectiveNoSpace
			}
		}
		return all, how
	}
}

// members returns the names of all members, as reported by the controller that the flags of cmd select. It
// returns nil if that controller does not respond in time.
func members(cmd *cobra.Command) (names []string) {
	ctx, cancel := context.WithTimeout(context.Background(), completeTimeout)
	defer cancel()
	f := cmd.Flags()
	at := new(admin.Client)
	if target, ok := cmd.Context().Value(targetKey{}).(shell.Target); ok && !f.Changed("server") && !f.Changed("admin") {
		its, err := target.Admin()
		if err != nil {
			return nil
		}
		at.Addr, at.TokenFile, at.TLS = its.Addr, its.TokenFile, its.TLS // target.Admin has its own timeout
	} else {
		if connect.UseConfig(cmd) != nil || connect.FindAdmin(ctx, cmd) != nil {
			return nil
		}
		at.TokenFile, at.TLS = connect.CredentialFiles(f)
		if addr := f.Lookup("admin"); addr != nil {
			at.Addr = addr.Value.String()
		}
	}
	v, err := connect.QuerySummary(ctx, at)
	if err != nil {
		return nil
	}
	for _, m := range v.Members {
		if !gone(&m) {
			names = append(names, m.Name)
		}
	}
	if len(names) == 0 {
		names = []string{v.Name}
	}
	return names
}
