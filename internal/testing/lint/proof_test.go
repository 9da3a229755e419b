package lint

import (
	"go/ast"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

// testName matches the name of a test in code style, with or without its package.
var testName = regexp.MustCompile("`((?:\\w+\\.)?(?:Test|Fuzz)[A-Z]\\w*)`")

// testsIn returns the names of the tests in files, each with and without its package.
func testsIn(files []*file) map[string]bool {
	tests := make(map[string]bool)
	for _, f := range files {
		pkg := strings.TrimSuffix(f.Name.Name, "_test")
		for _, d := range f.Decls {
			if fn, ok := d.(*ast.FuncDecl); ok && f.test && fn.Recv == nil {
				tests[fn.Name.Name], tests[pkg+"."+fn.Name.Name] = true, true
			}
		}
	}
	return tests
}

// missingTests returns the tests that a page names and that do not exist.
func missingTests(page string, tests map[string]bool) (missing []string) {
	for _, m := range testName.FindAllStringSubmatch(page, -1) {
		if !tests[m[1]] {
			missing = append(missing, m[1])
		}
	}
	return missing
}

// A test that a page gives as evidence must exist, in the package that the page names. TestDocumentsNameWhatIsThere
// would accept any identifier of that name, and any name in a package that has been renamed.
func TestProofNamesTests(t *testing.T) {
	tests := testsIn(tree(t))
	for _, p := range documents(t) {
		page, err := os.ReadFile(p)
		require.NoError(t, err)
		for _, name := range missingTests(string(page), tests) {
			t.Errorf("%s: there is no test %s", filepath.ToSlash(p), name)
		}
	}
}

func TestProofNamesTestsBites(t *testing.T) {
	test, err := parse("a/b_test.go", []byte("package a_test\n\nfunc TestThere() {}\n\nfunc FuzzThere() {}\n"))
	require.NoError(t, err)
	code, err := parse("a/b.go", []byte("package a\n\nfunc TestHelper() {}\n"))
	require.NoError(t, err)
	tests := testsIn([]*file{test, code})
	require.Empty(t, missingTests("`TestThere` `a.TestThere` `FuzzThere` `Testing`", tests))
	require.Equal(t, []string{"TestGone", "FuzzGone", "b.TestThere", "TestHelper"},
		missingTests("`TestGone` `FuzzGone` `b.TestThere` `TestHelper`", tests))
}
