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
		Long: `Salvage reads all intact items from DIR, a data directory that no controller uses, and writes them
to the snapshot FILE. You can then load FILE with attune snapshot restore, or check it with attune
snapshot inspect. The command does not change DIR, and needs enough memory for all items.

A controller never deletes data files that it stops using. It moves them to a directory within its
data-dir: corrupt-TIME if they are damaged, or unproven-TIME if the machine stopped before they were
written. Pass such a directory as DIR. In a cluster, the other controllers still hold the data, but
a single controller starts empty.

Salvage reads around the damage. So it may return an older value of a key whose last write is in
the damaged part, or a key whose deletion is there. Restore with --keep to preserve newer items.

With the backend pebble, DIR may also be the directory of the backend. Values are then read from its
tables, including the tables of a damaged store that was moved to corrupt-TIME there. The data
directory says which values are current. If it is not below the directory of the backend, name the
backend with --backend.

Damaged parts are reported on standard error. With the backend memcached, items whose values are
only in the backend are counted as missing.`,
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
