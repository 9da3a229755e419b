package lint

import (
	"go/ast"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

var (
	runFlag  = regexp.MustCompile(`\s-(?:test\.)?(?:run|skip)[ =](?:'([^']+)'|"([^"]+)"|(\w+))`)
	runnable = regexp.MustCompile(`^(Test|Fuzz|Example)`)
	// An alternative ends at a | outside parentheses.
	alternative = regexp.MustCompile(`(?:\([^)]*\)|[^|])+`)
	// These stand for any test, or select none so that only benchmarks run.
	placeholders = []string{"NAME", "$pattern", "XXX", "^$"}
)

// deadPatterns returns the alternatives of the -run and -skip patterns in text that match no test.
func deadPatterns(text string, tests []string) (dead []string) {
	for _, flag := range runFlag.FindAllStringSubmatch(text, -1) {
		pattern := strings.ReplaceAll(flag[1]+flag[2]+flag[3], `\|`, "|") // escaped in Markdown tables
		for _, one := range alternative.FindAllString(pattern, -1) {
			topLevel, _, _ := strings.Cut(one, "/")
			re, err := regexp.Compile(topLevel)
			if err != nil || !slices.Contains(placeholders, one) && !slices.ContainsFunc(tests, re.MatchString) {
				dead = append(dead, one)
			}
		}
	}
	return dead
}

// go test passes when a pattern matches nothing, so a renamed test would drop out of a command unnoticed.
func TestRunPatternsMatchTests(t *testing.T) {
	var tests []string
	for _, f := range tree(t) {
		for _, d := range f.Decls {
			if fn, ok := d.(*ast.FuncDecl); ok && f.test && fn.Recv == nil && runnable.MatchString(fn.Name.Name) {
				tests = append(tests, fn.Name.Name)
			}
		}
	}
	scripts, err := filepath.Glob(filepath.Join("..", "..", "..", ".ci", "*"))
	require.NoError(t, err)
	require.NotEmpty(t, scripts)
	for _, path := range append(scripts, documents(t)...) {
		text, err := os.ReadFile(path)
		require.NoError(t, err)
		require.Empty(t, deadPatterns(string(text), tests), "%s has patterns that match no test", path)
	}
}

func TestDeadPatternsAreFound(t *testing.T) {
	text := `go test -run 'Lock/sim\|Gone|Test(Lock|Other)' -skip Old; ./x -test.run="^Lock$"; go test -run '^$' -bench .`
	require.Equal(t, []string{"Gone", "Old", "^Lock$"}, deadPatterns(text, []string{"TestLock"}))
}
