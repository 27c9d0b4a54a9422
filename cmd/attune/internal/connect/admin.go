package connect

import (
	"cmp"
	"context"
	"errors"
	"net/http"
	"net/url"
	"os"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/attunekv/attune/client/admin"
	"github.com/attunekv/attune/client/shell"
	"github.com/attunekv/attune/cmd/attune/internal/settings"
	"github.com/attunekv/attune/internal/report/status"
	"github.com/attunekv/attune/internal/transport/address"
)

// AdminTimeout limits a request to a controller.
const AdminTimeout = 15 * time.Second

// AddAdminFlags adds the flags that select the controller for a command by its admin address.
// [FindAdmin] evaluates --server.
func AddAdminFlags(fs *pflag.FlagSet, c *admin.Client, whose string) {
	AddAddressFlags(fs, c, whose)
	fs.StringVar(&c.Controller, "controller", "", "expected name of the controller at --admin; a controller with another name rejects the request")
}

// AddAddressFlags adds the flags of [AddAdminFlags] except --controller. whose completes the help text of --admin.
func AddAddressFlags(fs *pflag.FlagSet, c *admin.Client, whose string) {
	fs.StringVar(&c.Addr, "admin", cmp.Or(os.Getenv(settings.EnvName("admin")), "127.0.0.1:9090"), "admin address "+whose+": host:port or unix:/path")
	fs.StringP("server", "s", "", "address of the controller for memcache clients, instead of --admin: host:port or unix:/path, with tls: in front if it uses TLS")
	AddAccessFlags(fs, &c.TokenFile, &c.TLS)
}

// AddAccessFlags adds --admin-token-file and the flags of [AddTLSFlags].
func AddAccessFlags(fs *pflag.FlagSet, token *string, t *admin.TLS) {
	fs.StringVar(token, "admin-token-file", os.Getenv(settings.EnvName("admin-token-file")), "file with the admin token, if the controllers require one")
	AddTLSFlags(fs, t)
}

// AddTLSFlags adds the flags for TLS and for the login of memcache clients. It also adds --config, the file from
// which [UseConfig] fills those flags. There is no flag for a password, as other users of the machine could see
// it.
func AddTLSFlags(fs *pflag.FlagSet, t *admin.TLS) {
	fs.String("config", os.Getenv(settings.EnvName("config")), "configuration file of the controller, with its addresses, TLS files, tokens and the login for commands")
	fs.StringVar(&t.CA, "tls-ca", os.Getenv(clientEnv("tls-ca")), "file with the CA certificate of the controllers, for addresses that use TLS")
	fs.StringVar(&t.Cert, "tls-cert", os.Getenv(clientEnv("tls-cert")), "file with a client certificate, if the controllers require one")
	fs.StringVar(&t.Key, "tls-key", os.Getenv(clientEnv("tls-key")), "file with the key of --tls-cert")
	fs.String("user", os.Getenv(clientEnv("user")), "user name, if memcache clients must log in")
	fs.String("password-file", os.Getenv(clientEnv("password-file")), "file with the password of --user (default: the variable ATTUNE_CLIENT_PASSWORD)")
}

// CredentialFiles returns the token file and the TLS files from the flags of [AddAccessFlags]. Flags that f lacks count as empty.
func CredentialFiles(f *pflag.FlagSet) (token string, t admin.TLS) {
	for name, to := range map[string]*string{"admin-token-file": &token, "tls-ca": &t.CA, "tls-cert": &t.Cert, "tls-key": &t.Key} {
		if flag := f.Lookup(name); flag != nil {
			*to = flag.Value.String()
		}
	}
	return token, t
}

// FindAdmin queries the controller at --server for its admin address, if --server is given
// instead of --admin.
func FindAdmin(ctx context.Context, cmd *cobra.Command) error {
	f := cmd.Flags()
	server := f.Lookup("server")
	if !server.Changed || f.Changed("admin") {
		return nil
	}
	o := shell.Options{Servers: settings.List(server.Value.String())}
	o.Token, o.TLS = CredentialFiles(f)
	var err error
	o.Access, err = ClientAccess(f, o.Servers)
	if err != nil {
		return err
	}
	awaitServer(ctx, f)
	its, err := shell.FindAdmin(ctx, o)
	if err != nil {
		return err
	}
	return SetAdmin(f, its)
}

// SetAdmin makes a command use the admin address of at. An explicit --controller is kept.
func SetAdmin(f *pflag.FlagSet, at *admin.Client) error {
	if name := f.Lookup("controller"); name != nil && !name.Changed {
		_ = name.Value.Set(at.Controller) // any text is valid
	}
	return f.Lookup("admin").Value.Set(at.Addr)
}

// FindServers is the reverse of [FindAdmin]. If --admin is given instead of --server, it returns the client
// addresses of the controller at --admin. Otherwise it returns servers.
func FindServers(ctx context.Context, f *pflag.FlagSet, servers []string) ([]string, error) {
	if !f.Changed("admin") || f.Changed("server") {
		return servers, nil
	}
	ctx, cancel := context.WithTimeout(ctx, AdminTimeout)
	defer cancel()
	at := admin.Client{Addr: f.Lookup("admin").Value.String()}
	at.TokenFile, at.TLS = CredentialFiles(f)
	var node status.Summary
	if _, err := at.GetJSON(ctx, "/api/node", nil, &node); err != nil {
		return nil, err
	}
	if len(node.Listen) == 0 {
		return nil, errors.New(at.Addr + " does not report an address for memcache clients: give it with --server")
	}
	var plain, secure []string
	for _, addr := range node.Listen {
		if addr, is := strings.CutPrefix(addr, "tls:"); is {
			secure = append(secure, "tls:"+withAdminHost(addr, at.Addr))
		} else {
			plain = append(plain, withAdminHost(addr, at.Addr))
		}
	}
	// A password is sent over TLS if the controller supports it.
	if len(plain) == 0 || (len(secure) > 0 && f.Lookup("user").Value.String() != "") {
		return secure, nil
	}
	return plain, nil
}

// withAdminHost translates addr, an address that a controller reports, into one that can be dialed from this
// machine. It replaces a loopback or wildcard host by the host of the controller's admin address.
func withAdminHost(addr, its string) string {
	at := address.Of(addr)
	if !at.IsWildcard() && !at.Host().IP().IsLoopback() {
		return addr
	}
	its, _ = admin.SplitURL(its)
	return at.WithHost(cmp.Or(address.Of(its).Host(), "127.0.0.1")).String()
}

// Post sends a request that changes state, and decodes the response into v, unless that is nil.
func Post(ctx context.Context, c *admin.Client, path string, form url.Values, v any) error {
	ctx, cancel := context.WithTimeout(ctx, AdminTimeout)
	defer cancel()
	return c.Send(ctx, http.MethodPost, path, form, v)
}
