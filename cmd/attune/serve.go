package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"os/signal"
	"runtime"
	"syscall"
	"time"

	"github.com/spf13/cobra"
	"go.uber.org/zap"

	"github.com/attunekv/attune/cmd/attune/internal/settings"
	"github.com/attunekv/attune/controller"
	"github.com/attunekv/attune/internal/files/filewatch"
	"github.com/attunekv/attune/internal/resource/heaplimit"
	"github.com/attunekv/attune/internal/resource/limits"
	"github.com/attunekv/attune/internal/resource/threads"
	"github.com/attunekv/attune/internal/resource/timeslice"
)

func newServeCommand() *cobra.Command {
	var checkOnly bool
	cmd := &cobra.Command{
		Use:   "serve",
		Short: "Start a controller",
		Long: `Serve starts a controller, which is one process of a cluster. Any memcache client can talk to it.
Without flags, it serves alone, at 127.0.0.1:8000.

Every flag is also a key of the --config file, and an environment variable. For example,
--memory-limit is also ATTUNE_MEMORY_LIMIT. A flag overrides the variable, which overrides the file,
which overrides the default. The file config.ini explains each setting at length.

On SIGTERM or Ctrl-C, the controller accepts no more connections, answers the commands that it has
received, and exits. A second signal makes it exit at once.

The controller reads the --config file again when the file changes, and on SIGHUP. Limits, timeouts,
the log level, and the servers and options of a memcached backend then take effect at once. The log
lists the changes that need a restart. If anything in the file is invalid, nothing changes. GET
/config at the admin address shows the settings in use.

With --check, the command only validates the settings and the files that they name. That also works
while the controller runs. Run it as the user of the controller.`,
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			read := func() (settings.Settings, error) { return settings.Load(cmd.Flags(), os.Environ()) }
			s, err := read()
			if err != nil {
				return err
			}
			if checkOnly {
				return checkSettings(cmd, settings.Fitted(s))
			}
			return serve(s, read, nil, nil)
		},
	}
	settings.AddFlags(cmd.Flags())
	cmd.Flags().BoolVar(&checkOnly, "check", false, "validate the settings and the files that they name, and exit")
	cmd.Flags().SortFlags = false
	return cmd
}

// checkSettings is `attune serve --check`.
func checkSettings(cmd *cobra.Command, s settings.Settings) error {
	fileWarnings, err := controller.Check(s.Config)
	if err != nil {
		return err
	}
	if err := s.CheckKeyspaces(); err != nil {
		return err
	}
	for _, warning := range append(s.Warnings, fileWarnings...) {
		fmt.Fprintln(cmd.ErrOrStderr(), "attune: warning:", warning)
	}
	_, err = fmt.Fprintln(cmd.OutOrStdout(), "the settings and their files are valid")
	return err
}

// sameSignal is the time after a signal during which a second signal counts as a duplicate. timeout(1) sends
// its signal both to the process and to its group, and a terminal has the same effect if there is a wrapper
// process.
const sameSignal = 200 * time.Millisecond

// serve runs a controller until it is stopped. read reads the settings again. stopSignals stop it as SIGTERM does.
// listening, if not nil, is called with the listen addresses once the controller serves clients.
func serve(s settings.Settings, read func() (settings.Settings, error), stopSignals []os.Signal, listening func(addrs []string)) error {
	if err := s.CheckKeyspaces(); err != nil {
		return err
	}
	s = settings.Fitted(s)
	signals := make(chan os.Signal, 2)
	signal.Notify(signals, append(stopSignals, os.Interrupt, syscall.SIGTERM)...)
	hangups := make(chan os.Signal, 1) // one pending SIGHUP is enough
	signal.Notify(hangups, syscall.SIGHUP)

	var edits <-chan filewatch.Edit
	if s.File != "" {
		var stop func()
		edits, stop = filewatch.Edits(s.File, s.Raw)
		defer stop()
	}

	level := zap.NewAtomicLevelAt(s.Verbosity)
	s.Log, s.LogDropped = newLogger(s.LogFormat, level)
	defer func() { _ = s.Log.Sync() }() // it never fails
	if s.FileIsEmpty() {
		s.Log.Warn("the configuration file has no settings: defaults are in use", zap.String("file", s.File))
	}
	for _, warning := range s.Warnings {
		s.Log.Warn(warning)
	}
	s.LogLevel = &level
	s.Version = release()
	s.Settings = s.Shown(&s)

	heap := heaplimit.Start(s.HeapBounds(limits.Memory()))
	defer heap.Stop()

	if procs := s.MaxProcs(runtime.GOMAXPROCS(0)); procs > 0 {
		runtime.GOMAXPROCS(procs)
	}
	if err := timeslice.Enable(); err != nil {
		return err
	}
	if why := controller.LeftMessage(&s.Config); why != "" {
		return exitAfterLeave(s, why, signals)
	}
	node, err := open(s.Config, signals)
	if node == nil {
		return err
	}
	heap.CountClients(node.Clients)
	if listening != nil {
		listening(node.Addrs())
	}
	adapting, useAllThreads := context.WithCancel(context.Background())
	defer useAllThreads()
	if s.AdaptsThreads() {
		go threads.Adapt(adapting, threads.RunningOrWaiting)
	}
	var failed error
	var signalled time.Time // when the first signal arrived
	for stopping := false; !stopping; {
		stopping = true
		select {
		case <-hangups:
			s, stopping = settings.Reload(node, heap, s, true, read), false
		case change := <-edits:
			stopping = false
			if !change.Has(s.Raw) { // else SIGHUP has already reloaded it
				s = settings.Reload(node, heap, s, change.Replaced, read)
			}
		case sig := <-signals:
			signalled = time.Now()
			node.Hurry()
			s.Log.Info("stopping; the same signal again exits at once", zap.Stringer("signal", sig))
		case <-node.ShutdownAsked():
			s.Log.Info("stopping; a client sent shutdown, or an operator ran attune leave")
		case failed = <-node.Fatal():
			if !node.CloseToStartOver(failed) {
				s.Log.Error("stopping after a fatal error", zap.Error(failed))
				break
			}
			node, err = open(s.Config, signals)
			if node == nil {
				return err
			}
			heap.CountClients(node.Clients)
			failed, stopping = nil, false
		}
	}
	useAllThreads() // for the handover
	closed := make(chan error, 1)
	go func() { closed <- node.Close(context.Background()) }()
	for done := false; !done; {
		select {
		case err = <-closed:
			done = true
		case sig := <-signals:
			if signalled.IsZero() {
				signalled, s.WaitAfterLeave = time.Now(), false
				node.Hurry()
			} else if time.Since(signalled) >= sameSignal {
				return errors.Join(failed, fmt.Errorf("stopped uncleanly: exited at once on a second signal: %v", sig))
			}
		}
	}
	if node.Left() {
		if err != nil {
			s.Log.Warn("stopped uncleanly", zap.Error(err))
		}
		return exitAfterLeave(s, cmp.Or(controller.LeftMessage(&s.Config), s.Name+" has left its cluster for good: restart it to have it join again"), signals)
	}
	if err != nil {
		return errors.Join(failed, fmt.Errorf("stopped uncleanly: %w", err))
	}
	return failed
}

// exitAfterLeave ends a controller that has left its cluster permanently; with after-leave = wait it first
// waits for a signal. Exit status 0 prevents a restart by supervisors that restart only after failures.
func exitAfterLeave(s settings.Settings, why string, signals <-chan os.Signal) error {
	s.Log.Warn(why)
	if !s.WaitAfterLeave {
		return nil
	}
	s.Log.Info("waiting to be stopped (after-leave = wait)")
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	remaining := make(chan error, 1)
	go func() { remaining <- controller.Remain(ctx, s.Config, why) }()
	select {
	case <-signals:
		cancel()
		return <-remaining
	case err := <-remaining:
		s.Log.Warn("the admin address does not respond", zap.Error(err))
		<-signals
		return nil
	}
}

// open starts the node, unless a signal arrives first: then it returns neither a node nor an
// error.
func open(cfg controller.Config, signals chan os.Signal) (*controller.Node, error) {
	ctx, cancel := context.WithCancelCause(context.Background())
	defer cancel(nil)
	type opened struct {
		node *controller.Node
		err  error
	}
	done := make(chan opened, 1)
	go func() {
		node, err := controller.Open(ctx, cfg)
		done <- opened{node, err}
	}()
	select {
	case o := <-done:
		return o.node, o.err
	case sig := <-signals:
		cfg.Log.Info("stopping before this controller joined its cluster", zap.Stringer("signal", sig))
		cancel(errors.New(sig.String()))
		if o := <-done; o.node != nil { // the node started anyway: pass the signal on for a normal shutdown
			select {
			case signals <- sig:
			default: // two more signals have arrived
			}
			return o.node, nil
		}
		return nil, nil
	}
}
