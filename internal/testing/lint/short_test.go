package lint

import (
	"go/ast"
	"go/types"
	"os"
	"path"
	"path/filepath"
)

// shortIsRecorded keeps .ci/run from taking a shortened test for a complete one: see testenv.Short. TestMain has no test to
// record, and may only skip whole tests.
func shortIsRecorded(f *file) (wrong []string) {
	if f.dir == "internal/testing/testenv" || !inRootModule(f.dir) {
		return nil
	}
	ast.Inspect(f.File, func(n ast.Node) bool {
		switch n := n.(type) {
		case *ast.FuncDecl:
			return n.Name.Name != "TestMain"
		case *ast.SelectorExpr:
			if types.ExprString(n) == "testing.Short" {
				wrong = append(wrong, f.at(n)+": testing.Short: call testenv.Short, so that .ci/run also runs the test in full")
			}
		}
		return true
	})
	return wrong
}

func inRootModule(dir string) bool {
	for ; dir != "."; dir = path.Dir(dir) {
		if _, err := os.Stat(filepath.Join("..", "..", "..", dir, "go.mod")); err == nil {
			return false
		}
	}
	return true
}
