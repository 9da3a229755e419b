package lint

import (
	"go/ast"
	"os"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

// A document that names what is no longer there sends its reader on a search. So each name
// that a document gives in code style, and that can only be a Go identifier or a Go file of
// this repository, must be declared in it.

var (
	fenced     = regexp.MustCompile("(?ms)^[ \t]*```.*?^[ \t]*```[ \t]*$")
	inCode     = regexp.MustCompile("`([^`\n]+)`")
	identifier = regexp.MustCompile(`^(?:[A-Za-z_]\w*\.)*[A-Za-z_]\w*$`)
	goFile     = regexp.MustCompile(`^[\w/.-]+\.go$`)
	allCaps    = regexp.MustCompile(`^[A-Z][A-Z0-9_]*$`)
	otherFile  = regexp.MustCompile(`\.(?:json|sh|md|ya?ml|mod|sum|proto)$`)
	mixedCase  = regexp.MustCompile(`^(?:[a-z]+|[A-Z]\w*[a-z])\w*[A-Z]\w*$`)
)

// foreignNames are names of other systems that look like ours: what a document says
// of a peer, the engine, the kernel or a protocol.
var foreignNames = map[string]bool{
	// the engine's
	"NewNodeHost": true, "OrderedConfigChange": true,
	// Node's and sinon's
	"process.nextTick": true, "process.uptime": true, "toFake": true,
	// Kubernetes'
	"ClusterIP": true, "ConfigMap": true, "NetworkPolicy": true, "PodDisruptionBudget": true, "PodTopologyLabelsAdmission": true,
	"ReadWriteOncePod": true, "StatefulSet": true, "dnsNames": true, "podManagementPolicy": true, "preStop": true,
	"matchLabelKeys": true, "securityContext": true, "topologySpreadConstraints": true, "volumeClaimTemplates": true,
	"maxSurge": true, "minReadySeconds": true, "postStart": true, "publishNotReadyAddresses": true,
	// the Prometheus Operator's
	"PodMonitor": true, "PrometheusRule": true,
	// Istio's
	"terminationDrainDuration": true,
	// a file that the tutorial's reader writes
	"export.go": true,
	// the lock service's
	"quorumlock.v1.LockService": true,
	// the thin clients'
	"QuorumlockError": true, "LostError": true, "UnavailableError": true, "DeniedError": true, "RefusedError": true, "ClosedError": true,
	"retryAfter": true,
}

// names are what a tree declares.
type names struct {
	packages map[string]bool            // by name
	members  map[string]map[string]bool // of a package or a type; "" has every identifier
	files    map[string]bool            // whole paths, and base names
}

func declared(files []*file) names {
	n := names{packages: map[string]bool{}, members: map[string]map[string]bool{}, files: map[string]bool{}}
	add := func(of, name string) {
		for _, of := range []string{of, ""} {
			if n.members[of] == nil {
				n.members[of] = map[string]bool{}
			}
			n.members[of][name] = true
		}
	}
	for _, f := range files {
		n.files[f.path], n.files[path.Base(f.path)] = true, true
		pkg := strings.TrimSuffix(f.Name.Name, "_test")
		n.packages[pkg] = true
		for _, d := range f.Decls {
			if fn, ok := d.(*ast.FuncDecl); ok {
				add(pkg, fn.Name.Name)
				if fn.Recv != nil {
					add(typeName(fn.Recv.List[0].Type), fn.Name.Name)
				}
			}
		}
		ast.Inspect(f.File, func(node ast.Node) bool {
			switch node := node.(type) {
			case *ast.ValueSpec:
				for _, id := range node.Names {
					add(pkg, id.Name)
				}
			case *ast.TypeSpec:
				add(pkg, node.Name.Name)
				var fields *ast.FieldList
				switch t := node.Type.(type) {
				case *ast.StructType:
					fields = t.Fields
				case *ast.InterfaceType:
					fields = t.Methods
				}
				if fields == nil {
					break
				}
				for _, field := range fields.List {
					for _, id := range field.Names {
						add(node.Name.Name, id.Name)
					}
					if len(field.Names) == 0 {
						add(node.Name.Name, typeName(field.Type))
					}
				}
			}
			return true
		})
	}
	return n
}

// typeName is the name of a receiver's or an embedded field's type.
func typeName(x ast.Expr) string {
	switch x := x.(type) {
	case *ast.StarExpr:
		return typeName(x.X)
	case *ast.IndexExpr:
		return typeName(x.X)
	case *ast.SelectorExpr:
		return x.Sel.Name
	case *ast.Ident:
		return x.Name
	}
	return ""
}

// has reports whether something of this name is declared, as far as the name can only be
// ours: of `a.B` the a must be a package or a type of the tree.
func (n names) has(name string) bool {
	parts := strings.Split(name, ".")
	if len(parts) == 1 {
		return n.members[""][name]
	}
	for i, of := range parts[:len(parts)-1] {
		members, ours := n.members[of]
		if !ours {
			return true // another's package
		}
		if !members[parts[i+1]] {
			return false
		}
	}
	return true
}

// undeclared returns what a document names that is not there.
func undeclared(page string, n names) (wrong []string) {
	page = fenced.ReplaceAllString(page, "")
	for _, m := range inCode.FindAllStringSubmatch(page, -1) {
		name := strings.TrimLeft(strings.TrimSuffix(m[1], "()"), "*&")
		switch {
		case foreignNames[name], allCaps.MatchString(name), otherFile.MatchString(name):
		case goFile.MatchString(name):
			if !n.files[name] {
				wrong = append(wrong, name)
			}
		case !identifier.MatchString(name):
		case strings.Contains(name, "."), mixedCase.MatchString(name):
			if !n.has(name) {
				wrong = append(wrong, name)
			}
		}
	}
	slices.Sort(wrong)
	return slices.Compact(wrong)
}

func documents(t *testing.T) (paths []string) {
	root := filepath.Join("..", "..", "..")
	require.NoError(t, filepath.WalkDir(root, func(p string, d os.DirEntry, err error) error {
		if err != nil {
			return err
		}
		isHidden := p != root && strings.HasPrefix(d.Name(), ".") && d.Name() != ".github"
		if d.IsDir() && (d.Name() == "node_modules" || isHidden) {
			return filepath.SkipDir
		}
		if filepath.Ext(p) == ".md" && d.Name() != "CHANGELOG.md" { // which tells of what was
			paths = append(paths, p)
		}
		return nil
	}))
	require.Greater(t, len(paths), 5)
	return paths
}

func TestDocumentsNameWhatIsThere(t *testing.T) {
	n := declared(tree(t))
	for _, p := range documents(t) {
		page, err := os.ReadFile(p)
		require.NoError(t, err)
		for _, name := range undeclared(string(page), n) {
			t.Errorf("%s: `%s` is not declared anywhere", filepath.ToSlash(p), name)
		}
	}
}

func TestDocumentsNameWhatIsThereBites(t *testing.T) {
	f, err := parse("a/b.go", []byte("package a\n\ntype Thing struct{ Field int }\n\nfunc (t *Thing) Do() {}\n\nfunc helper() {}\n"))
	require.NoError(t, err)
	n := declared([]*file{f})
	require.Empty(t, undeclared("`Thing.Do` `a.Thing` `Thing.Field` `context.Cause` `b.go` `a/b.go` `SIGSTOP` `kill -9` `word`\n```\n`Thing.Gone`\n```\n", n))
	require.Equal(t, []string{"Thing.Gone", "a.Gone", "c.go", "someName"}, undeclared("`Thing.Gone` `a.Gone()` `c.go` `someName`", n))
}
