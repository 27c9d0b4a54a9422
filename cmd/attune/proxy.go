package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"os"
	"os/signal"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
	"go.uber.org/zap"

	"github.com/attunekv/attune/cmd/attune/internal/connect"
	"github.com/attunekv/attune/cmd/attune/internal/settings"
	"github.com/attunekv/attune/controller/config"
	"github.com/attunekv/attune/controller/env"
	"github.com/attunekv/attune/internal/limits"
	"github.com/attunekv/attune/internal/proxy"
)

func newProxyCommand() *cobra.Command {
	var checkOnly bool
	cmd := &cobra.Command{
		Use:   "proxy [flags] [CONTROLLER,...]",
		Short: "Give the clients of this machine one address, and fail over for them",
		Long: `Run a proxy on each machine that has applications. It keeps the connections of its
clients open, and turns to another controller when one stops or fails. So a client
needs one address, and no settings for failover. See docs/proxy.md.

The proxy prefers a controller on its own machine, and otherwise chooses one at
random. A host name stands for all of its addresses.

Every flag is also a key of the --config file, and an environment variable such as
ATTUNE_PROXY_LISTEN. A flag overrides the environment, which overrides the file.
Changes need a restart.

On SIGTERM or Ctrl-C the proxy finishes the commands in flight, and exits.`,
		Example: `  attune proxy --listen 127.0.0.1:11211 10.0.0.1:8000,10.0.0.2:8000,10.0.0.3:8000
  attune proxy --config /etc/attune/proxy.ini`,
		PersistentPreRun: func(*cobra.Command, []string) {}, // it takes nothing from the file of a controller
		RunE: func(cmd *cobra.Command, args []string) error {
			s, err := loadProxyWithAccess(cmd.Flags(), args, os.Environ())
			if err != nil {
				return err
			}
			if checkOnly {
				_, err = fmt.Fprintln(cmd.OutOrStdout(), "the settings and their files are valid")
				return err
			}
			ctx, stop := signal.NotifyContext(cmd.Context(), os.Interrupt, syscall.SIGTERM)
			defer stop()
			signal.Ignore(syscall.SIGHUP) // it makes a controller reload, and must not end all connections here
			return runProxy(ctx, s)
		},
	}
	settings.AddProxyFlags(cmd.Flags())
	cmd.Flags().BoolVar(&checkOnly, "check", false, "validate the settings and the files that they name, and exit")
	cmd.Flags().SortFlags = false
	return cmd
}

// loadProxyWithAccess returns the settings of the proxy, with its credentials. args are controllers.
func loadProxyWithAccess(fs *pflag.FlagSet, args, environ []string) (*settings.Proxy, error) {
	s, err := settings.LoadProxy(fs, args, environ)
	if err != nil {
		return nil, err
	}
	return s, setProxyAccess(s, fs)
}

// setProxyAccess sets the TLS configuration and the login, and checks who can use them.
func setProxyAccess(s *settings.Proxy, fs *pflag.FlagSet) (err error) {
	var all []string
	for _, port := range s.Ports {
		all = append(all, port.Controllers...)
	}
	s.Access, err = connect.ClientAccess(fs, all)
	if err != nil {
		return err
	}
	_, files := connect.CredentialFiles(fs)
	plain := slices.IndexFunc(all, func(addr string) bool { return !strings.HasPrefix(addr, "tls:") })
	hasFiles := cmp.Or(files.CA, files.Cert, files.Key) != ""
	switch {
	case hasFiles && !s.Access.OnlyTLS:
		return errors.New("files for TLS are given, but no controller uses it: write tls: in front of their addresses")
	case s.Access.OnlyTLS && plain >= 0:
		return fmt.Errorf("%s has no tls: in front, unlike other controllers: passwords and values would reach it unencrypted", all[plain])
	}
	if _, err := files.Config("localhost"); err != nil {
		return err
	}
	lends := s.Access.User != "" || files.Cert != ""
	for _, port := range s.Ports {
		if lends && !s.SharesLogin && !settings.IsLocal(port.Listen) {
			return fmt.Errorf("other machines can reach %s, and would use the login of this proxy: listen on 127.0.0.1 or a unix socket, or set share-login", port.Listen)
		}
	}
	return nil
}

// runProxy serves until ctx ends.
func runProxy(ctx context.Context, s *settings.Proxy) error {
	o := s.Options
	o.Version = config.MemcachedVersion
	o.Log = newLogger(s.LogFormat, zap.NewAtomicLevelAt(s.Verbosity))
	defer func() { _ = o.Log.Sync() }() // a terminal cannot sync, and returns an error
	o.MaxConns = s.ConnsWithin(limits.OpenFiles())
	if o.MaxConns < s.MaxConns {
		o.Log.Warn("max-conns is lowered to fit the limit of open files", zap.Int("max-conns", o.MaxConns), zap.Int("files", limits.OpenFiles()))
	}
	for _, port := range s.Ports {
		l, err := listenForProxy(port.Listen, s.SocketMode)
		if err != nil {
			return err
		}
		defer l.Close()
		o.Ports = append(o.Ports, proxy.Port{Listener: l, Controllers: port.Controllers})
	}
	p := proxy.New(o)
	admin := s.Admin
	if admin != "off" {
		l, err := env.Listen(admin, "admin")
		if err != nil {
			return err
		}
		admin = env.BoundAddr(l)
		defer serveProxyAdmin(l, p.Handler(), o.Log)()
	}
	o.Log.Info("proxy started", zap.String("version", release()), zap.String("admin", admin))
	p.Serve(ctx)
	o.Log.Info("stopped")
	return nil
}

// listenForProxy opens an address for clients. mode is that of a unix socket, or 0 for what the umask gives.
func listenForProxy(addr string, mode os.FileMode) (net.Listener, error) {
	l, err := env.Listen(addr, "listen")
	network, path := config.SplitAddr(addr)
	if err != nil || network != "unix" || strings.HasPrefix(path, "@") || mode == 0 {
		return l, err
	}
	if err := os.Chmod(path, mode); err != nil {
		l.Close()
		return nil, fmt.Errorf("unix-socket-mode: %w", err)
	}
	return l, nil
}

// serveProxyAdmin serves HTTP until stop is called.
func serveProxyAdmin(l net.Listener, handler http.Handler, log *zap.Logger) (stop func()) {
	const timeout = 10 * time.Second
	server := &http.Server{Handler: handler, ReadTimeout: timeout, WriteTimeout: timeout, IdleTimeout: time.Minute, MaxHeaderBytes: 16 << 10}
	ended := make(chan struct{})
	go func() {
		defer close(ended)
		if err := server.Serve(l); !errors.Is(err, http.ErrServerClosed) {
			log.Error("the admin address does not respond", zap.Error(err))
		}
	}()
	return func() {
		server.Close()
		<-ended
	}
}
