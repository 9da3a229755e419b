package apicheck

import (
	"go/ast"
	"go/importer"
	"go/parser"
	"go/token"
	"go/types"
	"io"
	"maps"
	"os"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestGoAPI(t *testing.T) {
	tree := checkout(t)
	paths := publicPackages(t, tree)
	t.Log("comparing", shorten(strings.Join(paths, " ")))
	released := loadTypes(t, tree, paths)
	require.Len(t, released, len(paths))
	// Modules of tests declare nothing, and may be removed.
	maps.DeleteFunc(released, func(_ string, p *types.Package) bool { return p.Scope().Len() == 0 })
	changes := incompatibleChanges(released, loadTypes(t, workingTree, paths))
	checkAccepted(t, "api.txt", readManual(t, tree).aboutShownNames(changes))
}

// loadTypes compiles those of the packages that a tree has.
func loadTypes(t *testing.T, tree string, paths []string) packageSet {
	present := goList(t, tree, "-find", "work")
	paths = slices.DeleteFunc(slices.Clone(paths), func(path string) bool { return len(present[path].GoFiles) == 0 })
	compiled := goList(t, tree, append([]string{"-export"}, paths...)...)
	exports := importer.ForCompiler(token.NewFileSet(), "gc", func(path string) (io.ReadCloser, error) { return os.Open(compiled[path].Export) })
	packages := make(packageSet)
	for _, path := range paths {
		p, err := exports.Import(path)
		require.NoError(t, err)
		packages[path] = p
	}
	return packages
}

func TestIncompatibleChanges(t *testing.T) {
	const source = `
		type Seq[T any] func(func(T) bool)
		type Info struct{ Path string "json:\"path\""; Group Group }
		type Group struct{ Term uint64 }
		func (Info) Valid() bool
		type Hook interface{ Call() }
		---
		const Max = 1
		type Info = hidden.Info
		type Hook = hidden.Hook
		type Event struct{ Name string }
		func Watch(prefix string) hidden.Seq[Event]
		func Close()`
	for _, c := range []struct{ name, from, to, want string }{
		{"new function", "func Close()", "func Close(); func Open()", ""},
		{"new field", "Term uint64", "Term, Vote uint64", ""},
		{"renamed parameter", "prefix string", "name string", ""},
		{"renamed type with an alias", "type Event struct", "type Event = Change; type Change struct", ""},
		{"removed function", "func Close()", "", "Close: removed"},
		{"constant", "Max = 1", "Max = 2", "Max: value changed"},
		{"type argument", "Seq[Event]", "Seq[*Event]", "Watch: changed"},
		{"field behind an alias", "Path string", "Dir string", "Info.Path: removed"},
		{"nested field behind an alias", "Term uint64", "Term int", "Group.Term: changed"},
		{"method behind an alias", "(Info) Valid", "(*Info) Valid", "Info.Valid: removed"},
		{"interface behind an alias", "Call()", "Call(); Stop()", "Hook: changed"},
		{"comparability behind an alias", "Term uint64", "Term uint64; Peers []int", "Info: no longer comparable"},
		{"JSON key", `"path`, `"Path`, "Info.Path: JSON"},
		{"optional JSON key", `"path`, `"path,omitempty`, "Info.Path: JSON"},
		{"implicit JSON key", "Name string", `Name string "json:\"-\""`, "Event.Name: JSON"},
	} {
		t.Run(c.name, func(t *testing.T) {
			require.Contains(t, source, c.from)
			changes := incompatibleChanges(typeCheck(t, source), typeCheck(t, strings.Replace(source, c.from, c.to, 1)))
			if c.want == "" {
				require.Empty(t, changes)
			} else {
				require.Contains(t, strings.Join(changes, "\n"), c.want)
			}
		})
	}
	require.Equal(t, []string{"quorumlock: package removed"}, incompatibleChanges(typeCheck(t, source), nil))
}

// A type may move to another package if it leaves an alias. It is compared as closely there.
func TestMovedType(t *testing.T) {
	const released = `---
		type Kind int
		const Granted Kind = 1
		type Event struct{ Kind Kind; Name string }
		func (Event) Valid() bool
		func Watch() []Event`
	const moved = `
		type Kind int
		type Event struct{ Kind Kind; Name string }
		func (Event) Valid() bool
		type Other Event
		---
		type Kind = hidden.Kind
		const Granted Kind = 1
		type Event = hidden.Event
		func Watch() []Event`
	require.Empty(t, incompatibleChanges(typeCheck(t, released), typeCheck(t, moved)))
	for _, c := range []struct{ from, to, want string }{
		{"Name string", "Lock string", "Event.Name: removed"},
		{"Name string", "Name []byte", "Event.Name: changed"},
		{"func (Event) Valid() bool", "", "Event.Valid: removed"},
		{"Kind int", "Kind uint", "Kind: changed"},
		{"Kind = 1", "Kind = 2", "Granted: value changed"},
		{"const Granted", "var Granted", "Granted: changed"},
		{"Watch() []Event", "Watch() []hidden.Other", "Watch: changed"},
		{"type Event = hidden.Event", "type Event = hidden.Other", "Event.Valid: removed"},
	} {
		changes := incompatibleChanges(typeCheck(t, released), typeCheck(t, strings.Replace(moved, c.from, c.to, 1)))
		require.Contains(t, strings.Join(changes, "\n"), c.want, c.to)
	}
}

// typeCheck returns a public package. Its source follows "---" and that of the internal package hidden.
func typeCheck(t *testing.T, source string) packageSet {
	check := func(path, source string, imports types.Importer) *types.Package {
		files := token.NewFileSet()
		file, err := parser.ParseFile(files, "", source, 0)
		require.NoError(t, err)
		p, err := (&types.Config{Importer: imports, IgnoreFuncBodies: true}).Check(path, files, []*ast.File{file}, nil)
		require.NoError(t, err)
		return p
	}
	internal, public, _ := strings.Cut(source, "---")
	hidden := check(rootModule+"/internal/hidden", "package hidden"+internal, nil)
	return packageSet{rootModule: check(rootModule, `package quorumlock; import "hidden"`+public, onlyImport{hidden})}
}

type onlyImport struct{ pkg *types.Package }

func (i onlyImport) Import(string) (*types.Package, error) { return i.pkg, nil }
