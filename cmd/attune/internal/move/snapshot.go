package move

import (
	"bufio"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/signal"
	"path/filepath"
	"slices"
	"strconv"
	"sync"
	"syscall"
	"time"

	"github.com/dustin/go-humanize"
	"github.com/spf13/cobra"

	"github.com/attunekv/attune/client/admin"
	"github.com/attunekv/attune/cmd/attune/internal/connect"
	"github.com/attunekv/attune/cmd/attune/internal/console"
	"github.com/attunekv/attune/internal/access/namespace"
	"github.com/attunekv/attune/internal/files/snapshot"
	"github.com/attunekv/attune/internal/files/storedir"
	"github.com/attunekv/attune/internal/files/userinput"
	"github.com/attunekv/attune/internal/resource/sleep"
)

// NewSnapshotCommand returns `attune snapshot`. release is the version that salvaged snapshots record.
func NewSnapshotCommand(release string) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "snapshot",
		Short: "Save all items of a cluster to a file, and restore them",
		Long: `A snapshot is a file with all items of a cluster, as they were at one moment. Use it as a backup, or
to move your items to another cluster, consistency level or backend.

The file contains the keys, values, flags and expiration times, and is protected by checksums. It
contains no versions or cas uniques, because these are valid only in their own cluster.`,
		Args: cobra.NoArgs,
	}
	cmd.AddCommand(newSaveCommand(), newRestoreCommand(), newInspectCommand(), newSalvageCommand(release))
	return cmd
}

func newSaveCommand() *cobra.Command {
	var at admin.Client
	var rate string
	cmd := &cobra.Command{
		Use:   "save FILE",
		Short: "Save all items as of one moment",
		Long: `Save writes all items, as of one moment, to FILE. If FILE is -, it writes them to standard output.
The cluster keeps serving. The snapshot is as current as a read at the level of the cluster. For
example, at linearizable it contains every write that was acknowledged before the command began.

If --server is an address with a namespace, FILE gets only the items of that namespace, with their
prefix.

FILE appears only when it is complete, its checksums are verified, and it is on disk. If the values
of some items are lost in all backends, the remaining items are saved to FILE.incomplete. FILE then
stays as it was, and the exit status is 1. After any other failure, the status is 2.

If an item is overwritten before it was sent, the controller keeps the old item in memory until
then. The save fails if these items exceed a limit that grows with memory-limit: 64 MiB at 1 GiB,
and at most 256 MiB. A controller sends one snapshot at a time. After a restart of all controllers,
the save can fail if the backend cannot list its keys, as with memcached before 1.6.9, or with
servers behind twemproxy.`,
		Example: `  attune snapshot save backup.snap
  attune snapshot save --admin 10.0.0.2:9090 --rate 20MiB - | zstd > backup.snap.zst`,
		Args: cobra.ExactArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			ctx, stop := interruptible(cmd.Context())
			defer stop()
			var perSecond int64
			if rate != "" {
				var err error
				perSecond, err = userinput.Size(rate)
				if err != nil {
					return fmt.Errorf("--rate: %w", err)
				}
				if perSecond < minRate {
					return fmt.Errorf("--rate must be at least %s, such as 20MiB, not %q", humanize.IBytes(minRate), rate)
				}
			}
			return save(ctx, cmd, &at, args[0], perSecond)
		},
	}
	connect.AddAdminFlags(cmd.Flags(), &at, "of the controller to save from")
	cmd.Flags().StringVar(&rate, "rate", "", "limit in bytes per second, such as 20MiB (default: none)")
	return cmd
}

// minRate is the lowest --rate, in bytes per second. The controller would time out on a slower reader.
const minRate = 64 << 10

// interruptible returns a context that ends with ctx or the first signal; a second one ends the
// process.
func interruptible(ctx context.Context) (context.Context, func()) {
	ctx, stop := signal.NotifyContext(ctx, os.Interrupt, syscall.SIGTERM)
	context.AfterFunc(ctx, stop)
	return ctx, stop
}

func save(ctx context.Context, cmd *cobra.Command, at *admin.Client, file string, rate int64) error {
	in, err := connect.Namespace(cmd)
	if err != nil {
		return err
	}
	body, err := at.Get(ctx, "/snapshot", nil)
	if err != nil {
		return err
	}
	defer body.Close()
	var from io.Reader = body
	if rate > 0 {
		from = &slowReader{ctx: ctx, r: from, rate: rate}
	}
	if in != "" {
		fmt.Fprintf(cmd.ErrOrStderr(), "saving only the namespace %s of this address\n", in.Name())
		filtered, w := io.Pipe()
		var filtering sync.WaitGroup
		all := from
		filtering.Go(func() { w.CloseWithError(copyNamespace(w, all, in)) })
		defer filtering.Wait()
		defer body.Close() // after a failure, the filter may wait at either end
		defer filtered.Close()
		from = filtered
	}
	sum, err := saveFrom(cmd, from, file, file+".incomplete")
	if err != nil {
		return err
	}
	qualifyMissing(cmd.ErrOrStderr(), sum.missing, in)
	return sum.status()
}

// copyNamespace writes a snapshot with those items of another snapshot that are in a namespace. If it fails, the new
// snapshot has no end, so that no reader takes it for complete.
func copyNamespace(to io.Writer, from io.Reader, in namespace.Prefix) error {
	all, err := snapshot.NewReader(from)
	if err != nil {
		return err
	}
	out, err := snapshot.NewWriter(to, &all.Header)
	if err != nil {
		return err
	}
	sum, err := summarize(all, func(rec *snapshot.Record) error {
		if !in.Contains(rec.Key) {
			return nil
		}
		return out.Add(rec)
	})
	if err != nil {
		return err
	}
	return out.Close(sum.missing)
}

// saveFrom saves a snapshot while reading it: to file, or to incomplete if it lacks items.
func saveFrom(cmd *cobra.Command, from io.Reader, file, incomplete string) (*contents, error) {
	out := cmd.OutOrStdout()
	if file == "-" {
		sum, err := copyVerified(from, out)
		if err == nil {
			warnMissing(cmd.ErrOrStderr(), sum.missing)
		}
		return sum, err
	}
	// The temporary file is in the same directory as file, so that it can be renamed. Its name is random, as
	// several processes may be saving to the same file.
	temp, err := os.CreateTemp(filepath.Dir(file), filepath.Base(file)+".*.part")
	if err != nil {
		return nil, err
	}
	sum, err := copyVerified(from, temp)
	if err == nil {
		err = temp.Sync()
	}
	target := file
	if err == nil && sum.missing > 0 {
		target = incomplete
	}
	err = errors.Join(err, temp.Close())
	if err == nil {
		err = os.Rename(temp.Name(), target)
	}
	if err != nil {
		return nil, errors.Join(fmt.Errorf("nothing was saved: %w", err), os.Remove(temp.Name()))
	}
	if err := storedir.Sync(filepath.Dir(file)); err != nil {
		return nil, fmt.Errorf("saved, but possibly not durable after a power failure: %w", err)
	}
	fmt.Fprintf(out, "saved %d items, %s\n", sum.items, humanize.IBytes(uint64(sum.file)))
	warnMissing(cmd.ErrOrStderr(), sum.missing)
	if target != file {
		fmt.Fprintf(cmd.ErrOrStderr(), "The incomplete snapshot is in %s; %s was not written.\n", target, file)
	}
	return sum, nil
}

// warnMissing reports the items that a snapshot lacks, if any.
func warnMissing(errs io.Writer, missing int64) {
	if missing > 0 {
		fmt.Fprintf(errs, "%d items are missing: neither the backend nor another controller had their values.\n", missing)
	}
}

// qualifyMissing follows warnMissing in a command that keeps to a namespace. It prints nothing if in is empty.
func qualifyMissing(errs io.Writer, missing int64, in namespace.Prefix) {
	if missing > 0 && in != "" {
		fmt.Fprintf(errs, "That number covers the whole cluster: the missing items may belong to other namespaces than %s.\n", in.Name())
	}
}

// status returns the result of a command that has read the whole snapshot: exit status 1 if the snapshot lacks items.
func (sum *contents) status() error {
	if sum.missing > 0 {
		return console.ExitCode(1)
	}
	return nil
}

// copyVerified copies a snapshot, and returns an error if it is damaged or truncated. Even then it writes all
// bytes that it has read, because the reason for the failure is at their end.
func copyVerified(from io.Reader, to io.Writer) (sum *contents, err error) {
	buffered := bufio.NewWriterSize(to, 256<<10)
	in, err := snapshot.NewReader(io.TeeReader(from, buffered))
	if err == nil {
		sum, err = summarize(in, func(*snapshot.Record) error { return nil })
	}
	return sum, errors.Join(err, buffered.Flush())
}

// slowReader reads at most rate bytes per second.
type slowReader struct {
	ctx   context.Context
	r     io.Reader
	rate  int64
	began time.Time
	n     int64
}

func (s *slowReader) Read(b []byte) (int, error) {
	if s.began.IsZero() {
		s.began = time.Now()
	}
	n, err := s.r.Read(b[:min(int64(len(b)), max(s.rate/10, 1))])
	s.n += int64(n)
	due := time.Duration(float64(s.n) / float64(s.rate) * float64(time.Second))
	if !sleep.For(s.ctx, due-time.Since(s.began)) {
		return n, context.Cause(s.ctx)
	}
	return n, err
}

// contents is the summary of a snapshot.
type contents struct {
	items, bytes, file int64 // number of items, bytes of keys and values, and size of the file
	expiring, expired  int64
	stale              int64
	missing            int64
	biggest            []biggest // in descending order of size
}

type biggest struct {
	key  string
	size int
}

// maxBiggest is the number of biggest items that are shown.
const maxBiggest = 10

// summarize reads a snapshot to its end, calls each for every record, and returns the summary.
func summarize(in *snapshot.Reader, each func(*snapshot.Record) error) (*contents, error) {
	sum := &contents{}
	now := time.Now().UnixMilli()
	var rec snapshot.Record
	for {
		err := in.Next(&rec)
		if err == io.EOF {
			break
		}
		if err == nil {
			err = each(&rec)
		}
		if err != nil {
			return sum, err
		}
		sum.add(in, &rec, now)
	}
	sum.file, sum.missing = in.Offset(), in.Summary().Missing
	return sum, nil
}

func (sum *contents) add(in *snapshot.Reader, rec *snapshot.Record, now int64) {
	sum.items++
	sum.bytes += int64(len(rec.Key) + len(rec.Value))
	if rec.Stale {
		sum.stale++
	}
	if rec.Expires != 0 {
		sum.expiring++
		if in.Header.Left(rec, now) <= 0 {
			sum.expired++
		}
	}
	n := len(sum.biggest)
	if n == maxBiggest && len(rec.Value) <= sum.biggest[n-1].size {
		return
	}
	at, _ := slices.BinarySearchFunc(sum.biggest, len(rec.Value), func(b biggest, size int) int { return cmp.Compare(size, b.size) })
	sum.biggest = slices.Insert(sum.biggest, at, biggest{string(rec.Key), len(rec.Value)})
	sum.biggest = sum.biggest[:min(n+1, maxBiggest)]
}

func newInspectCommand() *cobra.Command {
	var list bool
	cmd := &cobra.Command{
		Use:   "inspect FILE",
		Short: "Verify a snapshot and print a summary",
		Long: `Inspect verifies the checksums of a snapshot, and prints a summary. It needs no cluster. If FILE is
-, it reads standard input. The exit status is 0 if the snapshot is complete, 1 if it lacks items
whose values were lost when it was saved, and 2 if it is damaged.

With --list, it prints one line for each item instead, in no particular order. Tabs separate the
fields: the key, quoted as in Go; the length of the value; the flags; the expiration time in unix
milliseconds, or 0 for never; and the word stale if the item was invalidated.`,
		Args: cobra.ExactArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			return withSnapshot(cmd, args[0], func(in *snapshot.Reader, _ *os.File) error {
				if list {
					return listItems(cmd.OutOrStdout(), cmd.ErrOrStderr(), in)
				}
				return inspect(cmd.OutOrStdout(), in)
			})
		},
	}
	cmd.Flags().BoolVar(&list, "list", false, "print one line per item")
	return cmd
}

// withSnapshot opens the snapshot called name ("-" is standard input) and calls fn with it. fn's argument file
// is nil if the snapshot cannot be read twice.
func withSnapshot(cmd *cobra.Command, name string, fn func(in *snapshot.Reader, file *os.File) error) error {
	from := cmd.InOrStdin()
	var file *os.File
	if name != "-" {
		f, err := os.Open(name)
		if err != nil {
			return err
		}
		defer f.Close()
		from = f
		if st, err := f.Stat(); err == nil && st.Mode().IsRegular() {
			file = f
		}
	}
	in, err := snapshot.NewReader(from)
	if err == nil {
		err = fn(in, file)
	}
	if err != nil {
		return fmt.Errorf("%s: %w", name, err)
	}
	return nil
}

func inspect(w io.Writer, in *snapshot.Reader) error {
	sum, err := summarize(in, func(*snapshot.Record) error { return nil })
	if err != nil {
		return err
	}
	h := &in.Header
	fmt.Fprintf(w, "saved from %s, %s, at %s, by attune %s\n", h.Node, h.Level, time.UnixMilli(h.Time).UTC().Format(time.RFC3339), h.Software)
	fmt.Fprintf(w, "items %d, %d bytes of keys and values; file size %d bytes\n", sum.items, sum.bytes, sum.file)
	fmt.Fprintf(w, "with expiry %d, of which %d have expired; invalidated %d; missing %d\n", sum.expiring, sum.expired, sum.stale, sum.missing)
	for _, b := range sum.biggest {
		fmt.Fprintf(w, "largest: %d bytes, %q\n", b.size, b.key)
	}
	verdict := "the snapshot is complete"
	if sum.missing > 0 {
		verdict = fmt.Sprintf("the snapshot is undamaged, but lacks %d items", sum.missing)
	}
	if _, err := fmt.Fprintln(w, verdict); err != nil {
		return err
	}
	return sum.status()
}

func listItems(w, errs io.Writer, in *snapshot.Reader) error {
	out := bufio.NewWriter(w)
	var line []byte
	sum, err := summarize(in, func(rec *snapshot.Record) error {
		expires := rec.Expires
		if expires != 0 {
			expires += in.Header.Time - in.Header.Clock
		}
		line = strconv.AppendQuote(line[:0], string(rec.Key))
		line = fmt.Appendf(line, "\t%d\t%d\t%d", len(rec.Value), rec.Flags, expires)
		if rec.Stale {
			line = append(line, "\tstale"...)
		}
		_, err := out.Write(append(line, '\n'))
		return err
	})
	if err := errors.Join(err, out.Flush()); err != nil {
		return err
	}
	warnMissing(errs, sum.missing)
	return sum.status()
}
