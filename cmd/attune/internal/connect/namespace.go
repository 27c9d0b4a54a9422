package connect

import (
	"context"
	"fmt"

	"github.com/spf13/cobra"

	"github.com/attunekv/attune/client"
	"github.com/attunekv/attune/client/shell"
	"github.com/attunekv/attune/cmd/attune/internal/settings"
	"github.com/attunekv/attune/internal/access/namespace"
)

// shellKey is the context key for the [shell.Target] of a command.
type shellKey struct{}

// InShell records that cmd addresses the current controller of a shell, and not one that its own flags name.
func InShell(cmd *cobra.Command, at shell.Target) {
	cmd.SetContext(context.WithValue(cmd.Context(), shellKey{}, at))
}

// Namespace returns the namespace of the address for clients that a command with [AddAdminFlags] was given. It is empty
// if that address has none, or if the command was given only an admin address. The user of an application has its namespace at any
// address. Namespace fails if it cannot tell.
func Namespace(cmd *cobra.Command) (namespace.Prefix, error) {
	if at, ok := cmd.Context().Value(shellKey{}).(shell.Target); ok {
		return prefixOf(at.Namespace())
	}
	f := cmd.Flags()
	if !f.Changed("server") { // the address from a configuration file is one without a namespace
		return namespace.OfUser(f.Lookup("user").Value.String()), nil
	}
	o := shell.Options{Servers: settings.List(f.Lookup("server").Value.String()), Admin: f.Lookup("admin").Value.String(), ServersNamed: true}
	o.Token, o.TLS = CredentialFiles(f)
	var err error
	o.Access, err = ClientAccess(f, o.Servers)
	if err != nil {
		return "", err
	}
	awaitServer(cmd.Context(), f)
	return prefixOf(shell.FindNamespace(cmd.Context(), o))
}

// NamespaceAt returns the namespace at the first of servers that can be reached, which may be empty.
func NamespaceAt(ctx context.Context, access client.Access, servers ...string) (namespace.Prefix, error) {
	return prefixOf(shell.FindNamespace(ctx, shell.Options{Servers: servers, Access: access}))
}

// prefixOf converts the results of [shell.FindNamespace].
func prefixOf(name string, err error) (namespace.Prefix, error) {
	if name == "" || err != nil {
		return "", err
	}
	return namespace.Parse(name)
}

// OutsideNamespace returns the error of a command that concerns all keys, and was given an address with the namespace in.
// It returns nil if in is empty.
func OutsideNamespace(cmd *cobra.Command, in namespace.Prefix) error {
	if in == "" {
		return nil
	}
	return fmt.Errorf("this address or login has the namespace %s, but %s concerns the whole cluster: give an address and a user without a namespace, or only --admin", in.Name(), cmd.CommandPath())
}
