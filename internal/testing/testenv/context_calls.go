package testenv

import (
	"go/ast"
	"go/parser"
	"go/token"
	"go/types"
	"path/filepath"
	"strings"
	"testing"
)

// ContextCalls returns the exported functions and methods of the packages in dirs whose first parameter is a context, as
// "election.Run" and "Node.Acquire". It reads the source, since reflection finds neither functions nor new types.
func ContextCalls(t testing.TB, dirs ...string) (names []string) {
	t.Helper()
	for _, dir := range dirs {
		paths, err := filepath.Glob(filepath.Join(dir, "*.go"))
		if err != nil || len(paths) == 0 {
			t.Fatalf("no Go files in %s: %v", dir, err)
		}
		for _, path := range paths {
			if strings.HasSuffix(path, "_test.go") {
				continue
			}
			file, err := parser.ParseFile(token.NewFileSet(), path, nil, parser.SkipObjectResolution)
			if err != nil {
				t.Fatal(err)
			}
			names = append(names, contextCallsOf(file)...)
		}
	}
	return names
}

func contextCallsOf(file *ast.File) (names []string) {
	for _, d := range file.Decls {
		f, ok := d.(*ast.FuncDecl)
		if !ok || !f.Name.IsExported() || f.Type.Params.NumFields() == 0 || types.ExprString(f.Type.Params.List[0].Type) != "context.Context" {
			continue
		}
		if f.Recv == nil {
			names = append(names, file.Name.Name+"."+f.Name.Name)
		} else if receiver := strings.TrimPrefix(types.ExprString(f.Recv.List[0].Type), "*"); ast.IsExported(receiver) {
			names = append(names, receiver+"."+f.Name.Name)
		}
	}
	return names
}
