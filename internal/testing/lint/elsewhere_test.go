package lint

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"go/types"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock/internal/testing/testenv"
)

// unpublished are the modules that no user installs.
var unpublished = []string{"bench", "examples", "tests"}

// The other tests are built in the workspace, and for one system. The workspace raises the versions of dependencies, so it may
// hide an error that a user of one module would get. This test checks the types of each module by itself, also for macOS and
// Windows. Compiling them all would take ten times as long.
func TestTypesOutsideTheWorkspace(t *testing.T) {
	testenv.SkipSlow(t)
	root := filepath.Join("..", "..", "..")
	checker := newTypeChecker()
	check := func(dir, system string, flags ...string) {
		t.Run(system+"/"+dir, func(t *testing.T) {
			require.Empty(t, checker.checkModule(t, filepath.Join(root, dir), system, flags...))
		})
	}
	submodules := submodulesOf(t, root)
	for _, dir := range submodules {
		check(dir, "linux", "-test")
	}
	for _, system := range []string{"darwin", "windows"} {
		check(".", system, "-test")
		for _, dir := range submodules {
			if !slices.Contains(unpublished, dir) {
				check(dir, system)
			}
		}
	}
	check(".", "linux", "-test")
}

func TestTypeErrorsAreFound(t *testing.T) {
	testenv.SkipSlow(t)
	dir := t.TempDir()
	for name, text := range map[string]string{
		"go.mod":             "module " + module + "\n\ngo 1.27.0\n",
		"a.go":               "package a\n\nimport \"" + module + "/b\"\n\nfunc f() int { return b.Size }\n",
		"a_darwin_test.go":   "package a\n\nfunc g() { notDeclared() }\n",
		"b/b_unix.go":        "//go:build unix\n\npackage b\n\nvar Size int\n",
		"b/other_windows.go": "package b\n\nvar Size uint\n",
	} {
		require.NoError(t, os.MkdirAll(filepath.Dir(filepath.Join(dir, name)), 0o777))
		require.NoError(t, os.WriteFile(filepath.Join(dir, name), []byte(text), 0o666))
	}
	checker := newTypeChecker()
	require.Empty(t, checker.checkModule(t, dir, "linux", "-test"))
	require.ErrorContains(t, errors.Join(checker.checkModule(t, dir, "darwin", "-test")...), "undefined: notDeclared")
	require.ErrorContains(t, errors.Join(checker.checkModule(t, dir, "windows")...), "cannot use b.Size", "a.go is the same, but its import is not")
}

func submodulesOf(t *testing.T, root string) (dirs []string) {
	for _, pattern := range []string{"*/go.mod", "*/*/go.mod"} {
		paths, err := filepath.Glob(filepath.Join(root, pattern))
		require.NoError(t, err)
		for _, path := range paths {
			dir, err := filepath.Rel(root, filepath.Dir(path))
			require.NoError(t, err)
			dirs = append(dirs, filepath.ToSlash(dir))
		}
	}
	require.Subset(t, dirs, unpublished)
	return dirs
}

// A listed package is what go list says of it.
type listed struct {
	ImportPath, Dir  string
	GoFiles, Imports []string
	ImportMap        map[string]string
	Module           *struct{ GoVersion string }
}

// A typeChecker parses each file once, and checks a package again only if its files or its imports differ.
type typeChecker struct {
	fset    *token.FileSet
	parsed  map[string]*ast.File
	checked map[string]*types.Package
}

func newTypeChecker() *typeChecker {
	return &typeChecker{fset: token.NewFileSet(), parsed: make(map[string]*ast.File), checked: make(map[string]*types.Package)}
}

// checkModule returns the type errors in this project's packages that no earlier call has returned. The flags go to go list.
func (c *typeChecker) checkModule(t *testing.T, dir, system string, flags ...string) (wrong []error) {
	cmd := exec.Command("go", slices.Concat([]string{"list", "-deps", "-json=ImportPath,Dir,GoFiles,Imports,ImportMap,Module"}, flags, []string{"./..."})...)
	cmd.Dir, cmd.Stderr = dir, t.Output()
	cmd.Env = append(os.Environ(), "GOOS="+system, "GOARCH=amd64", "CGO_ENABLED=0", "GOWORK=off")
	out, err := cmd.Output()
	require.NoError(t, err)
	require.NotEmpty(t, out)

	packages := map[string]*types.Package{"unsafe": types.Unsafe}
	for list := json.NewDecoder(bytes.NewReader(out)); list.More(); { // a package follows its imports
		var p listed
		require.NoError(t, list.Decode(&p))
		if p.ImportPath == "unsafe" || strings.HasSuffix(p.ImportPath, ".test") { // whose main is generated
			continue
		}
		key := fmt.Sprint(p.ImportPath, p.Dir, p.GoFiles)
		for _, path := range p.Imports {
			key += fmt.Sprintf(" %p", packages[path])
		}
		if c.checked[key] == nil {
			pkg, errs := c.checkPackage(t, p, packages)
			c.checked[key] = pkg
			wrong = append(wrong, errs...)
		}
		packages[p.ImportPath] = c.checked[key]
	}
	return wrong
}

// checkPackage reads only the declarations of another project's package, and ignores its errors.
func (c *typeChecker) checkPackage(t *testing.T, p listed, imports map[string]*types.Package) (pkg *types.Package, wrong []error) {
	ours := strings.HasPrefix(p.ImportPath, module)
	var files []*ast.File
	for _, name := range p.GoFiles {
		file := c.parse(t, filepath.Join(p.Dir, name))
		if !ours {
			dropFunctionBodies(file)
		}
		files = append(files, file)
	}
	conf := types.Config{
		IgnoreFuncBodies: !ours,
		Sizes:            types.SizesFor("gc", "amd64"),
		Importer: importer(func(path string) (*types.Package, error) {
			if as := p.ImportMap[path]; as != "" {
				path = as
			}
			if imports[path] == nil {
				return nil, errors.New("not listed before")
			}
			return imports[path], nil
		}),
		Error: func(err error) {
			if ours {
				wrong = append(wrong, err)
			}
		},
	}
	if p.Module != nil && p.Module.GoVersion != "" {
		conf.GoVersion = "go" + p.Module.GoVersion
	}
	path, _, _ := strings.Cut(p.ImportPath, " ") // or the package as its tests see it
	pkg, _ = conf.Check(path, c.fset, files, nil)
	return pkg, wrong
}

func (c *typeChecker) parse(t *testing.T, path string) *ast.File {
	if c.parsed[path] == nil {
		f, err := parser.ParseFile(c.fset, path, nil, parser.SkipObjectResolution)
		require.NoError(t, err)
		c.parsed[path] = f
	}
	return c.parsed[path]
}

// dropFunctionBodies frees most of a file's memory.
func dropFunctionBodies(file *ast.File) {
	for _, declaration := range file.Decls {
		if f, ok := declaration.(*ast.FuncDecl); ok && f.Body != nil {
			f.Body.List = nil
		}
	}
}

type importer func(path string) (*types.Package, error)

func (i importer) Import(path string) (*types.Package, error) { return i(path) }
