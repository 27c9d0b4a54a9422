package faults

import (
	"bufio"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/bradfitz/gomemcache/memcache"

	"github.com/attunekv/attune/client"
	"github.com/attunekv/attune/lab/testbed"
	"github.com/attunekv/attune/test/attunetest"
)

// reply is what a library tells its application. A script of testdata/applications prints it as a line.
type reply struct{ status, text string }

const (
	replyOK          = "ok"
	replyMiss        = "miss"
	replyFailed      = "failed"
	replyUnconfirmed = "unconfirmed" // a write has no error, and the library cannot tell more
)

// cache executes get, set, delete, incr or multi with a library. The last is a multi-get: it takes keys with commas
// between them, and its text has a word KEY=VALUE for each hit.
type cache func(verb, key, value string) reply

// library is a row of the table.
type library struct {
	name  string
	probe []string // a command that succeeds if the library is installed
	build []string // a command that compiles its script, or nil
	open  func(*site) cache
	verbs string // those that it has; empty means all

	// perKill is how many commands may fail when a controller is killed, and perRetry how many after each deadTimeout.
	perKill, perRetry int
	// reconnects is how many connections it may end by itself when some keys fail, each at the cost of a command:
	// spymemcached ends one after an error, and haproxy when the controller is not ready.
	reconnects int
	// seamless is set if no read fails after a kill, as it repeats them elsewhere.
	seamless bool
	// libmemcached is set for its users. It keeps using a controller that accepts connections, and reports the error reply
	// to a read as a miss.
	libmemcached bool
	// hidesErrors is set if it reports every failed read as a miss.
	hidesErrors bool
	// returns is set if it uses a controller again a second or two after each reset.
	returns bool
	// repeats is set if it repeats writes whose outcome is unknown.
	repeats bool
}

const (
	debianPython = "/usr/bin/python3"
	spyJar       = "/usr/share/java/spymemcached.jar"
)

// allLibraries returns the rows. Compiled scripts go to dir.
func allLibraries(dir string) []library {
	python := func(module string) []string { return []string{debianPython, "-c", "import " + module} }
	php := []string{"php", "-r", "exit(class_exists('Memcached') ? 0 : 1);"}
	return []library{
		{name: "pymemcache", probe: python("pymemcache"), open: scripted(debianPython, "-B", "with_pymemcache.py"), perKill: 3, perRetry: 1},
		{name: "pymemcache-tls", probe: python("pymemcache"), open: pymemcacheWithTLS, perKill: 3, perRetry: 1},
		{
			name: "python-memcached", probe: python("memcache"), open: scripted(debianPython, "-B", "with_python_memcached.py"),
			verbs: "get set delete incr", perKill: 3, perRetry: 1, hidesErrors: true, returns: true,
		},
		{name: "pylibmc", probe: python("pylibmc"), open: scripted(debianPython, "-B", "with_pylibmc.py"), perKill: 4, perRetry: 2, libmemcached: true},
		{name: "php", probe: php, open: scripted("php", "memcached.php"), perKill: 4, perRetry: 2, libmemcached: true},
		{name: "php-sessions", probe: php, open: scripted("php", "sessions.php"), verbs: "get set delete", perKill: 2, libmemcached: true},
		{name: "dalli", probe: []string{"ruby", "-e", "require 'dalli'"}, open: scripted("ruby", "dalli.rb"), perKill: 1, seamless: true, repeats: true},
		{
			name: "spymemcached", probe: []string{"javap", "-cp", spyJar, "net.spy.memcached.AddrUtil"}, perKill: 3, returns: true, reconnects: 3,
			build: []string{"javac", "-cp", spyJar, "-d", dir, "testdata/applications/Spy.java"},
			open:  spymemcached(dir),
		},
		{name: "nginx", probe: []string{"nginx", "-v"}, open: throughNginx, verbs: "get", seamless: true},
		{name: "haproxy", probe: []string{"haproxy", "-v"}, open: throughHAProxy, perKill: 3, reconnects: 3},
		{name: "go", probe: []string{"true"}, open: ownClient, perKill: 1, seamless: true},
		// The simulation shows that a stop costs these nothing. Here a busy machine may delay a write beyond the proxy's patience.
		{name: "proxy-go", probe: []string{"true"}, open: gomemcacheThroughProxy, perKill: 1, seamless: true},
		{name: "proxy-pymemcache", probe: python("pymemcache"), open: proxied(debianPython, "-B", "with_pymemcache.py"), perKill: 1, seamless: true},
		{name: "proxy-dalli", probe: []string{"ruby", "-e", "require 'dalli'"}, open: proxied("ruby", "dalli.rb"), perKill: 1, seamless: true, repeats: true},
	}
}

func (l *library) has(verb string) bool { return l.verbs == "" || strings.Contains(l.verbs, verb) }

// installedLibraries reports each other library as a test that is skipped.
func installedLibraries(t *testing.T) (installed []library) {
	for _, l := range allLibraries(t.TempDir()) {
		if err := exec.Command(l.probe[0], l.probe[1:]...).Run(); err != nil {
			t.Run(l.name, func(t *testing.T) { t.Skip("this client is not installed: ", err) })
			continue
		}
		if l.build != nil {
			attunetest.Output(t, exec.Command(l.build[0], l.build[1:]...))
		}
		installed = append(installed, l)
	}
	return installed
}

// launch runs a program until the test ends, and shows the end of its error output if it exits sooner.
func launch(t *testing.T, cmd *exec.Cmd) {
	var said strings.Builder
	cmd.Stderr = &said
	exited, err := testbed.Launch(cmd)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		select {
		case <-exited:
			t.Errorf("%v: %v\n%s", cmd, cmd.ProcessState, said.String()[max(said.Len()-2000, 0):])
		default:
			_ = cmd.Process.Kill() // it may have exited just now
			<-exited
		}
	})
}

func scripted(command ...string) func(*site) cache {
	return func(s *site) cache { return s.runScript(command, s.plain) }
}

// spymemcached runs with assertions at stops. It would not survive the line of a controller that is cut off with them.
func spymemcached(dir string) func(*site) cache {
	return func(s *site) cache {
		assertions := "-da"
		if s.event.stops > 0 {
			assertions = "-ea"
		}
		return scripted("java", assertions, "-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "-XX:-UsePerfData", "-cp", spyJar+":"+dir, "Spy")(s)
	}
}

func pymemcacheWithTLS(s *site) cache {
	return s.runScript([]string{"env", "TEST_CA=" + s.ca, debianPython, "-B", "with_pymemcache.py"}, s.secure)
}

// runScript starts a script, whose arguments are its timeout in seconds and its servers. It reads a command from each line.
func (s *site) runScript(command, servers []string) cache {
	cmd := exec.Command(command[0], slices.Concat(command[1:], []string{fmt.Sprint(s.timeout.Seconds())}, servers)...)
	cmd.Dir = "testdata/applications"
	in, inErr := cmd.StdinPipe()
	out, outErr := cmd.StdoutPipe()
	if err := errors.Join(inErr, outErr); err != nil {
		s.t.Fatal(err)
	}
	launch(s.t, cmd)
	lines := bufio.NewScanner(out)
	return func(verb, key, value string) reply {
		hung := time.AfterFunc(attunetest.Patience, func() { _ = cmd.Process.Kill() }) // launch reports that
		defer hung.Stop()
		fmt.Fprintln(in, verb, key, value)
		if !lines.Scan() {
			return reply{replyFailed, "the script has ended"}
		}
		status, text, _ := strings.Cut(lines.Text(), " ")
		return reply{status, text}
	}
}

func readText(t *testing.T, path string) string {
	text, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}

// documented returns the configuration that docs/topics/clients.md has for a proxy, with the addresses of the site.
func (s *site) documented(proxy, front string) string {
	block := regexp.MustCompile("(?s)```" + proxy + "\n(.*?)```").FindStringSubmatch(readText(s.t, "../../docs/topics/clients.md"))
	if block == nil {
		s.t.Fatal("docs/topics/clients.md has no configuration of ", proxy)
	}
	pairs := []string{"127.0.0.1:11211", front, "127.0.0.1:8080", front}
	for _, limit := range []string{"timeout connect ", "_timeout "} {
		pairs = append(pairs, limit+"1s", limit+s.timeout.String())
	}
	for i, n := range s.Nodes {
		addr := fmt.Sprintf("10.0.0.%d:8000", i+1)
		_, adminPort, _ := net.SplitHostPort(n.Admin)
		pairs = append(pairs, addr+" port 9090", n.Listen+" port "+adminPort, addr, n.Listen)
	}
	return strings.NewReplacer(pairs...).Replace(block[1])
}

func throughNginx(s *site) cache {
	front, dir := attunetest.FreeAddr(s.t), s.t.TempDir()
	conf := "daemon off; master_process off; pid pid; events {} http { access_log off;\n"
	for _, module := range []string{"client_body", "proxy", "fastcgi", "uwsgi", "scgi"} {
		conf += module + "_temp_path temp;\n"
	}
	attunetest.WriteFile(s.t, filepath.Join(dir, "conf"), []byte(conf+s.documented("nginx", front)+"}"))
	launch(s.t, exec.Command("nginx", "-e", "stderr", "-p", dir, "-c", "conf"))
	browser := &http.Client{Transport: new(http.Transport), Timeout: attunetest.Patience}
	s.t.Cleanup(browser.CloseIdleConnections)
	return func(_, key, _ string) reply {
		response, err := browser.Get("http://" + front + "/?" + key)
		if err != nil {
			return replyOf("", err)
		}
		defer response.Body.Close()
		body, err := io.ReadAll(response.Body)
		switch response.StatusCode {
		case http.StatusOK:
			return replyOf(string(body), err)
		case http.StatusNotFound:
			return reply{status: replyMiss}
		}
		return reply{replyFailed, response.Status}
	}
}

// throughHAProxy uses gomemcache, which does not fail over by itself.
func throughHAProxy(s *site) cache {
	front, conf := attunetest.FreeAddr(s.t), filepath.Join(s.t.TempDir(), "conf")
	patientChecks := fmt.Sprintf("defaults\n    timeout check %v", s.timeout)
	attunetest.WriteFile(s.t, conf, []byte(strings.Replace(s.documented("haproxy", front), "defaults", patientChecks, 1)))
	launch(s.t, exec.Command("haproxy", "-db", "-f", conf))
	c := memcache.New(front)
	c.Timeout = s.timeout
	return s.goCache(c)
}

func ownClient(s *site) cache {
	c := client.New(s.plain...)
	c.Timeout = s.timeout
	return s.goCache(c)
}

type goClient interface {
	io.Closer
	Get(key string) (*memcache.Item, error)
	GetMulti(keys []string) (map[string]*memcache.Item, error)
	Set(*memcache.Item) error
	Delete(key string) error
	Increment(key string, delta uint64) (uint64, error)
}

func (s *site) goCache(c goClient) cache {
	s.t.Cleanup(func() { c.Close() })
	return func(verb, key, value string) reply {
		switch verb {
		case "set":
			return replyOf("", c.Set(&memcache.Item{Key: key, Value: []byte(value)}))
		case "delete":
			return replyOf("", c.Delete(key))
		case "multi":
			items, err := c.GetMulti(strings.Split(key, ","))
			var text strings.Builder
			for key, item := range items {
				fmt.Fprintf(&text, "%s=%s ", key, item.Value)
			}
			return replyOf(text.String(), err)
		case "incr":
			number, err := c.Increment(key, 1)
			return replyOf(fmt.Sprint(number), err)
		}
		item, err := c.Get(key)
		if err != nil {
			return replyOf("", err)
		}
		return reply{replyOK, string(item.Value)}
	}
}

func replyOf(text string, err error) reply {
	switch {
	case errors.Is(err, memcache.ErrCacheMiss):
		return reply{status: replyMiss}
	case err != nil:
		return reply{replyFailed, err.Error()}
	}
	return reply{replyOK, text}
}

func TestApplicationsHaveTheDocumentedSettings(t *testing.T) {
	words := func(path string) string { return strings.Join(strings.Fields(readText(t, path)), " ") }
	for name, pattern := range map[string]string{
		"with_pymemcache.py":       `retry_attempts=\d+, dead_timeout=\d+`,
		"with_python_memcached.py": `dead_retry=\d+`,
		"with_pylibmc.py":          `\{"ketama".*?\}`,
		"memcached.php":            `setOptions\(.*?\)`,
		"dalli.rb":                 `down_retry_delay: \d+`,
		"Spy.java":                 `(\.?set\w+\(\d+\))+`,
	} {
		settings := regexp.MustCompile(pattern).FindString(words("testdata/applications/" + name))
		if settings == "" || !strings.Contains(words("../../docs/topics/clients.md"), settings) {
			t.Errorf("docs/topics/clients.md lacks the settings of %s: %q", name, settings)
		}
	}
}
