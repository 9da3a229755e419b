package lint

import (
	"encoding/json"
	"errors"
	"go/ast"
	"go/parser"
	"go/token"
	"go/types"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock/internal/testing/testenv"
)

// A listed package is what go list says of it.
type listed struct {
	ImportPath, Name, Dir string
	GoFiles               []string
	ImportMap             map[string]string
	Module                *struct{ GoVersion string }
	DepOnly               bool
}

// The module's packages and their tests have no type errors on other systems. This reads the sources of all that
// they import, without compiling any of it: go vet takes twenty times as long.
func TestTypesOnOtherSystems(t *testing.T) {
	if testenv.Short(t) {
		t.Skip("it needs no race detector")
	}
	files := sources{token.NewFileSet(), make(map[string]*ast.File)}
	for _, system := range []string{"darwin", "windows"} {
		t.Run(system, func(t *testing.T) {
			cmd := exec.Command("go", "list", "-deps", "-test", "-json=ImportPath,Name,Dir,GoFiles,ImportMap,Module,DepOnly", "./...")
			cmd.Dir, cmd.Stderr = "../../..", os.Stderr
			cmd.Env = append(os.Environ(), "GOOS="+system, "GOARCH=amd64", "CGO_ENABLED=0", "GOWORK=off")
			out, err := cmd.StdoutPipe()
			require.NoError(t, err)
			require.NoError(t, cmd.Start())
			checked := map[string]*types.Package{"unsafe": types.Unsafe}
			own := 0
			for list := json.NewDecoder(out); ; {
				var p listed
				if err := list.Decode(&p); errors.Is(err, io.EOF) {
					break
				} else if err != nil {
					t.Fatal(err)
				}
				if p.ImportPath == "unsafe" || strings.HasSuffix(p.ImportPath, ".test") { // whose main is generated
					continue
				}
				checked[p.ImportPath] = p.check(t, files, checked)
				if !p.DepOnly {
					own++
				}
			}
			require.NoError(t, cmd.Wait())
			require.Greater(t, own, 30)
		})
	}
}

// sources parses each file once. A package is listed for each system, and again for each test of a package that it imports.
type sources struct {
	fset   *token.FileSet
	parsed map[string]*ast.File
}

func (s sources) parse(t *testing.T, path string) *ast.File {
	if s.parsed[path] == nil {
		f, err := parser.ParseFile(s.fset, path, nil, parser.SkipObjectResolution)
		require.NoError(t, err)
		s.parsed[path] = f
	}
	return s.parsed[path]
}

// check checks a package whose imports were checked before.
func (p *listed) check(t *testing.T, s sources, checked map[string]*types.Package) *types.Package {
	var files []*ast.File
	for _, name := range p.GoFiles {
		files = append(files, s.parse(t, filepath.Join(p.Dir, name)))
	}
	conf := types.Config{
		IgnoreFuncBodies: p.DepOnly,
		Sizes:            types.SizesFor("gc", "amd64"),
		Importer: importer(func(path string) (*types.Package, error) {
			if as := p.ImportMap[path]; as != "" {
				path = as
			}
			if checked[path] == nil {
				return nil, errors.New("not listed before")
			}
			return checked[path], nil
		}),
		Error: func(err error) {
			if !p.DepOnly {
				t.Error(err)
			}
		},
	}
	if p.Module != nil && p.Module.GoVersion != "" {
		conf.GoVersion = "go" + p.Module.GoVersion
	}
	path, _, _ := strings.Cut(p.ImportPath, " ") // or the package as its tests see it
	pkg, _ := conf.Check(path, s.fset, files, nil)
	return pkg
}

type importer func(path string) (*types.Package, error)

func (i importer) Import(path string) (*types.Package, error) { return i(path) }
