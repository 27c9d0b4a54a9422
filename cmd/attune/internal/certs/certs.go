package certs

import (
	"crypto/rand"
	"encoding/base64"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/attunekv/attune/cmd/attune/internal/settings"
	"github.com/attunekv/attune/internal/access/tlsfiles"
)

// certsFlags are the flags of `attune certs`.
type certsFlags struct {
	dir     string
	days    int
	clients []string
}

// caDays is the validity of a new CA. It is long, as a new CA must be installed on every
// controller and client.
const caDays = 3650

// NewCommand returns `attune certs`.
func NewCommand() *cobra.Command {
	var o certsFlags
	cmd := &cobra.Command{
		Use:   "certs [NAME[=HOST,...] ...]",
		Short: "Create a CA, certificates and a gossip key for a cluster",
		Long: `Certs creates the certificates for a cluster, in case you do not run a CA of your own. For each NAME
of a controller, it writes the files NAME.crt and NAME.key, which are for the settings tls-cert and
tls-key. HOST is a name or address by which clients, operators and other controllers reach that
controller. 127.0.0.1 and localhost are always included.

The first run also creates the CA and the key for gossip: ca.crt for the setting tls-ca, ca.key, and
gossip.key for the setting gossip-key-file. Keep ca.key away from the controllers, because anyone
who holds it can join the cluster.

To renew a certificate, run the command again with its NAME. The certificate gets a new key, and
keeps its hosts unless you give other hosts. Controllers use the new files within two seconds.`,
		Example: `  attune certs n1=10.0.0.1 n2=10.0.0.2 n3=10.0.0.3,cache3.example.com
  attune certs n2                     # renew one
  attune certs --client alice         # for an operator or a program`,
		RunE: func(cmd *cobra.Command, args []string) error {
			if len(args)+len(o.clients) == 0 {
				return errors.New("name the controllers, such as n1=10.0.0.1, or a --client")
			}
			return o.run(cmd.OutOrStdout(), cmd.OutOrStdout(), args)
		},
	}
	f := cmd.Flags()
	f.StringVar(&o.dir, "dir", "certs", "directory for all files")
	f.IntVar(&o.days, "days", 365, "days until the certificates expire")
	f.StringSliceVar(&o.clients, "client", nil, "names of clients or operators: their certificates are not accepted from controllers")
	return cmd
}

// Create does what `attune certs` does for controllers, each NAME[=HOST,...], but prints only its warnings.
func Create(warnings io.Writer, dir string, days int, controllers ...string) error {
	o := certsFlags{dir: dir, days: days}
	return o.run(io.Discard, warnings, controllers)
}

func (o *certsFlags) run(out, warnings io.Writer, args []string) error {
	if o.days < 1 || o.days > caDays {
		return fmt.Errorf("--days must be 1 to %d, not %d", caDays, o.days)
	}
	if err := os.MkdirAll(o.dir, 0o700); err != nil {
		return err
	}
	ca, err := o.openCA(out)
	if err != nil {
		return err
	}
	until := time.Now().AddDate(0, 0, o.days)
	if ends := ca.Expires(); until.After(ends) {
		until = ends
		fmt.Fprintf(warnings, "the CA expires on %s, and so do these certificates: create a new one in another --dir, and give controllers and clients both in one file\n", ends.Format(time.DateOnly))
	}
	for _, arg := range args {
		name, hosts, _ := strings.Cut(arg, "=")
		if err := o.issue(out, name, func(old []string) (cert, key []byte, err error) {
			all := append([]string{name, "localhost", "127.0.0.1", "::1"}, settings.List(hosts)...)
			if hosts == "" && old != nil {
				all = old
			}
			return ca.Issue(name, all, time.Time{}, until)
		}); err != nil {
			return err
		}
	}
	for _, name := range o.clients {
		if err := o.issue(out, name, func([]string) (cert, key []byte, err error) { return ca.IssueClient(name, until) }); err != nil {
			return err
		}
	}
	_, err = fmt.Fprintf(out, "these certificates expire on %s: run this command again before then\n", until.UTC().Format(time.DateOnly))
	return err
}

// openCA reads the CA in the directory. If there is no CA, it creates one, and also a gossip key.
func (o *certsFlags) openCA(out io.Writer) (*tlsfiles.CA, error) {
	certFile, keyFile := filepath.Join(o.dir, "ca.crt"), filepath.Join(o.dir, "ca.key")
	cert, err := os.ReadFile(certFile)
	if err == nil {
		key, err := os.ReadFile(keyFile)
		if err != nil {
			return nil, fmt.Errorf("the key of the CA in %s is needed to issue certificates: %w", certFile, err)
		}
		ca, err := tlsfiles.ParseCA(cert, key)
		if err != nil {
			return nil, fmt.Errorf("%s with %s: %w", certFile, keyFile, err)
		}
		return ca, nil
	}
	if !errors.Is(err, fs.ErrNotExist) {
		return nil, err
	}
	ca, err := tlsfiles.NewCA("attune CA "+time.Now().UTC().Format(time.DateOnly), time.Now().AddDate(0, 0, caDays))
	if err != nil {
		return nil, err
	}
	cert, key, err := ca.PEM()
	if err != nil {
		return nil, err
	}
	gossip := make([]byte, 32)
	_, _ = rand.Read(gossip) // never fails
	for _, f := range []struct {
		name string
		text []byte
	}{
		{"ca.key", key}, // written first: ca.crt without its key would be taken for an existing CA
		{"ca.crt", cert},
		{"gossip.key", []byte(base64.StdEncoding.EncodeToString(gossip) + "\n")},
	} {
		path := filepath.Join(o.dir, f.name)
		file, err := os.OpenFile(path, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
		if errors.Is(err, fs.ErrExist) && f.name == "gossip.key" {
			continue
		}
		if err != nil {
			return nil, err
		}
		_, err = file.Write(f.text)
		err = errors.Join(err, file.Close())
		if err != nil {
			return nil, err
		}
		fmt.Fprintln(out, "created", path)
	}
	return ca, nil
}

// issue writes a certificate and its key, which make creates. make receives the hosts of the existing
// certificate, or nil if there is none.
func (o *certsFlags) issue(out io.Writer, name string, make func(old []string) (cert, key []byte, err error)) error {
	if name == "" || name == "ca" || name == "gossip" || strings.ContainsAny(name, `/\ ,`) || name[0] == '.' {
		return fmt.Errorf("invalid name of a certificate %q: want that of a controller, such as n1", name)
	}
	certFile, keyFile := filepath.Join(o.dir, name+".crt"), filepath.Join(o.dir, name+".key")
	var hosts []string
	old, err := os.ReadFile(certFile)
	if err == nil {
		hosts, err = tlsfiles.Hosts(old)
		if err != nil {
			return fmt.Errorf("%s: %w", certFile, err)
		}
	} else if !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	cert, key, err := make(hosts)
	if err != nil {
		return fmt.Errorf("%s: %w", name, err)
	}
	// Files that exist are written in place, as they may belong to the user of the controller.
	if err := errors.Join(os.WriteFile(keyFile, key, 0o600), os.WriteFile(certFile, cert, 0o600)); err != nil {
		return err
	}
	what := "created"
	if old != nil {
		what = "renewed"
	}
	_, err = fmt.Fprintln(out, what, certFile, "and", keyFile)
	return err
}
