package lint

import (
	"bytes"
	"cmp"
	"encoding/json"
	"go/ast"
	"go/parser"
	"go/token"
	"go/types"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
)

// The tree is valid Go on the other systems, on macOS with its tests. To compile it there would compile all libraries
// twice more, while a check of types needs only their declarations.
func TestBulkTypesOnOtherSystems(t *testing.T) {
	t.Chdir(root)
	t.Run("darwin", func(t *testing.T) { checkTypes(t, "darwin", "-test=true") })
	t.Run("windows", func(t *testing.T) { checkTypes(t, "windows", "-test=false") })
}

// listedPackage is a package as go list describes it.
type listedPackage struct {
	ImportPath, Dir string
	GoFiles         []string
	ImportMap       map[string]string

	checked map[string]*types.Package // its dependencies are among these
}

func (p *listedPackage) Import(path string) (*types.Package, error) {
	return p.checked[cmp.Or(p.ImportMap[path], path)], nil
}

func checkTypes(t *testing.T, system, withTests string) {
	list := exec.Command("go", "list", "-deps", withTests, "-json=ImportPath,Dir,GoFiles,ImportMap", "./...")
	list.Env, list.Stderr = append(os.Environ(), "GOOS="+system, "CGO_ENABLED=0"), t.Output()
	out, err := list.Output()
	if err != nil {
		t.Fatal(err)
	}
	positions, checked := token.NewFileSet(), map[string]*types.Package{"unsafe": types.Unsafe}
	for packages := json.NewDecoder(bytes.NewReader(out)); packages.More(); {
		p := &listedPackage{checked: checked}
		if err := packages.Decode(p); err != nil {
			t.Fatal(err)
		}
		if p.ImportPath == "unsafe" || strings.HasSuffix(p.ImportPath, ".test") {
			continue
		}
		var files []*ast.File
		for _, name := range p.GoFiles {
			file, err := parser.ParseFile(positions, filepath.Join(p.Dir, name), nil, parser.SkipObjectResolution)
			if err != nil {
				t.Fatal(err)
			}
			files = append(files, file)
		}
		config := types.Config{Importer: p, IgnoreFuncBodies: !strings.HasPrefix(p.ImportPath, module)}
		checked[p.ImportPath], err = config.Check(p.ImportPath, positions, files, nil)
		if err != nil {
			t.Fatal(err)
		}
	}
}
