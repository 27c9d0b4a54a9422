package testbed

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"strconv"
	"time"
)

// Machines are network namespaces at the ports of a bridge. Unlike a [Network], they show what the kernel does with connections
// that are cut. They need Linux, root, iproute2 and util-linux. The bridge is made in the namespace of this process, which
// should therefore have one of its own.
type Machines struct {
	holders []holder
}

// holder is a process that keeps a namespace.
type holder struct {
	cmd    *exec.Cmd
	exited <-chan struct{}
}

const (
	bridge = "br0"
	subnet = "10.99.0."
	// Hub is the number that stands for this process, at the bridge itself, in [Machines.Addr] and as the target of a cut.
	Hub = 253
)

// StartMachines makes n machines, which are numbered from 0. The caller closes them.
func StartMachines(n int) (*Machines, error) {
	m := &Machines{}
	err := runAll(
		[]string{"ip", "link", "set", "lo", "up"},
		[]string{"ip", "link", "add", bridge, "type", "bridge"},
		[]string{"ip", "addr", "add", m.Addr(Hub) + "/24", "dev", bridge},
		[]string{"ip", "link", "set", bridge, "address", "02:00:00:00:00:01", "up"}, // or it would change with the ports
	)
	if err != nil {
		return nil, err
	}
	for i := range n {
		if err := m.add(i); err != nil {
			return nil, errors.Join(err, m.Close())
		}
	}
	return m, nil
}

func (m *Machines) add(i int) error {
	cmd := exec.Command("unshare", "-n", "sleep", "infinity")
	exited, err := Launch(cmd)
	if err != nil {
		return err
	}
	m.holders = append(m.holders, holder{cmd, exited})
	if err := awaitNamespace(cmd.Process.Pid); err != nil {
		return err
	}
	return runAll(
		[]string{"ip", "link", "add", m.port(i), "type", "veth", "peer", "name", "eth0", "netns", m.pid(i)},
		[]string{"ip", "link", "set", m.port(i), "master", bridge, "up"},
		m.Enter(i, "ip", "link", "set", "lo", "up"),
		m.Enter(i, "ip", "addr", "add", m.Addr(i)+"/24", "dev", "eth0"),
		m.Enter(i, "ip", "link", "set", "eth0", "up"),
	)
}

// awaitNamespace waits until a process has left the network of this one.
func awaitNamespace(pid int) error {
	own, err := os.Readlink("/proc/self/ns/net")
	if err != nil {
		return err
	}
	for began := time.Now(); time.Since(began) < Patience; time.Sleep(Backoff(began)) {
		theirs, err := os.Readlink(fmt.Sprintf("/proc/%d/ns/net", pid))
		if err != nil || theirs != own {
			return err
		}
	}
	return errors.New("unshare has made no namespace")
}

func (m *Machines) pid(i int) string { return strconv.Itoa(m.holders[i].cmd.Process.Pid) }

// port returns the name of a machine's port at the bridge. It has the process id, as the ports of earlier machines may linger.
func (m *Machines) port(i int) string { return "port" + m.pid(i) }

// Addr returns the IP address of a machine.
func (m *Machines) Addr(i int) string { return subnet + strconv.Itoa(i+1) }

// Enter returns a command line that runs command on a machine.
func (m *Machines) Enter(i int, command ...string) []string {
	return append([]string{"nsenter", "-t", m.pid(i), "-n"}, command...)
}

// Run runs a command on a machine. An error includes its output.
func (m *Machines) Run(i int, command ...string) error { return runAll(m.Enter(i, command...)) }

// Host is for [Options.Host].
func (m *Machines) Host(i int) (ip string, prefix []string) { return m.Addr(i), m.Enter(i) }

// Cut sends the packets of one machine for another to an unused hardware address, so they are lost silently.
func (m *Machines) Cut(from, to int) error {
	return m.Run(from, "ip", "neigh", "replace", m.Addr(to), "lladdr", "02:00:00:00:00:99", "dev", "eth0", "nud", "permanent")
}

// Heal ends a [Machines.Cut].
func (m *Machines) Heal(from, to int) error {
	return m.Run(from, "ip", "neigh", "del", m.Addr(to), "dev", "eth0")
}

// Unplug takes a machine off the bridge, so all packets from and to it are lost silently.
func (m *Machines) Unplug(i int) error {
	return runAll([]string{"ip", "link", "set", m.port(i), "nomaster"})
}

// Plug ends [Machines.Unplug].
func (m *Machines) Plug(i int) error {
	return runAll([]string{"ip", "link", "set", m.port(i), "master", bridge})
}

// Close removes the bridge. A machine ends with the last process on it.
func (m *Machines) Close() error {
	for _, h := range m.holders {
		_ = h.cmd.Process.Kill() // it never ends by itself
		<-h.exited
	}
	return runAll([]string{"ip", "link", "del", bridge})
}

// runAll runs command lines in their order, until one fails.
func runAll(lines ...[]string) error {
	for _, line := range lines {
		cmd := exec.Command(line[0], line[1:]...)
		if out, err := cmd.CombinedOutput(); err != nil {
			return fmt.Errorf("%v: %w: %s", cmd, err, out)
		}
	}
	return nil
}
