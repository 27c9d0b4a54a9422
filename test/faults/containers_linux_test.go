package faults

import (
	"fmt"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"syscall"
	"testing"
	"time"

	"github.com/attunekv/attune/lab/history"
	"github.com/attunekv/attune/lab/testbed"
	"github.com/attunekv/attune/test/attunetest"
)

// TestContainers starts the cluster of docker-compose.yml and injects the faults of containers.
// Its clients know all controllers. Graceful stops and memcacheds that restart empty fail no
// command; a kill or a partition fails at most the writes in flight at that controller.
//
// It runs beside no other test: Docker changes the addresses of the host, and Chromium then aborts its requests, also
// those over loopback (ERR_NETWORK_CHANGED).
func TestContainers(t *testing.T) {
	images := buildImages(t)
	upgraded := func(f *fleet) {
		f.upgrade()
		f.replaceMemcached("memcached2")
	}
	broken := func(f *fleet) {
		f.killed("attune3")
		f.paused("attune1")
		f.unplugged("attune2")
	}
	both := func(f *fleet) {
		upgraded(f)
		broken(f)
	}
	scripts := []script{{level: linearizable, patient: true, faults: upgraded}, {level: eventual, faults: broken}}
	if long {
		scripts = []script{
			{level: linearizable, faults: both}, {level: sequential, data: true, faults: both},
			{level: causal, data: true, faults: both}, {level: eventual, faults: both},
		}
	}
	for i, v := range scripts {
		t.Run(fmt.Sprint(i, " ", v.level), func(t *testing.T) {
			t.Parallel()
			f := startFleet(t, images, i, v)
			v.faults(f)
			f.finish()
		})
	}
}

// script is what happens to a fleet.
type script struct {
	level string
	data  bool // log and state are in volumes
	// patient controllers and clients do not time out because the machine is busy.
	patient bool
	faults  func(f *fleet)
}

// images are what a fleet is started from.
type images struct {
	versions  []string // tags of the image attune
	memcached string
}

// buildImages makes images of this tree, and of the memcached of this machine,
// for which no registry is needed.
func buildImages(t *testing.T) images {
	t.Helper()
	attunetest.NeedDocker(t)
	attunetest.Compose(t)
	im := images{memcached: attunetest.MemcachedImage(t)}
	for i := range 2 {
		tag := fmt.Sprintf("test-%d-%d", os.Getpid(), i+1)
		attunetest.BuildImage(t, "attune:"+tag, attuneFiles(t, tag))
		im.versions = append(im.versions, tag)
	}
	return im
}

// attuneFiles is a directory with what the last stage of the Dockerfile copies, for a
// version.
func attuneFiles(t *testing.T, version string) string {
	t.Helper()
	binary := filepath.Join(t.TempDir(), "attune")
	build := exec.Command("go", "build", "-trimpath", "-buildvcs=false", "-gcflags=all=-dwarf=false", "-ldflags", "-s -w -X main.version="+version, "-o", binary, "../../cmd/attune")
	build.Env = append(os.Environ(), "CGO_ENABLED=0")
	if out, err := build.CombinedOutput(); err != nil {
		t.Fatalf("build: %v\n%s", err, out)
	}
	return attunetest.ImageFiles(t, binary)
}

// fleet is the cluster of docker-compose.yml under a project, an address and image
// tags of its own, and clients that use it all the time.
type fleet struct {
	*stage
	script
	project string
	host    string // a loopback address of its own
	version string // the tag that services are started with
	next    string // the one they are upgraded to
	images  images
	files   []string
	users   *users
}

func startFleet(t *testing.T, im images, i int, v script) *fleet {
	t.Helper()
	f := &fleet{
		script:  v,
		project: fmt.Sprintf("attune-test-%d-%d", os.Getpid(), i),
		host:    fmt.Sprintf("127.%d.%d.%d", 64+rand.IntN(128), rand.IntN(256), 1+rand.IntN(254)),
		version: im.versions[0],
		next:    im.versions[1],
		images:  im,
		files:   []string{"-f", "../../docker-compose.yml"},
	}
	if v.data {
		f.files = append(f.files, "-f", "../../docker-compose.data.yml")
	}
	if v.patient {
		f.files = append(f.files, "-f", "testdata/patient.yml")
	}
	f.stage = &stage{Cluster: &attunetest.Cluster{Cluster: new(testbed.Cluster)}, t: t}
	for i := range 3 {
		f.Nodes = append(f.Nodes, &attunetest.Controller{Controller: &testbed.Controller{
			Name:   fmt.Sprintf("attune%d", i+1),
			Listen: fmt.Sprintf("%s:%d", f.host, 8000+i),
			Admin:  fmt.Sprintf("%s:%d", f.host, 9090+i),
		}})
	}
	t.Cleanup(func() {
		if t.Failed() {
			logs := filepath.Join(os.TempDir(), f.project+".log")
			_ = os.WriteFile(logs, []byte(f.compose("logs", "--no-color", "-t")), 0o644)
			t.Log("the log of all containers is in " + logs)
		}
		f.compose("down", "-v", "-t", "5")
	})
	f.compose("up", "-d")
	f.healthy("memcached1", "memcached2", "memcached3", "attune1", "attune2", "attune3")
	if t.Failed() {
		t.FailNow()
	}
	f.users = startUsers(t, f)
	return f
}

// compose runs a docker-compose command.
func (f *fleet) compose(args ...string) string {
	f.t.Helper()
	line := append(attunetest.Compose(f.t), f.files...)
	line = append(line, "-p", f.project, "--profile", "attune")
	line = append(line, args...)
	cmd := exec.Command(line[0], line[1:]...)
	cmd.Env = append(os.Environ(), "CONSISTENCY="+f.level, "VERSION="+f.version, "PUBLISH="+f.host, "MEMCACHED_IMAGE="+f.images.memcached)
	return attunetest.Output(f.t, cmd)
}

func (f *fleet) container(service string) string {
	f.t.Helper()
	const label = "label=com.docker.compose."
	return attunetest.Docker(f.t, "ps", "-aq", "--filter", label+"project="+f.project, "--filter", label+"service="+service)
}

func (f *fleet) inspect(id, format string) string {
	f.t.Helper()
	return attunetest.Docker(f.t, "inspect", "-f", format, id)
}

// healthy waits until services are, by their health checks.
func (f *fleet) healthy(services ...string) {
	f.t.Helper()
	for _, service := range services {
		f.await(f.container(service), "{{.State.Health.Status}}", "healthy")
	}
}

// await waits until docker inspect prints want. It asks seldom, as each time starts a process.
func (f *fleet) await(id, format, want string) {
	f.t.Helper()
	attunetest.Eventually(f.t, fmt.Sprintf("%s of container %s is %s", format, id, want), func() bool {
		done := f.inspect(id, format) == want
		if !done {
			time.Sleep(400 * time.Millisecond)
		}
		return done
	})
}

// phase runs a fault, and says which of the commands that failed meanwhile may.
func (f *fleet) phase(name string, may func(failure) bool, fault func()) {
	f.t.Helper()
	began, from := time.Now(), f.users.now()
	fault()
	f.progress("after " + name)
	asked, failed := f.users.since(from)
	f.t.Logf("%s: %v, %d commands, %d failed", name, time.Since(began).Round(100*time.Millisecond), asked, len(failed))
	for _, x := range failed {
		if may(x) {
			f.t.Logf("%s: %v", name, x)
		} else {
			f.t.Errorf("%s: %v", name, x)
		}
	}
}

// progress waits until all clients are answered.
func (f *fleet) progress(when string) {
	f.t.Helper()
	begin := f.users.answers()
	attunetest.Eventually(f.t, "all clients are answered "+when, func() bool {
		for i, n := range f.users.answers() {
			if n < begin[i]+10 {
				return false
			}
		}
		return true
	})
}

func none(failure) bool { return false }

// upgrade gives the controllers another image, one after the other. No command fails.
func (f *fleet) upgrade() {
	f.t.Helper()
	f.version, f.next = f.next, f.version
	for _, n := range f.Nodes {
		f.phase("upgrade of "+n.Name, none, func() {
			f.compose("up", "-d", "--no-deps", n.Name)
			f.healthy(n.Name)
		})
		if stats, err := n.Stats(""); err != nil || stats["attune_version"] != f.version {
			f.t.Errorf("%s runs version %q, want %q: %v", n.Name, stats["attune_version"], f.version, err)
		}
	}
}

// replaceMemcached puts an empty one in its place.
func (f *fleet) replaceMemcached(service string) {
	f.t.Helper()
	f.phase("an empty "+service, none, func() {
		f.compose("up", "-d", "--no-deps", "--force-recreate", service)
		f.healthy(service)
	})
}

// unknown reports whether a command may fail: a write in flight, whose outcome is unknown.
func unknown(x failure) bool {
	return x.op.Kind != history.Get && x.unknown
}

// killed kills a controller, which Docker starts again.
func (f *fleet) killed(service string) {
	f.t.Helper()
	f.phase("kill of "+service, unknown, func() {
		id := f.container(service)
		pid, err := strconv.Atoi(f.inspect(id, "{{.State.Pid}}"))
		if err != nil || pid <= 1 {
			f.t.Errorf("process of %s: %d, %v", service, pid, err)
			return
		}
		restarts, err := strconv.Atoi(f.inspect(id, "{{.RestartCount}}"))
		if err != nil {
			f.t.Error(err)
			return
		}
		f.losses = append(f.losses, history.Loss{Node: service, At: f.users.now(), Kept: f.data})
		if err := syscall.Kill(pid, syscall.SIGKILL); err != nil { // docker kill would keep it down
			f.t.Error(err)
			return
		}
		f.await(id, "{{.RestartCount}} {{.State.Health.Status}}", fmt.Sprint(restarts+1, " healthy"))
	})
}

// paused suspends a controller for longer than the timeouts of its peers and clients.
func (f *fleet) paused(service string) {
	f.t.Helper()
	f.phase("pause of "+service, unknown, func() {
		id := f.container(service)
		attunetest.Docker(f.t, "pause", id)
		pause(f.t, 4*time.Second)
		attunetest.Docker(f.t, "unpause", id)
		f.healthy(service)
	})
}

// unplugged takes a controller from the network for a while.
func (f *fleet) unplugged(service string) {
	f.t.Helper()
	f.phase(service+" unplugged", unknown, func() {
		id, network := f.container(service), f.project+"_default"
		attunetest.Docker(f.t, "network", "disconnect", network, id)
		pause(f.t, 4*time.Second)
		attunetest.Docker(f.t, "network", "connect", "--alias", service, network, id)
		n := f.Node(service)
		attunetest.Eventually(f.t, service+" is ready", func() bool { return n.Ready() == nil })
		f.healthy(service)
	})
}

// finish ends the clients, and checks what they saw, and that what was acknowledged is
// there, on all controllers.
func (f *fleet) finish() {
	f.t.Helper()
	f.healthy("attune1", "attune2", "attune3")
	h, sets := f.users.stop()
	f.t.Logf("%d commands, %d of them answered; %d unique sets", len(h), h.Answered(), len(sets))
	trial := history.Trial{Level: f.level, History: h, Process: history.ByClient, Dir: os.TempDir()}
	if history.Leaderless(f.level) {
		f.rec = f.users.rec
		trial.Rules.MayLose = f.mayLose
		f.surveyOf(f.Nodes, sets.Keys())
		sv := f.surveyOf(f.Nodes, h.Keys())
		trial.Final = &sv
		sets = slices.DeleteFunc(sets, f.mayLose)
	}
	for _, found := range trial.Judge() {
		if found.Err != nil {
			f.t.Errorf("%s: %v", found.Check, found.Err)
		}
	}
	f.kept(sets)
	for _, n := range f.Nodes {
		if status := f.inspect(f.container(n.Name), "{{.State.OOMKilled}} {{.State.ExitCode}}"); status != "false 0" {
			f.t.Errorf("%s: %s", n.Name, status)
		}
	}
}

// failure is a command that a client got no answer to.
type failure struct {
	op      history.Op
	client  int
	err     error
	unknown bool // it may have been executed
	began   time.Time
	took    time.Duration
}

func (x failure) String() string {
	return fmt.Sprintf("client %d: %v, begun at %s, failed after %v: %v", x.client, x.op, x.began.UTC().Format("15:04:05.000"), x.took.Round(time.Millisecond), x.err)
}
