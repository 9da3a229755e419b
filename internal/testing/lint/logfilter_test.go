package lint

import (
	"go/ast"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

// stringLiterals returns the values of the string literals in n.
func stringLiterals(n ast.Node) (values []string) {
	for n := range ast.Preorder(n) {
		if l, ok := n.(*ast.BasicLit); ok {
			if value, err := strconv.Unquote(l.Value); err == nil {
				values = append(values, value)
			}
		}
	}
	return values
}

// An instance drops some log lines of its hosted replica by their message. A reworded message would slip through.
func TestFilteredLogMessagesExist(t *testing.T) {
	var filtered, messages []string
	for _, f := range tree(t) {
		if f.test || f.program() {
			continue
		}
		for n := range ast.Preorder(f.File) {
			switch n := n.(type) {
			case *ast.ValueSpec:
				if f.dir == "internal/discovery" && n.Names[0].Name == "redundantMessages" {
					filtered = stringLiterals(n)
				}
			case *ast.CallExpr:
				if s, ok := n.Fun.(*ast.SelectorExpr); ok && isLogger(s.X) && len(n.Args) > 0 {
					messages = append(messages, stringLiterals(n.Args[0])...)
				}
			}
		}
	}
	require.NotEmpty(t, filtered)
	for _, prefix := range filtered {
		isLogged := slices.ContainsFunc(messages, func(m string) bool { return strings.HasPrefix(m, prefix) })
		require.True(t, isLogged, "no log message begins with %q: correct redundantMessages in internal/discovery", prefix)
	}
}
