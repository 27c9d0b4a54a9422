package setup

import (
	"cmp"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/attunekv/attune/cmd/attune/internal/certs"
	"github.com/attunekv/attune/cmd/attune/internal/settings"
	"github.com/attunekv/attune/internal/access/users"
	"github.com/attunekv/attune/internal/files/userinput"
)

const (
	operator        = "ops"
	certificateDays = 365
)

// newConfig is config.ini of a new cluster, before it has machines.
const newConfig settings.Text = `join =
memory-limit = 1GiB
data-dir = /var/lib/attune
tls-dir = /etc/attune/certs
admin-token-file = /etc/attune/certs/token
auth-file = /etc/attune/certs/users
client-user = ` + operator + `
client-password-file = /etc/attune/certs/password
`

// directory is the path at which attune init keeps the files of a cluster.
type directory string

// NewInitCommand returns `attune init`.
func NewInitCommand() *cobra.Command {
	var dir, memoryLimit string
	cmd := &cobra.Command{
		Use:   "init [MACHINE ...]",
		Short: "Create the settings and secrets of a cluster, as a tar for each machine",
		Long: `Init prepares a cluster with TLS and logins. It writes a CA, a certificate for each machine, the
admin token, the user ops, a key for applications and config.ini into a directory. It then packs a
tar for each machine, which attune install reads there. A MACHINE is an IP address or a host name,
without a port. The command contacts no machine, and prints no secret.

Keep the directory in a safe place, as it holds the key of the CA. Run the command there again to:

  renew the certificates      give no machines; each certificate then lasts a year again
  add or replace a machine    list all machines that the cluster is to have
  change the settings         edit config.ini in the directory first

A later run keeps the CA and all other secrets. See docs/guide/install.md.`,
		Example: `  attune init 10.0.0.1 10.0.0.2 10.0.0.3 --memory-limit 8GiB
  ssh 10.0.0.1 attune install <cluster/10.0.0.1.tar`,
		RunE: func(cmd *cobra.Command, args []string) error {
			return directory(dir).init(cmd.OutOrStdout(), settings.List(strings.Join(args, ",")), memoryLimit)
		},
	}
	cmd.Flags().StringVar(&dir, "dir", "cluster", "directory for all files")
	cmd.Flags().StringVar(&memoryLimit, "memory-limit", "", "memory for items on each machine, such as 8GiB (default: that of config.ini in the directory, at first 1GiB)")
	return cmd
}

// path returns where d has a file of a bundle.
func (d directory) path(file string) string { return filepath.Join(string(d), path.Base(file)) }

// init creates or updates the cluster of d. Empty hosts or an empty memoryLimit keep those of the directory.
func (d directory) init(out io.Writer, hosts []string, memoryLimit string) error {
	before, err := readSettings(d.path(configFile))
	if err != nil {
		return err
	}
	former := settings.List(before.Value("join"))
	if len(hosts) == 0 {
		hosts = former
	}
	if err := d.checkMachines(hosts, former); err != nil {
		return err
	}
	if len(former) > 0 {
		if err := d.checkSecrets(); err != nil {
			return err
		}
	}
	config := withMachines(cmp.Or(before, newConfig), hosts)
	if memoryLimit != "" {
		if _, err := userinput.Size(memoryLimit); err != nil {
			return fmt.Errorf("--memory-limit: %w", err)
		}
		config = config.With("memory-limit", memoryLimit)
	}
	if err := certs.Create(out, string(d), certificateDays, hosts...); err != nil {
		return err
	}
	if err := d.createSecrets(); err != nil {
		return err
	}
	if err := os.WriteFile(d.path(configFile), []byte(config), 0o600); err != nil {
		return err
	}
	var tars []string
	for _, host := range hosts {
		if err := d.writeTar(host); err != nil {
			return err
		}
		tars = append(tars, host+".tar")
	}
	tars[0] = d.path(tars[0])
	fmt.Fprintf(out, "wrote %s; keep this directory, as it holds the CA\n", inWords(tars))
	if len(former) > 0 {
		fmt.Fprintln(out, "note: a new or reinstalled machine gets config.ini and users from this directory; if the running controllers have newer ones, as after a revocation, copy those here, and repeat the command")
	}
	dropped := without(former, hosts)
	if len(dropped) > 0 {
		fmt.Fprintf(out, "no longer in the cluster: %s\n", inWords(dropped))
	}
	return d.removeTars(dropped)
}

func (d directory) checkMachines(hosts, former []string) error {
	if len(hosts) == 0 {
		return fmt.Errorf("%s has no cluster yet: list its machines, as in attune init 10.0.0.1 10.0.0.2 10.0.0.3", d)
	}
	for i, host := range hosts {
		if err := settings.CheckMachine(host); err != nil {
			return err
		}
		if slices.Contains(hosts[:i], host) {
			return fmt.Errorf("%s is listed twice", host)
		}
	}
	dropped := len(without(former, hosts))
	isAlone := len(hosts) == 1 && dropped > 0 // it would found a cluster of its own
	if isAlone || 2*dropped > len(former) {
		return fmt.Errorf("%s has the cluster of %s: to add or replace a machine, list all machines; to renew certificates, list none; for another cluster, give another --dir", d, inWords(former))
	}
	return nil
}

// checkSecrets returns an error if the directory of an existing cluster lacks a secret. A new one would not match that of the controllers.
func (d directory) checkSecrets() error {
	for _, name := range sharedSecrets {
		if _, err := os.Stat(d.path(name)); err != nil {
			return fmt.Errorf("%w: copy /etc/attune/%s from a controller; for a new cluster, take the machines out of %s", err, name, d.path(configFile))
		}
	}
	return nil
}

// withMachines returns config with hosts in its setting join.
func withMachines(config settings.Text, hosts []string) settings.Text {
	config = config.With("join", strings.Join(hosts, ","))
	switch {
	case len(hosts) == 1: // one entry implies no size
		return config.With("expect", "1")
	case config.Value("expect") == "1":
		return config.WithLine("expect", "")
	}
	return config
}

// createSecrets creates those that attune certs does not, unless they exist.
func (d directory) createSecrets() error {
	if err := createOnce(d.path(tokenFile), rand.Text()+rand.Text()+"\n"); err != nil {
		return err
	}
	if _, err := os.Stat(d.path(usersFile)); !errors.Is(err, fs.ErrNotExist) { // a new password would not match it
		return err
	}
	if err := createOnce(d.path(passwordFile), rand.Text()+"\n"); err != nil {
		return err
	}
	password, err := userinput.Word(d.path(passwordFile))
	if err != nil {
		return err
	}
	line, err := users.Line(operator, password, false, nil)
	if err != nil {
		return fmt.Errorf("%s: %w", d.path(passwordFile), err)
	}
	return createOnce(d.path(usersFile), line+"\n"+users.KeyLine()+"\n")
}

// createOnce writes a file that only its owner can read, unless it exists.
func createOnce(file, text string) error {
	if _, err := os.Lstat(file); !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return replaceFile(file, []byte(text), 0o600, thisProcess)
}

func (d directory) writeTar(host string) error {
	b := &bundle{host: host, files: make(map[string][]byte)}
	for _, name := range b.paths() {
		content, err := os.ReadFile(d.path(name))
		if err != nil {
			return err
		}
		b.files[name] = content
	}
	packed, err := b.pack()
	if err != nil {
		return err
	}
	return replaceFile(d.path(host+".tar"), packed, 0o600, thisProcess)
}

// removeTars deletes the tar of each host. These machines are no longer in the cluster, so their tars must not be installed by mistake.
func (d directory) removeTars(hosts []string) error {
	for _, host := range hosts {
		if err := os.Remove(d.path(host + ".tar")); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return err
		}
	}
	return nil
}

// without returns those of all that are not in others.
func without(all, others []string) []string {
	return slices.DeleteFunc(slices.Clone(all), func(one string) bool { return slices.Contains(others, one) })
}

// inWords returns "a, b and c". all must not be empty.
func inWords(all []string) string {
	last := len(all) - 1
	if last == 0 {
		return all[0]
	}
	return strings.Join(all[:last], ", ") + " and " + all[last]
}
