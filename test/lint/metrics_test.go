package lint

import (
	"flag"
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"io/fs"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/attunekv/attune/test/attunetest"
)

var rewrite = flag.Bool("rewrite", false, "write the metrics of the code into docs/reference/metrics.md")

// TestGeneratedTablesOfMetrics takes the metrics from the source, as no single setup exports all of them.
func TestGeneratedTablesOfMetrics(t *testing.T) {
	t.Chdir(root)
	for process, folders := range map[string][]string{"controller": {"controller"}, "proxy": {"proxy", "cmd"}} {
		var rows []string
		for _, folder := range folders {
			rows = append(rows, metricRows(t, folder)...)
		}
		if len(rows) < 20 {
			t.Fatalf("found only %d metrics of the %s", len(rows), process)
		}
		slices.Sort(rows)
		table := "| metric | meaning |\n|---|---|\n" + strings.Join(rows, "")
		part := attunetest.Generated{Path: "docs/reference/metrics.md", Begin: "<!-- " + process + " -->\n", End: "<!-- end of " + process + " -->\n"}
		part.Require(t, table, *rewrite)
	}
}

// metricRows returns a row of the manual for each metric that the code below folder describes.
func metricRows(t *testing.T, folder string) (rows []string) {
	err := filepath.WalkDir(folder, func(file string, _ fs.DirEntry, err error) error {
		if err != nil || !strings.HasSuffix(file, ".go") || strings.HasSuffix(file, "_test.go") {
			return err
		}
		f, err := parser.ParseFile(token.NewFileSet(), file, nil, 0)
		if err != nil {
			return err
		}
		for node := range ast.Preorder(f) {
			if isMetricOptions(node) {
				t.Errorf("%s: describe each metric with prometheus.NewDesc, so that the manual lists it", file)
			}
			if !describesMetric(node) {
				continue
			}
			texts := stringsIn(node)
			if len(texts) < 2 || !strings.HasPrefix(texts[0], "attune_") {
				t.Fatalf("%s: the name, help and labels of a metric must be literals; have %q", file, texts)
			}
			name, help, labels := texts[0], texts[1], texts[2:]
			if len(labels) > 0 {
				name += "{" + strings.Join(labels, ",") + "}"
			}
			rows = append(rows, fmt.Sprintf("| `%s` | %s |\n", name, help))
		}
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
	return rows
}

// describesMetric reports whether node is a call of prometheus.NewDesc.
func describesMetric(node ast.Node) bool {
	call, ok := node.(*ast.CallExpr)
	if !ok {
		return false
	}
	function, ok := call.Fun.(*ast.SelectorExpr)
	return ok && function.Sel.Name == "NewDesc"
}

// isMetricOptions reports whether node names a type with which package prometheus describes a metric by itself.
func isMetricOptions(node ast.Node) bool {
	name, ok := node.(*ast.Ident)
	return ok && slices.Contains([]string{"CounterOpts", "GaugeOpts", "HistogramOpts", "SummaryOpts"}, name.Name)
}

// stringsIn returns the string literals below node, in their order.
func stringsIn(node ast.Node) (texts []string) {
	for below := range ast.Preorder(node) {
		if literal, ok := below.(*ast.BasicLit); ok && literal.Kind == token.STRING {
			text, _ := strconv.Unquote(literal.Value) // the parser has checked it
			texts = append(texts, text)
		}
	}
	return texts
}
