package main

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"syscall"

	"github.com/spf13/cobra"
)

// newOperatorCommand returns `attune operator`. The operator is a program of its own, as the
// libraries of Kubernetes would more than double the size and the build time of this one.
func newOperatorCommand() *cobra.Command {
	return &cobra.Command{
		Use:   "operator [COMMAND]",
		Short: "Run the Kubernetes operator",
		Long: `Operator runs a cluster for each resource of the kind Attune in its Kubernetes namespace. It
executes the program attune-operator, which must be in the same directory as attune. Released images
contain that program, and make operator builds it. See docs/topics/kubernetes.md.`,
		DisableFlagParsing: true,
		RunE: func(cmd *cobra.Command, args []string) error {
			self, err := os.Executable()
			if err != nil {
				return err
			}
			program := filepath.Join(filepath.Dir(self), "attune-operator")
			err = syscall.Exec(program, append([]string{program}, args...), os.Environ())
			switch {
			case slices.Contains(args, "--help") || slices.Contains(args, "-h"):
				return cmd.Help()
			case errors.Is(err, fs.ErrNotExist):
				return fmt.Errorf("%s is missing: use a released image, build one with --build-arg OPERATOR=yes, or run make operator", program)
			}
			return fmt.Errorf("execute %s: %w", program, err)
		},
	}
}
