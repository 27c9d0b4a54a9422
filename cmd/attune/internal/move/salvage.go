package move

import (
	"fmt"
	"io"
	"sync"

	"github.com/spf13/cobra"

	"github.com/attunekv/attune/controller"
)

func newSalvageCommand(release string) *cobra.Command {
	var backend string
	cmd := &cobra.Command{
		Use:   "salvage DIR FILE",
		Short: "Recover the intact items of a damaged data directory",
		Long: `Salvage recovers all intact items of DIR, a data directory that no controller uses, and writes
them to FILE, a snapshot for attune snapshot inspect and restore. It does not change DIR. It needs
memory for all items.

A controller never deletes data files that it stops using. It moves them to corrupt-TIME (damaged)
or unproven-TIME (the machine stopped before they were written) in its data directory: these are
the directories for salvage. In a cluster the other controllers have the data. A single controller
continues with the data before the first damage. Salvage also reads what follows, so it may return
an older value of a key whose last write is in the damaged part, and keys whose deletion is there.
Restore with --keep to preserve newer items.

With pebble, DIR may also be the directory of the backend. Values are read from its tables, also
from those of a damaged store that was moved to corrupt-TIME there; its data directory says which
of them are current. If that is not below the directory of the backend, name the backend with
--backend.

Damaged parts are reported on standard error. With memcached, items whose values are only in the
backend are counted as missing.`,
		Example: `  attune snapshot salvage /var/lib/attune/corrupt-20260102T030405.000000Z rest.snap
  attune snapshot restore rest.snap --keep --server 127.0.0.1:8000`,
		Args: cobra.ExactArgs(2),
		RunE: func(cmd *cobra.Command, args []string) error {
			return salvage(cmd, args[0], backend, args[1], release)
		},
	}
	cmd.Flags().StringVar(&backend, "backend", "", "the backend of that controller, if it is pebble: pebble:///dir")
	return cmd
}

func salvage(cmd *cobra.Command, dir, backend, file, release string) error {
	ctx, stop := interruptible(cmd.Context())
	defer stop()
	from, to := io.Pipe()
	var written sync.WaitGroup
	written.Go(func() {
		to.CloseWithError(controller.Salvage(ctx, dir, backend, release, to, func(damages []string) {
			for _, damage := range damages {
				fmt.Fprintln(cmd.ErrOrStderr(), damage)
			}
		}))
	})
	defer written.Wait()
	defer from.Close()
	_, err := saveFrom(cmd, from, file, file) // missing items are expected here
	return err
}
