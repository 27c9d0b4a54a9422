package connect

import (
	"cmp"
	"fmt"
	"os"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/attunekv/attune/cmd/attune/internal/settings"
	"github.com/attunekv/attune/controller/config"
	"github.com/attunekv/attune/internal/access/tlsfiles"
	"github.com/attunekv/attune/internal/files/userinput"
	"github.com/attunekv/attune/internal/transport/address"
)

// configured is the controller that a configuration file describes.
type configured struct{ settings.Settings }

// UseConfig fills the flags of a client command from the configuration file, if there is one, so that the
// command connects to the controller that the file configures. Values from flags and variables are kept.
func UseConfig(cmd *cobra.Command) error {
	f := cmd.Flags()
	if f.Lookup("password-file") == nil || f.Changed("local") {
		return nil // the command is not a client, or starts its own controllers
	}
	file := usedConfig(f)
	if file == "" {
		return useClientServer(f, os.Getenv(settings.EnvName(settings.ClientServer)))
	}
	serving := pflag.NewFlagSet("serve", pflag.ContinueOnError)
	settings.AddFlags(serving)
	if err := serving.Set("config", file); err != nil {
		return err
	}
	read, err := settings.Read(serving, os.Environ())
	if err != nil {
		return err
	}
	s := configured{read}
	if len(s.Listen) == 0 {
		return fmt.Errorf("%s: want at least one address", s.Source("listen"))
	}
	s.fillLogin(f)
	needsTLS := f.Lookup("user").Value.String() != "" || strings.Contains(f.Lookup("server").Value.String(), "tls:")
	server := s.clientAddress(needsTLS)
	if named := s.Client[settings.ClientServer]; named != "" && !usesAdmin(f) && !addressGiven(f) {
		server = clientPort{address: named, secure: strings.HasPrefix(named, address.TLSPrefix)}
	}
	s.fillTLS(f, server)
	for _, token := range []string{s.AdminTokenFile, s.AdminReadTokenFile} {
		if _, err := os.ReadFile(token); err == nil { // many commands work without one
			fill(f, "admin-token-file", token)
		}
	}
	if addressGiven(f) {
		return nil
	}
	if usesAdmin(f) {
		_ = f.Lookup("admin").Value.Set(s.adminAddress()) // any text is valid
	}
	return f.Lookup("server").Value.Set(server.address)
}

// useClientServer makes server, which may be empty, the default of a command that works as a memcache client.
func useClientServer(f *pflag.FlagSet, server string) error {
	if server == "" || usesAdmin(f) || addressGiven(f) {
		return nil
	}
	return f.Lookup("server").Value.Set(server)
}

func addressGiven(f *pflag.FlagSet) bool { return f.Changed("server") || f.Changed("admin") }

// usedConfig is clientConfig, except that only --config lets a password or a token go to another server.
func usedConfig(f *pflag.FlagSet) string {
	if addressGiven(f) && !f.Changed("config") {
		return ""
	}
	return clientConfig(f)
}

// AccessArguments returns the flags with which a command that names a server gets the credentials of this one, each after a
// blank, as a shell reads them.
func AccessArguments(f *pflag.FlagSet) (flags string) {
	if file := usedConfig(f); file != "" {
		flags = " --config " + userinput.ShellWord(file)
	}
	for _, name := range []string{"tls-ca", "tls-cert", "tls-key", "user", "password-file"} {
		if f.Changed(name) {
			flags += " --" + name + " " + userinput.ShellWord(f.Lookup(name).Value.String())
		}
	}
	return flags
}

// PackageConfig is the configuration file of the service that a package installs.
var PackageConfig = "/etc/attune/config.ini"

// clientConfig returns the configuration file of a client command, or "". Unless something names a file or another
// server, that is the file of the package, if this user can read it.
func clientConfig(f *pflag.FlagSet) string {
	named := f.Lookup("config")
	otherServer := f.Changed("vs") || os.Getenv(settings.EnvName("admin")) != ""
	if named.Changed || named.Value.String() != "" || otherServer {
		return named.Value.String()
	}
	if _, err := os.ReadFile(PackageConfig); err != nil {
		return ""
	}
	return PackageConfig
}

// usesAdmin reports whether a command connects to the admin address first, rather than as a memcache client.
func usesAdmin(f *pflag.FlagSet) bool {
	admin := f.Lookup("admin")
	return admin != nil && admin.DefValue != ""
}

// fill sets a flag, if the command has that flag and it has no value yet.
func fill(f *pflag.FlagSet, name, value string) {
	if flag := f.Lookup(name); flag != nil && !flag.Changed && flag.Value.String() == "" {
		_ = flag.Value.Set(value) // any text is valid
	}
}

// fillLogin fills --user and --password-file. The configured password file is used only for the configured user.
func (s *configured) fillLogin(f *pflag.FlagSet) {
	user := s.Client["client-user"]
	fill(f, "user", user)
	sameUser := f.Lookup("user").Value.String() == user
	if sameUser && os.Getenv(clientEnv("password")) == "" {
		fill(f, "password-file", s.Client["client-password-file"])
	}
}

// fillTLS fills the flags for the CA and the client certificate. It uses the client-tls- settings if the file
// has them, and otherwise the controller's own TLS files.
func (s *configured) fillTLS(f *pflag.FlagSet, server clientPort) {
	var own tlsfiles.Names
	var mutual bool
	adminTLS := s.AdminTLS.Mode != config.TLSOff
	asksAdmin := usesAdmin(f) && (s.Admin != "" || addressGiven(f)) // with admin = off, attune ready asks as a client
	switch {
	case adminTLS && (asksAdmin || !server.secure):
		own, mutual = s.AdminTLS.Files.Or(s.TLS), s.AdminTLS.Mode == config.TLSMutual
	case asksAdmin && !address.Of(s.adminAddress()).IsLocal():
		return // with a CA, only a local admin address may answer in plain text
	case server.secure:
		own, mutual = s.ListenTLS.Or(s.TLS), s.AdminTLS.Mode == config.TLSMutual
	default:
		return
	}
	fill(f, "tls-ca", cmp.Or(s.Client["client-tls-ca"], own.CA, own.Cert))
	switch {
	case f.Lookup("tls-cert").Value.String() != "": // the configured key would not match the given certificate
	case s.Client["client-tls-cert"] != "":
		fill(f, "tls-cert", s.Client["client-tls-cert"])
		fill(f, "tls-key", s.Client["client-tls-key"])
	case mutual || server.mutual:
		fill(f, "tls-cert", own.Cert)
		fill(f, "tls-key", own.Key)
	}
}

// clientPort is an address of the setting listen, as a client on this machine uses it.
type clientPort struct {
	address        string // as --server takes it
	secure, mutual bool   // whether the port uses TLS, and whether it requires a client certificate
}

// clientAddress chooses an address from the setting listen. It prefers an address with TLS if secure is true,
// and one without TLS otherwise.
func (s *configured) clientAddress(secure bool) clientPort {
	i := slices.IndexFunc(s.Listen, func(addr string) bool {
		_, hasTLS := config.SplitTLS(addr)
		return hasTLS == secure
	})
	addr, _, _ := strings.Cut(s.Listen[max(i, 0)], "?")
	prefix, plain := address.CutTLS(addr)
	if prefix == "" {
		return clientPort{address: s.dialed(addr, false)}
	}
	required := prefix == "tls:" && s.TLSClients == config.RequireCertificate
	return clientPort{address: "tls:" + s.dialed(plain, true), secure: true, mutual: required || prefix == "mtls:"}
}

// adminAddress returns the setting admin as --admin takes it.
func (s *configured) adminAddress() string {
	if s.Admin == "" {
		return "off"
	}
	return s.dialed(s.Admin, s.AdminTLS.Mode != config.TLSOff)
}

// dialed returns addr in a form that can be dialed. It replaces a wildcard host by the loopback address or, for
// TLS, by the host of the setting peer, because certificates name that host.
func (s *configured) dialed(addr string, secure bool) string {
	at := address.Of(addr)
	if !at.IsWildcard() {
		return addr
	}
	peer := address.Of(s.Peer).Host()
	if !secure || peer.IsWildcard() {
		return at.WithHost("127.0.0.1").String()
	}
	return at.WithHost(peer).String()
}
