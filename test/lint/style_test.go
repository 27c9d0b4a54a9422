package lint

import (
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"io/fs"
	"path/filepath"
	"strings"
	"testing"
)

// TestCodeIsWrittenOut is a linter for all Go files, tests included.
func TestCodeIsWrittenOut(t *testing.T) {
	t.Chdir(root)
	err := filepath.WalkDir(".", func(name string, d fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		if d.IsDir() && (name == "bin" || name == ".git") {
			return filepath.SkipDir
		}
		if !strings.HasSuffix(name, ".go") {
			return nil
		}
		for _, finding := range compressed(t, name, nil) {
			t.Error(finding)
		}
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
}

// compressed returns the places of a file that hide something from a reader. With a nil source it reads the file.
func compressed(t *testing.T, name string, source any) (findings []string) {
	files := token.NewFileSet()
	file, err := parser.ParseFile(files, name, source, parser.SkipObjectResolution)
	if err != nil {
		t.Fatal(err)
	}
	report := func(n ast.Node, advice string) {
		findings = append(findings, fmt.Sprintf("%v: %s", files.Position(n.Pos()), advice))
	}
	checkHeader := func(init ast.Stmt) {
		assignment, ok := init.(*ast.AssignStmt)
		declares := ok && assignment.Tok == token.DEFINE
		if init != nil && !declares {
			report(init, "a header may only declare variables: make this a statement of its own")
		}
	}
	isTest := strings.HasSuffix(name, "_test.go")
	ast.Inspect(file, func(n ast.Node) bool {
		switch n := n.(type) {
		case *ast.IfStmt:
			checkHeader(n.Init)
		case *ast.SwitchStmt:
			checkHeader(n.Init)
		case *ast.CallExpr:
			for _, field := range repeatedFields(n) {
				report(n, "the line of the log already has a field "+field+": choose another name")
			}
		case *ast.BinaryExpr:
			if n.Op == token.LOR && (isAnd(n.X) || isAnd(n.Y)) {
				report(n, "&& is mixed with ||: name the parts, or add parentheses")
			}
			if c := connectivesOf(n); c.isLong() && !isTest {
				report(n, "a long condition has both && and ||: name a part of it")
				return false
			}
		}
		return true
	})
	return findings
}

// connectives counts the && and || of one condition.
type connectives struct{ and, or int }

func (c connectives) isLong() bool { return c.and > 0 && c.or > 0 && c.and+c.or > 2 }

func connectivesOf(e ast.Expr) (c connectives) {
	ast.Inspect(e, func(n ast.Node) bool {
		switch n := n.(type) {
		case *ast.ParenExpr, *ast.UnaryExpr:
			return true
		case *ast.BinaryExpr:
			switch n.Op {
			case token.LAND:
				c.and++
				return true
			case token.LOR:
				c.or++
				return true
			}
		}
		return false
	})
	return c
}

func isAnd(e ast.Expr) bool {
	binary, ok := e.(*ast.BinaryExpr)
	return ok && binary.Op == token.LAND
}

func TestLinterFindsWhatIsCompressed(t *testing.T) {
	for code, want := range map[string]int{
		"if err := f(); err != nil {}":   0,
		"if err = f(); err != nil {}":    1,
		"if a {} else if f(); b {}":      1,
		"switch n++; {}":                 1,
		"_ = a || (b && c)":              0,
		"_ = a || b && c":                1,
		"_ = a && b && c && d":           0,
		"_ = a && !(b || c) && d":        1,
		"_ = a && f(b || c) && d":        0,
		"for n = 0; a && b || c; n++ {}": 1,
	} {
		if got := compressed(t, "f.go", "package p; func f() { "+code+" }"); len(got) != want {
			t.Errorf("%s: %q", code, got)
		}
	}
}
