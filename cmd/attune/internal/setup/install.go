package setup

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"golang.org/x/term"

	"github.com/attunekv/attune/cmd/attune/internal/settings"
)

const (
	settingsDir  = "/etc/attune"
	serviceGroup = "attune"
	// maxInput limits a tar or a proxy's file, in bytes.
	maxInput = 16 << 20
	// startWait is how long a service that has started is asked whether it works, with askPause between two questions.
	startWait, askPause = 6 * time.Second, 250 * time.Millisecond
)

// Machine is where attune install has its effects.
type Machine struct {
	Root string // the directory that has etc and run
	// Run runs attune, systemctl or getent. It returns all that the program has printed, and an error unless the exit status is 0.
	Run func(program string, args ...string) (output string, err error)
	// Is reports whether a host in the setting join is this machine.
	Is            func(host string) bool
	Out, Warnings io.Writer
}

// NewInstallCommand returns `attune install`.
func NewInstallCommand() *cobra.Command {
	var group string
	cmd := &cobra.Command{
		Use:   "install",
		Short: "Install and start a controller or a proxy on this machine",
		Long: `Install reads a tar of attune init, or a file of attune app add, from standard input. It writes the
files below /etc/attune, checks them, and has systemd start or reload the service. It needs root and
the package of attune. If the check fails, or a proxy's address is taken, nothing changes. You can
repeat the command.

A tar starts the controller. On a machine that already has that controller, it replaces only the
certificate with its key, and the list of machines in join. The tar of another machine or another
cluster is refused.

The file of an application starts a proxy at 127.0.0.1:11211, which every process of the machine can
use. With --group, the proxy serves only that Unix group, at /run/attune-proxy-GROUP.sock, so
several applications can share a machine. A newer file of the same application replaces the
password, and keeps the connections and the settings that you have added. The file of another
application is refused. Unless the machine has a controller, its first proxy becomes the default of
attune get.

The exit status is 0 if the service runs, although a controller may still wait for its peers.`,
		Example: `  attune install <cluster/10.0.0.1.tar
  ssh 10.0.0.1 attune app add shop | ssh web1 attune install
  ssh 10.0.0.1 attune app add blog | ssh web1 attune install --group blog`,
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			if in, ok := cmd.InOrStdin().(*os.File); ok && term.IsTerminal(int(in.Fd())) {
				return errors.New("give a tar of attune init or a file of attune app add on standard input, as in attune install <cluster/10.0.0.1.tar")
			}
			if os.Geteuid() != 0 {
				return fmt.Errorf("only root can write to %s and start services: run sudo attune install, or see docs/topics/by-hand.md", settingsDir)
			}
			run := func(program string, args ...string) (string, error) { return runProgram(cmd.Context(), program, args) }
			m := Machine{Root: "/", Run: run, Is: settings.IsThisMachine, Out: cmd.OutOrStdout(), Warnings: cmd.ErrOrStderr()}
			return m.Install(cmd.InOrStdin(), group)
		},
	}
	cmd.Flags().StringVar(&group, "group", "", "for a proxy: the Unix group that alone may use it, at a socket")
	return cmd
}

// runProgram implements [Machine.Run].
func runProgram(ctx context.Context, program string, args []string) (string, error) {
	if program == "attune" {
		self, err := os.Executable()
		if err != nil {
			return "", err
		}
		program = self
	}
	output, err := exec.CommandContext(ctx, program, args...).CombinedOutput()
	return string(output), err
}

// Install is `attune install`. group is its flag, which may be empty.
func (m *Machine) Install(in io.Reader, group string) error {
	input, err := io.ReadAll(io.LimitReader(in, maxInput+1))
	switch {
	case err != nil:
		return err
	case len(input) > maxInput:
		return fmt.Errorf("the input has more than %d MiB: want a tar of attune init, or a file of attune app add", maxInput>>20)
	case !isTar(input):
		return m.installProxy(input, group)
	case group != "":
		return errors.New("--group is for the file of an application, but the input is the tar of a controller")
	}
	b, err := unpack(input)
	if err != nil {
		return err
	}
	return m.installController(b)
}

// path returns where m has a file, by its path below /etc/attune.
func (m *Machine) path(name string) string { return filepath.Join(m.Root, settingsDir, name) }

// run is m.Run with an error that quotes the output.
func (m *Machine) run(program string, args ...string) (output string, err error) {
	output, err = m.Run(program, args...)
	output = strings.TrimSpace(output)
	if err != nil && output != "" {
		return output, errors.New(strings.TrimPrefix(output, "attune: "))
	}
	if err != nil {
		return "", fmt.Errorf("%s %s: %w", program, strings.Join(args, " "), err)
	}
	return output, nil
}

// groupID looks a group up. Unlike package user without cgo, getent also knows the groups of a directory service.
func (m *Machine) groupID(name string) (int, error) {
	const idField = 2
	entry, err := m.run("getent", "group", name)
	fields := strings.Split(entry, ":")
	if err != nil || len(fields) <= idField || fields[0] != name {
		return 0, fmt.Errorf("this machine has no group %s", name)
	}
	return strconv.Atoi(fields[idField])
}

func (m *Machine) newChange() (*change, error) {
	gid, err := m.groupID(serviceGroup)
	if err != nil {
		return nil, fmt.Errorf("%w: install the package of attune first, or see docs/topics/by-hand.md", err)
	}
	return &change{dir: m.path(""), owner: owner{thisProcess.uid, gid}}, nil
}

// check runs attune serve or attune proxy with --check, and passes its warnings on.
func (m *Machine) check(command, file string) error {
	output, err := m.run("attune", command, "--check", "--config", m.path(file))
	for line := range strings.Lines(output + "\n") {
		if err == nil && strings.HasPrefix(line, "attune: warning:") {
			fmt.Fprint(m.Warnings, line)
		}
	}
	return err
}

func (m *Machine) hasSystemd() bool {
	_, err := os.Stat(filepath.Join(m.Root, "run/systemd/system"))
	return err == nil
}

// errNoSystemd tells an operator without systemd to run attune serve or attune proxy with a file.
func (m *Machine) errNoSystemd(command, file string) error {
	return fmt.Errorf("the files are installed, but systemd does not run here: have your service manager run attune %s --config %s, as the user attune", command, m.path(file))
}

func (m *Machine) isActive(unit string) bool {
	if !m.hasSystemd() {
		return false
	}
	_, err := m.Run("systemctl", "is-active", "--quiet", unit)
	return err == nil
}

// await runs a command of attune until it succeeds, for up to startWait. It returns the last error.
func (m *Machine) await(args ...string) error {
	for began := time.Now(); ; time.Sleep(askPause) {
		_, err := m.run("attune", args...)
		if err == nil || time.Since(began) >= startWait {
			return err
		}
	}
}
