package lint

import (
	"fmt"
	"go/ast"
	"slices"
	"strings"
	"testing"
)

// repeatedFields returns the fields of a log line that the arguments of a call would repeat. A parser of JSON keeps
// only one of them. Fields that With has added are not visible here, so the simulation checks whole lines.
func repeatedFields(call *ast.CallExpr) (repeated []string) {
	seen := []string{"level", "ts", "logger", "msg"}
	if method, ok := call.Fun.(*ast.SelectorExpr); !ok || method.Sel.Name != "With" {
		seen = append(seen, "node") // the log of each controller has it
	}
	for _, arg := range call.Args {
		name := fieldName(arg)
		if name != "" && slices.Contains(seen, name) {
			repeated = append(repeated, name)
		}
		seen = append(seen, name)
	}
	return repeated
}

// fieldName returns the name of the field that an expression such as zap.Int("shard", 1) makes, or "".
func fieldName(e ast.Expr) string {
	call, ok := e.(*ast.CallExpr)
	if !ok || len(call.Args) == 0 {
		return ""
	}
	function, ok := call.Fun.(*ast.SelectorExpr)
	if !ok || fmt.Sprint(function.X) != "zap" {
		return ""
	}
	if function.Sel.Name == "Error" {
		return "error"
	}
	if name, ok := call.Args[0].(*ast.BasicLit); ok {
		return strings.Trim(name.Value, `"`)
	}
	return ""
}

func TestLinterFindsRepeatedLogFields(t *testing.T) {
	for call, want := range map[string]int{
		`log.Info("", zap.Int("a", 1), zap.Error(err))`:         0,
		`log.With(zap.String("node", name))`:                    0,
		`log.Info("", zap.String("node", name))`:                1,
		`log.Info("", zap.Stringer("level", level))`:            1,
		`log.Info("", zap.String("error", ""), zap.Error(err))`: 1,
	} {
		if found := compressed(t, "a.go", "package a\nfunc f() {\n"+call+"\n}"); len(found) != want {
			t.Errorf("%s: %q, want %d findings", call, found, want)
		}
	}
}
