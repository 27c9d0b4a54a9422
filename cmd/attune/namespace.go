package main

import (
	"strings"

	"github.com/spf13/cobra"

	"github.com/attunekv/attune/cmd/attune/internal/connect"
)

// checkNamespace refuses a command that uses the admin API in place of an address with a namespace, unless the command
// is known to be safe there. So a new command cannot reach the keys of other applications by an oversight.
func checkNamespace(cmd *cobra.Command, args []string) error {
	usesAdminAPI := cmd.Flags().Lookup("controller") != nil
	if !usesAdminAPI || isSafeInNamespace(cmd, args) {
		return nil
	}
	in, err := connect.Namespace(cmd)
	if err != nil {
		return err
	}
	return connect.OutsideNamespace(cmd, in)
}

func isSafeInNamespace(cmd *cobra.Command, args []string) bool {
	switch strings.TrimPrefix(cmd.CommandPath(), "attune ") {
	case "export", "snapshot save": // they keep to the namespace
		return true
	case "show shards", "show hashing", "show keyspaces", "keyspace", "leader", "fault", "fault list": // they print no key, and change nothing
		return true
	case "join":
		return len(args) == 0
	}
	return false
}
