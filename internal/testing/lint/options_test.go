package lint

import (
	"fmt"
	"go/ast"
	"go/constant"
	"go/token"
	"maps"
	"os"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

// Users configure from docs/OPTIONS.md. So it has every option and environment variable of the product, and no other.
// Each variable stands in the row of its field, and each constant default is that of the code.

const variablePrefix = "QUORUMLOCK_"

var (
	variableName  = regexp.MustCompile(variablePrefix + `[A-Z][A-Z0-9_]*`)
	durationUnits = map[string]time.Duration{"Millisecond": time.Millisecond, "Second": time.Second, "Minute": time.Minute, "Hour": time.Hour}
)

// optionStructs are the structs that have a table on the page, by its heading.
var optionStructs = map[string]struct{ dir, name string }{
	"quorumlock.Options":    {".", "Options"},
	"remote.Options":        {"remote", "Options"},
	"remote.HandlerOptions": {"remote", "HandlerOptions"},
	"dashboard.Options":     {"dashboard", "Options"},
}

// A product is the files of the library and the command-line tool, without tests, examples and benchmarks.
type product []*file

func productOf(files []*file) product {
	return slices.DeleteFunc(slices.Clone(files), func(f *file) bool {
		return f.test || strings.HasPrefix(f.dir, "internal/testing") || strings.HasPrefix(f.dir, "tests") || f.program() && !strings.HasPrefix(f.dir, "cmd/")
	})
}

// inspect calls visit for each syntax node of the package in dir.
func (p product) inspect(dir string, visit func(*file, ast.Node)) {
	for _, f := range p {
		if f.dir == dir {
			ast.Inspect(f.File, func(n ast.Node) bool { visit(f, n); return true })
		}
	}
}

// fields returns the exported fields of a struct, each with its type if that is a plain or qualified name.
func (p product) fields(dir, name string) map[string]string {
	types := map[string]string{}
	p.inspect(dir, func(_ *file, n ast.Node) {
		spec, ok := n.(*ast.TypeSpec)
		if !ok || spec.Name.Name != name {
			return
		}
		structure, ok := spec.Type.(*ast.StructType)
		if !ok { // a local type of the same name
			return
		}
		for _, field := range structure.Fields.List {
			for _, id := range field.Names {
				if id.IsExported() {
					types[id.Name] = typeName(field.Type)
				}
			}
		}
	})
	return types
}

func stringLiteral(n ast.Node) string {
	if l, ok := n.(*ast.BasicLit); ok && l.Kind == token.STRING {
		s, _ := strconv.Unquote(l.Value)
		return s
	}
	return ""
}

// selected returns the a and b of a.b, or nothing.
func selected(x ast.Expr) (from, name string) {
	if s, ok := x.(*ast.SelectorExpr); ok {
		if id, ok := s.X.(*ast.Ident); ok {
			return id.Name, s.Sel.Name
		}
	}
	return "", ""
}

// variables returns the environment variables of the product. A variable is a string literal that is a whole name. Package
// app omits the prefix, so there it is also the argument of a method of env, or an element of knownVariables.
func (p product) variables() map[string]bool {
	found := map[string]bool{}
	add := func(name string) {
		if name != "" && variableName.FindString(name) == name {
			found[name] = true
		}
	}
	for _, f := range p {
		ast.Inspect(f.File, func(n ast.Node) bool { add(stringLiteral(n)); return true })
	}
	p.inspect("app", func(_ *file, n ast.Node) {
		var short []ast.Expr
		switch n := n.(type) {
		case *ast.CallExpr:
			if from, _ := selected(n.Fun); from == "env" {
				short = n.Args
			}
		case *ast.ValueSpec:
			if n.Names[0].Name == "knownVariables" {
				short = n.Values[0].(*ast.CompositeLit).Elts
			}
		}
		for _, x := range short {
			add(variablePrefix + stringLiteral(x))
		}
	})
	return found
}

// sets reports whether a variable sets a field. Variables are named after their fields, as QUORUMLOCK_ZONE and
// QUORUMLOCK_TLS_KEY are, or after one element, as QUORUMLOCK_SECRET is. The tests of package app
// check that FromEnv reads them so.
func sets(variable, field string) bool {
	short, field := strings.TrimPrefix(variable, variablePrefix), strings.ToUpper(field)
	element := strings.TrimSuffix(field, "S")
	return strings.ReplaceAll(short, "_", "") == field || strings.HasPrefix(short, field+"_") || strings.HasPrefix(short+"_", element+"_")
}

// value evaluates a constant expression in f. The value of any other expression is unknown.
func (p product) value(f *file, x ast.Expr) constant.Value {
	switch x := x.(type) {
	case *ast.BasicLit:
		return constant.MakeFromLiteral(x.Value, x.Kind, 0)
	case *ast.ParenExpr:
		return p.value(f, x.X)
	case *ast.Ident:
		return p.constant(f.dir, x.Name)
	case *ast.BinaryExpr:
		a, b := p.value(f, x.X), p.value(f, x.Y)
		if by, exact := constant.Uint64Val(constant.ToInt(b)); x.Op == token.SHL && exact {
			return constant.Shift(a, x.Op, uint(by))
		} else if x.Op == token.MUL || x.Op == token.ADD {
			return constant.BinaryOp(a, x.Op, b)
		}
	case *ast.SelectorExpr:
		pkg, name := selected(x)
		if unit, ok := durationUnits[name]; ok && pkg == "time" {
			return constant.MakeInt64(int64(unit))
		}
		own, _ := f.imports()
		if i := slices.IndexFunc(own, func(dir string) bool { return path.Base(dir) == pkg }); i >= 0 {
			return p.constant(own[i], name)
		}
	}
	return constant.MakeUnknown()
}

// constant returns the value of a constant of the package in dir.
func (p product) constant(dir, name string) constant.Value {
	v := constant.MakeUnknown()
	p.inspect(dir, func(f *file, n ast.Node) {
		if d, ok := n.(*ast.GenDecl); ok && d.Tok == token.CONST && slices.Contains(f.Decls, ast.Decl(d)) {
			for _, spec := range d.Specs {
				spec := spec.(*ast.ValueSpec)
				for i, x := range spec.Values {
					if spec.Names[i].Name == name {
						v = p.value(f, x)
					}
				}
			}
		}
	})
	return v
}

// defaults returns the constants that the package in dir assigns to fields of its options, which it calls o or opts, in the
// page's notation.
func (p product) defaults(dir string, types map[string]string) map[string]string {
	found := map[string]string{}
	p.inspect(dir, func(f *file, n ast.Node) {
		assign, ok := n.(*ast.AssignStmt)
		if !ok || len(assign.Lhs) != len(assign.Rhs) {
			return
		}
		for i, x := range assign.Rhs {
			from, field := selected(assign.Lhs[i])
			typ, isOption := types[field]
			if !isOption || from != "o" && from != "opts" {
				continue
			}
			if call, ok := x.(*ast.CallExpr); ok && typeName(call.Fun) == "Or" { // cmp.Or(o.Field, default)
				x = call.Args[len(call.Args)-1]
			}
			if v := p.value(f, x); v.Kind() != constant.Unknown {
				found[field] = notation(v, typ)
			}
		}
	})
	return found
}

// notation writes a default as the page does: `text`, 10 s or 16,384.
func notation(v constant.Value, typ string) string {
	if v.Kind() == constant.String {
		return "`" + constant.StringVal(v) + "`"
	}
	digits := v.ExactString()
	if typ == "Duration" {
		n, _ := constant.Int64Val(v)
		return fmt.Sprint(time.Duration(n).Seconds(), " s")
	}
	for i := len(digits) - 3; i > 0; i -= 3 {
		digits = digits[:i] + "," + digits[i:]
	}
	return digits
}

// tableRows returns the rows of the table under a heading. Each maps the titles of the columns to its cells.
func tableRows(page, heading string) (rows []map[string]string) {
	_, section, _ := strings.Cut(page, "\n## "+heading+"\n")
	section, _, _ = strings.Cut(section, "\n## ")
	var titles []string
	for line := range strings.Lines(section) {
		if !strings.HasPrefix(line, "|") || strings.HasPrefix(line, "| ---") {
			continue
		}
		cells := strings.Split(line, "|")
		if titles == nil {
			titles = cells
			continue
		}
		row := map[string]string{}
		for i := range min(len(titles), len(cells)) {
			row[strings.TrimSpace(titles[i])] = strings.TrimSpace(cells[i])
		}
		rows = append(rows, row)
	}
	return rows
}

// wrongOptions returns how the page differs from the product.
func wrongOptions(page string, p product) (wrong []string) {
	report := func(format string, args ...any) { wrong = append(wrong, fmt.Sprintf(format, args...)) }
	variables, named := p.variables(), variableName.FindAllString(page, -1)
	for _, v := range named {
		if !variables[v] {
			report("%s does not exist", v)
		}
	}
	for v := range variables {
		if !slices.Contains(named, v) {
			report("%s is missing", v)
		}
	}
	for heading, s := range optionStructs {
		fields := p.fields(s.dir, s.name)
		defaults, missing := p.defaults(s.dir, fields), maps.Clone(fields)
		for _, row := range tableRows(page, heading) {
			for _, m := range inCode.FindAllStringSubmatch(row["Field"], -1) {
				field := m[1]
				if _, ok := missing[field]; !ok {
					report("%s.%s does not exist, or has two rows", heading, field)
				}
				delete(missing, field)
				if want, ok := defaults[field]; ok && row["Default"] != want {
					report("%s.%s has the default %s, not %s", heading, field, want, row["Default"])
				}
				inRow := variableName.FindAllString(row["Variable"], -1)
				for v := range variables {
					switch belongs := s.dir == "." && sets(v, field); {
					case belongs && !slices.Contains(inRow, v):
						report("%s is missing from the row of %s.%s", v, heading, field)
					case !belongs && slices.Contains(inRow, v):
						report("%s does not set %s.%s", v, heading, field)
					}
				}
			}
		}
		for field := range missing {
			report("%s.%s is missing", heading, field)
		}
	}
	slices.Sort(wrong)
	return slices.Compact(wrong)
}

func TestOptionsAreDocumented(t *testing.T) {
	page, err := os.ReadFile(filepath.Join("..", "..", "..", "docs", "OPTIONS.md"))
	require.NoError(t, err)
	p := productOf(tree(t))
	for _, wrong := range wrongOptions(string(page), p) {
		t.Errorf("docs/OPTIONS.md: %s", wrong)
	}

	// If the code set a default in a way that this file does not recognize, the page could give any value for it.
	var found []string
	for _, s := range optionStructs {
		found = slices.AppendSeq(found, maps.Keys(p.defaults(s.dir, p.fields(s.dir, s.name))))
	}
	require.Subset(t, found, []string{"Cluster", "ElectionTimeout", "Groups", "MaxClients", "MaxWatchers", "SessionTTL", "Title"})
}

func TestOptionsAreDocumentedBites(t *testing.T) {
	const page = "\n## quorumlock.Options\n\n| Field | Variable | Default |\n| --- | --- | --- |\n" +
		"| `Zone` | `QUORUMLOCK_ZONE` | `a` |\n| `TLS` | `QUORUMLOCK_TLS_CA` | |\n| `TTL` | | 10 s |\n" +
		"\n## remote.HandlerOptions\n\n| Field | Default |\n| --- | --- |\n| `Max`, `Most` | 16,384 |\n\n## The tool\n\n`QUORUMLOCK_URL`\n"
	sources := map[string]string{
		"options.go": `package quorumlock; import "` + module + `/internal/limits"
			type Options struct { Zone string; TLS *Files; TTL time.Duration; hidden int }
			func (o *Options) fill() { o.Zone = "a"; o.TTL = cmp.Or(o.TTL, limits.TTL); o.TLS = load() }`,
		"internal/limits/limits.go": `package limits; const TTL = 10 * time.Second`,
		"remote/handler.go":         `package remote; type HandlerOptions struct { Max, Most int }; func f() { o.Max = 1 << 14 }`,
		"app/env.go":                `package app; var knownVariables = []string{"TLS_CA"}; func f() { env.value("ZONE") }`,
		"cmd/quorumlock/main.go":    `package main; const urlVar = "QUORUMLOCK_URL"`,
		"examples/cron/main.go":     `package main; const workerVar = "QUORUMLOCK_WORKER"`,
	}
	// Each case replaces a text wherever it stands, in the page or in the sources.
	for _, c := range []struct {
		name, old, new string
		want           []string
	}{
		{"no change", "", "", nil},
		{"a new field", "hidden int", "Shown int", []string{"quorumlock.Options.Shown is missing"}},
		{"a removed field", "Max, Most int", "Max int", []string{"remote.HandlerOptions.Most does not exist, or has two rows"}},
		{"a new variable", `env.value("ZONE")`, `env.value("ZONE"); env.path("LOG")`, []string{"QUORUMLOCK_LOG is missing"}},
		{"a renamed variable", `"QUORUMLOCK_URL"`, `"QUORUMLOCK_URI"`, []string{"QUORUMLOCK_URI is missing", "QUORUMLOCK_URL does not exist"}},
		{"the wrong row", "`QUORUMLOCK_TLS_CA` | |\n| `TTL` |", "| |\n| `TTL` | `QUORUMLOCK_TLS_CA`",
			[]string{"QUORUMLOCK_TLS_CA does not set quorumlock.Options.TTL", "QUORUMLOCK_TLS_CA is missing from the row of quorumlock.Options.TLS"}},
		{"another duration", "10 * time.Second", "time.Minute", []string{"quorumlock.Options.TTL has the default 60 s, not 10 s"}},
		{"another number", "1 << 14", "1 << 20", []string{"remote.HandlerOptions.Max has the default 1,048,576, not 16,384"}},
		{"another text", `"a"`, `"b"`, []string{"quorumlock.Options.Zone has the default `b`, not `a`"}},
	} {
		t.Run(c.name, func(t *testing.T) {
			var files []*file
			for name, src := range sources {
				f, err := parse(name, []byte(strings.ReplaceAll(src, c.old, c.new)))
				require.NoError(t, err)
				files = append(files, f)
			}
			require.Equal(t, c.want, wrongOptions(strings.ReplaceAll(page, c.old, c.new), productOf(files)))
		})
	}
}
