package faults

import (
	"net"
	"os"
	"os/exec"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/attunekv/attune/lab/history"
	"github.com/attunekv/attune/lab/testbed"
	"github.com/attunekv/attune/test/attunetest"
)

// inside is set in the environment of a test that runs in a network of its own.
const inside = "ATTUNE_FAULTS_INSIDE"

// ownNetwork runs the test once more, in a process that has a network of its own,
// and reports how that ended; in that process it returns true. All that is built
// there, bridge, namespaces and links, has no name outside and ends with the
// processes.
func ownNetwork(t *testing.T, env ...string) bool {
	t.Helper()
	if os.Getenv(inside) != "" {
		return true
	}
	for _, program := range []string{"ip", "unshare", "nsenter"} {
		if _, err := exec.LookPath(program); err != nil {
			t.Skip("install iproute2 and util-linux: ", err)
		}
	}
	if os.Getuid() != 0 {
		t.Skip("only root can make networks")
	}
	if out, err := exec.Command("unshare", "-n", "ip", "link", "add", "br0", "type", "bridge").CombinedOutput(); err != nil {
		t.Skipf("no networks can be made here: %v\n%s", err, out)
	}
	cmd := exec.Command("unshare", "-n", os.Args[0], "-test.run=^"+t.Name()+"$", "-test.v")
	cmd.Env = append(append(os.Environ(), inside+"=1"), env...)
	out, err := os.CreateTemp(t.TempDir(), "")
	if err != nil {
		t.Fatal(err)
	}
	defer out.Close()
	cmd.Stdout, cmd.Stderr = out, out
	exited, err := testbed.Launch(cmd)
	if err != nil {
		t.Fatal(err)
	}
	<-exited
	text, _ := os.ReadFile(out.Name())
	if !cmd.ProcessState.Success() {
		t.Fatalf("%v\n%s", cmd.ProcessState, text)
	}
	if !strings.Contains(string(text), "--- PASS: "+t.Name()) {
		t.Fatalf("it did not run:\n%s", text)
	}
	t.Logf("%s", text)
	return false
}

// wires are machines whose errors end the test.
type wires struct {
	*testbed.Machines
	t *testing.T
}

func newWires(t *testing.T, machines int) *wires {
	t.Helper()
	started, err := testbed.StartMachines(machines)
	w := &wires{started, t}
	w.must(err)
	t.Cleanup(func() { w.must(started.Close()) })
	return w
}

func (w *wires) must(err error) {
	w.t.Helper()
	if err != nil {
		w.t.Fatal(err)
	}
}

func (w *wires) cut(i, j int)  { w.must(w.Cut(i, j)) }
func (w *wires) heal(i, j int) { w.must(w.Heal(i, j)) }

// The wires themselves: a cut is one machine's, in one direction, and silent.
func TestWires(t *testing.T) {
	beside(t)
	if !ownNetwork(t) {
		return
	}
	const hub = testbed.Hub
	w := newWires(t, 2)
	l, err := net.Listen("tcp", w.Addr(hub)+":0")
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	_, port, _ := net.SplitHostPort(l.Addr().String())
	reaches := func(i int) bool {
		line := w.Enter(i, "timeout", "1", "bash", "-c", "</dev/tcp/"+w.Addr(hub)+"/"+port)
		return exec.Command(line[0], line[1:]...).Run() == nil
	}
	attunetest.Eventually(t, "both reach the hub", func() bool { return reaches(0) && reaches(1) })
	w.cut(0, hub)
	if reaches(0) {
		t.Error("it reaches the hub though it is cut off")
	}
	attunetest.Eventually(t, "the other one still reaches it", func() bool { return reaches(1) })
	w.heal(0, hub)
	attunetest.Eventually(t, "it reaches the hub again", func() bool { return reaches(0) })
}

// A minority is cut off, with everything it says, for longer than the membership
// keeps failed members (30 s). Both sides must find each other again by themselves. The simulation
// has other levels and sizes; this test and the next show what the kernel does with such connections.
func TestPartitionedLongerThanGossipRemembers(t *testing.T) {
	onlyLong(t)
	if !ownNetwork(t, "ATTUNE_TEST_BINARY="+attunetest.Binary(t)) {
		return
	}
	const level, nodes = linearizable, 3
	w := newWires(t, nodes)
	run(t, scenario{
		Level: level, Nodes: nodes, Args: patient,
		Host:     w.Host,
		workload: history.Mixed,
		pause:    20 * time.Millisecond,
		faults: func(s *stage) {
			leader := s.WaitLeader()
			if leader == nil {
				return
			}
			minority := []*attunetest.Controller{leader}
			both := func(f func(i, j int)) {
				for i, a := range s.Nodes {
					for j, b := range s.Nodes {
						if i != j && slices.Contains(minority, a) != slices.Contains(minority, b) {
							f(i, j)
						}
					}
				}
			}
			both(w.cut)
			parted(s, minority, s.Others(minority...))
			pause(s.t, 45*time.Second)
			parted(s, minority, s.Others(minority...))
			both(w.heal)
			s.WaitReady(s.Nodes...)
			if s.WaitLeader() == nil {
				return
			}
			for _, n := range minority {
				if out := ask(n, get("parted")); out.Value != "parted.1;" {
					s.t.Errorf("%s is back, and has %v", n.Name, out)
				}
			}
		},
	})
}

// A minority is cut off, with everything it says, for longer than the membership
// keeps failed members (30 s). Both sides take each other for dead and go on, and
// find each other again by themselves.
func TestApartLongerThanGossipRemembers(t *testing.T) {
	onlyLong(t)
	if !ownNetwork(t, "ATTUNE_TEST_BINARY="+attunetest.Binary(t)) {
		return
	}
	const level, nodes = causal, 3
	w := newWires(t, nodes)
	run(t, scenario{
		Level: level, Nodes: nodes,
		Host:     w.Host,
		workload: history.Mixed, // on both sides there are owners
		pause:    20 * time.Millisecond,
		faults: func(s *stage) {
			minority := (nodes - 1) / 2
			both := func(f func(i, j int)) {
				for i := range nodes {
					for j := range nodes {
						if (i < minority) != (j < minority) {
							f(i, j)
						}
					}
				}
			}
			both(w.cut)
			// The recorded clients cannot show this: one that waits for an unreachable owner changes to
			// another controller.
			for end := time.Now().Add(45 * time.Second); time.Now().Before(end); pause(s.t, 100*time.Millisecond) {
				for _, n := range s.Nodes {
					if out := ask(n, set("alone-"+n.Name, "alone.1;")); out.Status != history.Stored {
						s.t.Errorf("%s does not write: %v", n.Name, out)
					}
				}
			}
			for _, n := range s.Nodes {
				op := history.Op{Kind: history.Add, Key: "apart-" + n.Name, Value: n.Name + ".1;"}
				if out := ask(n, op); out.Status != history.Stored {
					s.t.Errorf("%s decides alone: %v", n.Name, out)
				}
			}
			both(w.heal)
			for _, n := range s.Nodes {
				for _, other := range s.Nodes {
					attunetest.Eventually(s.t, n.Name+" hears of "+other.Name, func() bool {
						return ask(n, get("apart-"+other.Name)).Status == history.Hit
					})
				}
			}
		},
	})
}
