package lint

import (
	"path"
	"strings"
	"testing"
)

// One external test that opens nodes, beside in-package tests, makes Go compile most of the library again.
func TestExternalTestsStayInNodetest(t *testing.T) {
	files := tree(t)
	dirs := make(map[string]bool)
	for _, f := range files {
		dirs[f.dir] = true
	}
	for _, f := range files {
		nodetest := path.Join(f.dir, "nodetest")
		if dirs[nodetest] && strings.HasSuffix(f.Name.Name, "_test") {
			t.Errorf("%s: move this external test into %s", f.path, nodetest)
		}
	}
}
