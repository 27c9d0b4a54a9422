package sim

import (
	"embed"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"
)

// statusFiles are embedded, as a simulation runs in another directory. To write them anew, set ATTUNE_SIM_GOLDEN to the
// absolute path of theirs.
//
//go:embed testdata/status
var statusFiles embed.FS

// The golden files have the names and the forms of everything that controllers print about themselves, and their verdicts
// in full. Programs depend on the names, so a release may only add some.
func TestSimStatusKeepsItsNames(t *testing.T) {
	servers := trio()
	servers.level = causal
	for name, s := range map[string]shape{
		"linearizable": {level: linearizable, controllers: 3, durable: true},
		"servers":      servers,
		"keyspaces":    {level: eventual, controllers: 3, shards: 2, replicas: 3, keyspaces: "lock: level=linearizable eviction=none"},
	} {
		t.Run(name, func(t *testing.T) {
			simulate(t, s, func(w *world) {
				w.fill(w.n(1), "k", 20, "v")
				time.Sleep(15 * time.Second)
				lines := w.printed("healthy")
				w.kill(w.n(3))
				for _, server := range w.n(2).servers {
					server.Kill()
				}
				time.Sleep(30 * time.Second)
				w.requireLines(name+".txt", append(lines, w.printed("broken")...))
			})
		})
	}
}

func (w *world) requireLines(file string, lines []string) {
	slices.Sort(lines)
	if dir := os.Getenv("ATTUNE_SIM_GOLDEN"); dir != "" {
		w.must(os.WriteFile(filepath.Join(dir, file), []byte(strings.Join(slices.Compact(lines), "\n")+"\n"), 0o644))
		return
	}
	golden, err := statusFiles.ReadFile("testdata/status/" + file)
	w.must(err)
	for want := range strings.SplitSeq(strings.TrimSpace(string(golden)), "\n") {
		if !slices.Contains(lines, want) {
			w.t.Errorf("no controller prints %s", want)
		}
	}
}

var (
	digits = regexp.MustCompile(`\b[0-9][0-9.e+-]*|[0-9]+$`)
	// byChance matches what is printed only in some runs, or on some systems.
	byChance = regexp.MustCompile(`events\[\]\.(since|shards)|collection_waits|^metrics (# TYPE )?(go|process)_|_bucket\{|\.(view|last)\.`)
	dirLabel = regexp.MustCompile(`dir="[^"]*"`)
)

// printed returns a line for each name that some controller prints, and for each part of the verdict of n1.
func (w *world) printed(phase string) (lines []string) {
	for _, m := range w.running() {
		for _, command := range []string{"stats attune", "stats shards", "stats troubles"} {
			for name, value := range w.statsOf(m, command) {
				line := command + " " + digits.ReplaceAllString(name, "N")
				if strings.HasPrefix(name, "member_") || strings.HasPrefix(name, "fleet_") {
					line += fmt.Sprintf(" has %d fields", len(strings.Fields(value)))
				}
				lines = append(lines, line)
			}
		}
		metrics, err := w.request(m, "/metrics", nil, clientTimeout)
		w.must(err)
		for line := range strings.Lines(dirLabel.ReplaceAllString(string(metrics), "dir")) {
			if strings.HasPrefix(line, "# TYPE") {
				lines = append(lines, "metrics "+strings.TrimSpace(line))
			} else if name, _, labelled := strings.Cut(line, "} "); labelled {
				lines = append(lines, "metrics "+digits.ReplaceAllString(name, "N")+"}")
			}
		}
		for _, route := range []string{"/api/node", "/api/cluster", "/shards", "/keyspaces"} {
			var body any
			if w.get(m, route, &body) == nil {
				lines = append(lines, flatten(route+" ", body, "%T")...)
			}
		}
	}
	var verdict any
	w.must(w.get(w.n(1), "/api/health", &verdict))
	lines = append(lines, flatten("/api/health "+phase+" ", verdict, "%v")...)
	return slices.DeleteFunc(lines, byChance.MatchString)
}

// flatten returns the path of each value in a JSON document, with the value in a format.
func flatten(path string, value any, format string) (lines []string) {
	switch value := value.(type) {
	case nil:
	case map[string]any:
		for name, field := range value {
			lines = append(lines, flatten(path+"."+name, field, format)...)
		}
	case []any:
		for _, element := range value {
			lines = append(lines, flatten(path+"[]", element, format)...)
		}
	default:
		lines = append(lines, path+" "+fmt.Sprintf(format, value))
	}
	return lines
}
