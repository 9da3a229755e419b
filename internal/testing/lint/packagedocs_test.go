package lint

import (
	"go/ast"
	"go/token"
	"os"
	"path/filepath"
	"regexp"
	"testing"

	"github.com/stretchr/testify/require"
)

var manualURL = regexp.MustCompile(`https://github\.com/quorumlock/quorumlock/blob/main/([\w/-]+\.md)(?:#([\w-]+))?`)

func TestCommentsLinkToDocumentsThatAreThere(t *testing.T) {
	checked := 0
	for _, f := range tree(t) {
		for _, comment := range f.Comments {
			for _, match := range manualURL.FindAllStringSubmatch(comment.Text(), -1) {
				checked++
				page, err := os.ReadFile(filepath.Join("..", "..", "..", match[1]))
				anchor := match[2]
				headingIsMissing := anchor != "" && !anchors(string(page))[anchor]
				if err != nil || headingIsMissing {
					t.Errorf("%s: the link %s leads nowhere", f.at(comment), match[0])
				}
			}
		}
	}
	require.NotZero(t, checked)
}

// pkg.go.dev shows no fields for an alias, so the comment of each alias in the root package describes them.
func TestAliasesDescribeTheirFields(t *testing.T) {
	library := productOf(tree(t))
	checked := 0
	library.inspect(".", func(f *file, n ast.Node) {
		decl, ok := n.(*ast.GenDecl)
		if !ok || decl.Tok != token.TYPE {
			return
		}
		alias := decl.Specs[0].(*ast.TypeSpec)
		if !alias.Assign.IsValid() || !alias.Name.IsExported() {
			return
		}
		for _, field := range library.exportedFields(selected(alias.Type)) {
			checked++
			if !regexp.MustCompile(`\b` + field + `\b`).MatchString(decl.Doc.Text()) {
				t.Errorf("%s: the comment of %s does not mention the field %s", f.at(decl), alias.Name, field)
			}
		}
	})
	require.NotZero(t, checked)
}

// exportedFields returns the exported fields of a type, or nil if the type is not a struct.
func (p product) exportedFields(packageName, name string) (fields []string) {
	for _, f := range p {
		if f.Name.Name != packageName {
			continue
		}
		for n := range ast.Preorder(f.File) {
			spec, ok := n.(*ast.TypeSpec)
			if !ok || spec.Name.Name != name {
				continue
			}
			structType, ok := spec.Type.(*ast.StructType)
			if !ok {
				return nil
			}
			for _, field := range structType.Fields.List {
				for _, id := range field.Names {
					if id.IsExported() {
						fields = append(fields, id.Name)
					}
				}
			}
		}
	}
	return fields
}
