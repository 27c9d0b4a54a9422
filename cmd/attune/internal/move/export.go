package move

import (
	"bufio"
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/url"
	"strings"
	"sync"
	"time"

	"github.com/spf13/cobra"

	"github.com/attunekv/attune/client/admin"
	"github.com/attunekv/attune/cmd/attune/internal/connect"
	"github.com/attunekv/attune/cmd/attune/internal/console"
	"github.com/attunekv/attune/internal/access/namespace"
	"github.com/attunekv/attune/internal/files/snapshot"
	"github.com/attunekv/attune/internal/resource/sleep"
	"github.com/attunekv/attune/internal/servers/oldfleet"
)

// exporter copies a cluster to plain memcached servers.
type exporter struct {
	fleet *oldfleet.Fleet
	errs  io.Writer

	stored, skipped, refused int64
	missing                  int64 // items whose values the cluster has lost
	shortened                int64 // items whose full keys the cluster does not know

	mu      sync.Mutex // guards the rest
	changed map[string]bool
	flushed bool
	lost    error // why changes were missed
}

// NewExportCommand returns `attune export`.
func NewExportCommand() *cobra.Command {
	var at admin.Client
	var follow bool
	cmd := &cobra.Command{
		Use:   "export memcached://HOST:PORT[,HOST:PORT...]?hash=HOW",
		Short: "Copy all items to plain memcached servers",
		Long: `Export copies all items of the cluster, as of one moment, to plain memcached servers, so that you
can move back to them with a warm cache. Items keep their flags and their remaining time to live.

The option hash in the URL says how your clients choose a server, so that they find the items. It is
modula, ketama or ketama_weighted for libmemcached, pylibmc and php-memcached, or else gomemcache,
dalli, pymemcache, spymemcached, spymemcached_ketama, twemproxy, twemproxy_modula, jump,
mediawiki or php_memcache. docs/reference/hashes.md lists all.

For servers with TLS and a login, write memcacheds://USER@HOST:PORT?password_file=FILE&ca=FILE.
The login is that of memcached -Y, and not SASL.

With --follow, the command keeps running until you interrupt it. It deletes from the plain servers
each key that changes in the cluster after the moment of the copy. So your clients can move one
after the other, and find no outdated value.

If --server is an address with a namespace, or with &namespace=NAME in the URL, it copies only the
items of that namespace, without their prefix. It names and leaves out the items whose keys were
shortened because they exceed 250 bytes with the prefix.

The exit status is 1 if the cluster has lost the values of some items, if items were left out
because of their keys, or if the plain servers rejected or evicted items. It is 2 if the export did
not finish.`,
		Example: `  attune export 'memcached://10.0.0.7:11211,10.0.0.8:11211?hash=ketama' --follow`,
		Args:    cobra.ExactArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			ctx, stop := interruptible(cmd.Context())
			defer stop()
			fleet, err := oldfleet.Open(args[0])
			if err != nil {
				return err
			}
			defer fleet.Close()
			if fleet.AsksAll() {
				return errors.New("hash=any: export must know on which server clients look for a key: name their hash")
			}
			in, err := connect.Namespace(cmd)
			if err != nil {
				return err
			}
			if !in.Overlaps(fleet.Namespace) {
				return fmt.Errorf("the URL has the namespace %s, but this address has %s: name only one of them", fleet.Namespace.Name(), in.Name())
			}
			fleet.Namespace = cmp.Or(in, fleet.Namespace)
			fleet.AwaitNames(ctx)
			e := &exporter{fleet: fleet, errs: cmd.ErrOrStderr(), changed: make(map[string]bool)}
			return e.run(ctx, cmd.OutOrStdout(), &at, follow)
		},
	}
	connect.AddAdminFlags(cmd.Flags(), &at, "of the controller to copy from")
	cmd.Flags().BoolVar(&follow, "follow", false, "continue, and remove items that change")
	return cmd
}

func (e *exporter) run(ctx context.Context, out io.Writer, at *admin.Client, follow bool) error {
	var watching sync.WaitGroup
	defer watching.Wait()
	if follow {
		events, err := at.Get(ctx, "/watch", url.Values{"prefix": {string(e.fleet.Namespace)}})
		if err != nil {
			return err
		}
		defer events.Close()
		first := bufio.NewReader(events)
		if _, err := first.ReadString('\n'); err != nil { // from here on, changes are reported
			return err
		}
		watching.Go(func() { e.watch(first) })
	}
	evictions := e.watchEvictions(ctx)
	body, err := at.Get(ctx, "/snapshot", nil)
	if err != nil {
		return err
	}
	err = e.copy(ctx, body)
	_ = body.Close()
	fmt.Fprintf(out, "stored %d items; skipped %d that have expired, were invalidated or never filled; rejected %d\n", e.stored, e.skipped, e.refused)
	if err != nil {
		return fmt.Errorf("export incomplete, it can be repeated: %w", err)
	}
	warnMissing(e.errs, e.missing)
	e.warnAboutNamespace()
	evicted := evictions()
	if evicted > 0 {
		fmt.Fprintf(e.errs, "export incomplete: the plain servers evicted %d items meanwhile: give them more memory\n", evicted)
	}
	if follow {
		fmt.Fprintln(out, "following changes: move the clients, then interrupt this")
		for ctx.Err() == nil {
			if err := e.removeChanged(ctx); err != nil {
				return err
			}
			sleep.For(ctx, 10*time.Millisecond)
		}
	}
	if e.refused > 0 || e.missing > 0 || e.shortened > 0 || evicted > 0 {
		return console.ExitCode(1)
	}
	return nil
}

// warnAboutNamespace explains the result of copying one namespace. It prints nothing without a namespace.
func (e *exporter) warnAboutNamespace() {
	name := e.fleet.Namespace.Name()
	if name == "" {
		return
	}
	qualifyMissing(e.errs, e.missing, e.fleet.Namespace)
	if e.shortened > 0 {
		fmt.Fprintf(e.errs, "export incomplete: %d items were not copied, as their keys exceed 250 bytes with the namespace, and were shortened\n", e.shortened)
	}
	if e.stored+e.skipped+e.refused+e.shortened == 0 {
		fmt.Fprintf(e.errs, "attune: warning: found no item in the namespace %s: check its name with attune show\n", name)
	}
}

// watchEvictions is like the function [watchEvictions], but reports the sum over all plain servers.
func (e *exporter) watchEvictions(ctx context.Context) func() int64 {
	var all []func() int64
	for _, s := range e.fleet.Servers {
		all = append(all, watchCounter(func() (int64, bool) {
			n, err := s.Evictions(ctx)
			return n, err == nil
		}))
	}
	return func() (sum int64) {
		for _, evictions := range all {
			sum += evictions()
		}
		return sum
	}
}

// copy stores the items of a snapshot.
func (e *exporter) copy(ctx context.Context, from io.Reader) error {
	in, err := snapshot.NewReader(from)
	if err != nil {
		return err
	}
	var rec snapshot.Record
	var batch []oldfleet.Request
	for size := 0; ; {
		err := in.Next(&rec)
		complete := err != nil || len(batch) == restoreBatch || size > restoreBytes
		if len(batch) > 0 && complete {
			if err := e.send(ctx, batch); err != nil {
				return err
			}
			batch, size = batch[:0], 0
		}
		switch {
		case err == io.EOF:
			e.missing = in.Summary().Missing
			return nil
		case err != nil:
			return err
		}
		key, inside := e.fleet.Namespace.Cut(rec.Key)
		if !inside {
			continue
		}
		ttl := int64(0)
		if rec.Expires != 0 {
			ttl = (in.Header.Left(&rec, time.Now().UnixMilli()) + 999) / 1000
			if ttl > longestTTL {
				ttl += time.Now().Unix()
			}
		}
		expired, neverFilled := rec.Expires != 0 && ttl <= 0, rec.Leased && len(rec.Value) == 0
		if expired || rec.Stale || neverFilled {
			e.skipped++
			continue
		}
		if e.fleet.Namespace != "" && namespace.LooksShortened(rec.Key) { // clients would ask for the full key
			e.shortened++
			if e.shortened <= maxListed {
				fmt.Fprintf(e.errs, "not copied: %q\n", key)
			}
			continue
		}
		r := oldfleet.Request{Verb: oldfleet.Set, Key: bytes.Clone(key), Item: oldfleet.Item{Value: bytes.Clone(rec.Value), Flags: rec.Flags, TTL: ttl}}
		e.fleet.Pick(key, func(s *oldfleet.Server) {
			r.Server = s
			batch = append(batch, r)
		})
		size += len(rec.Value)
	}
}

// send executes requests, and retries while a server does not respond.
func (e *exporter) send(ctx context.Context, batch []oldfleet.Request) error {
	for start := time.Now(); ; {
		oldfleet.Do(batch)
		var again []oldfleet.Request
		var failed error
		var failedAt *oldfleet.Server
		for i := range batch {
			switch r := &batch[i]; {
			case errors.Is(r.Err, oldfleet.ErrTooOld):
				return fmt.Errorf("%s: %w", r.Server.Addr, r.Err)
			case errors.Is(r.Err, oldfleet.ErrRefused):
				e.refused++
				if e.refused <= maxListed {
					fmt.Fprintf(e.errs, "rejected: %q: %v\n", r.Key, r.Err)
				}
			case r.Err != nil:
				failed, failedAt = r.Err, r.Server
				again = append(again, *r)
			case r.Verb == oldfleet.Set:
				e.stored++
			}
		}
		if failed == nil {
			return nil
		}
		if time.Since(start) > retryTimeout {
			return cmp.Or(failedAt.CheckAccess(ctx), failed) // the requests to a server that is down fail without a cause
		}
		batch = again
		if !sleep.For(ctx, restorePause) {
			return context.Cause(ctx)
		}
	}
}

// watch records the keys that change.
func (e *exporter) watch(events *bufio.Reader) {
	for {
		line, err := events.ReadString('\n')
		data, ok := strings.CutPrefix(line, "data: ")
		if err == nil && !ok {
			continue
		}
		var ev struct {
			Key    string
			KeyB64 []byte `json:"key_base64"`
			Verb   string
			Lost   uint64
		}
		if err == nil {
			err = json.Unmarshal([]byte(data), &ev)
		}
		if err == nil && ev.Lost > 0 {
			err = fmt.Errorf("%d changes were missed", ev.Lost)
		}
		e.mu.Lock()
		if err != nil {
			e.lost = err
			e.mu.Unlock()
			return
		}
		switch ev.Verb {
		case "evict", "expire":
		case "flush":
			e.flushed = true
		default:
			e.changed[ev.Key+string(ev.KeyB64)] = true
		}
		e.mu.Unlock()
	}
}

// removeChanged removes the items that have changed since they were copied.
func (e *exporter) removeChanged(ctx context.Context) error {
	e.mu.Lock()
	changed, flushed, lost := e.changed, e.flushed, e.lost
	e.changed, e.flushed = make(map[string]bool), false
	e.mu.Unlock()
	if lost != nil && ctx.Err() == nil {
		return fmt.Errorf("the plain servers may have outdated values, flush them and start again: %w", lost)
	}
	var batch []oldfleet.Request
	if flushed {
		for _, s := range e.fleet.Servers {
			batch = append(batch, oldfleet.Request{Server: s, Verb: oldfleet.Flush})
		}
	}
	for stored := range changed {
		if key, inside := e.fleet.Namespace.Cut([]byte(stored)); inside {
			e.fleet.Pick(key, func(s *oldfleet.Server) {
				batch = append(batch, oldfleet.Request{Server: s, Verb: oldfleet.Delete, Key: key})
			})
		}
	}
	before := e.refused
	if err := e.send(ctx, batch); err != nil || e.refused == before {
		return err
	}
	return errors.New("the plain servers have outdated values: they refused to remove them")
}
