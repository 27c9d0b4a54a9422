package view

import (
	"errors"
	"flag"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/attunekv/attune/internal/status"
	"github.com/attunekv/attune/internal/status/released"
)

var rewrite = flag.Bool("rewrite", false, "write the output of attune show into testdata")

// The files testdata/show/*.stats have the responses of controllers without `stats status`.
func TestShowOfRecordedStatistics(t *testing.T) {
	for _, name := range []string{"linearizable", "servers", "keyspaces"} {
		file := filepath.Join("testdata", "show", name)
		recorded, err := os.ReadFile(file + ".stats")
		if err != nil {
			t.Fatal(err)
		}
		var stats []status.Line
		for line := range strings.SplitSeq(string(recorded), "\n") {
			if words := strings.SplitN(line, " ", 3); len(words) == 3 {
				stats = append(stats, status.Line{Name: words[1], Value: words[2]})
			}
		}
		s := newClusterState(released.Cluster(stats), stats)
		var out strings.Builder
		err = errors.Join(s.print(&out, false, false), s.print(&out, true, false))
		if err == nil && *rewrite {
			err = os.WriteFile(file+".txt", []byte(out.String()), 0o644)
		}
		if want, _ := os.ReadFile(file + ".txt"); err != nil || out.String() != string(want) {
			t.Errorf("the output differs from %s.txt, which -rewrite updates: %v\n%s", file, err, &out)
		}
	}
}
