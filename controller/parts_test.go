package controller

import (
	"go/ast"
	"go/parser"
	"go/token"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

// Only the files that doc.go lists under the node name it. The others are parts, which are given what
// they use.
func TestPartsDoNotReferToTheNode(t *testing.T) {
	node := []string{"controller.go", "reload.go", "cluster.go", "left.go", "stats.go", "stats_shards.go", "metrics.go", "admin.go", "gateway.go", "trace.go"}
	names, err := filepath.Glob("*.go")
	if err != nil {
		t.Fatal(err)
	}
	for _, name := range names {
		if slices.Contains(node, name) || strings.HasSuffix(name, "_test.go") {
			continue
		}
		files := token.NewFileSet()
		file, err := parser.ParseFile(files, name, nil, parser.SkipObjectResolution)
		if err != nil {
			t.Fatal(err)
		}
		ast.Inspect(file, func(n ast.Node) bool {
			if pointer, ok := n.(*ast.StarExpr); ok {
				if to, ok := pointer.X.(*ast.Ident); ok && to.Name == "Node" {
					t.Errorf("%v refers to the Node", files.Position(to.Pos()))
				}
			}
			return true
		})
	}
}
