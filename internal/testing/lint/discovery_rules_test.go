package lint

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

// reachedFrom returns the packages of this module that dir imports, directly or not.
func reachedFrom(files []*file, dir string) map[string]bool {
	reached := make(map[string]bool)
	for pending := []string{dir}; len(pending) > 0; pending = pending[1:] {
		for _, f := range files {
			if f.test || f.dir != pending[0] {
				continue
			}
			own, _ := f.imports()
			for _, p := range own {
				if !reached[p] {
					reached[p] = true
					pending = append(pending, p)
				}
			}
		}
	}
	return reached
}

// A reviewer of the rules must not need to read the engine. mayImport has only the direct imports.
func TestRulesOfDiscoveryReachNoEngine(t *testing.T) {
	const interfaces = "internal/engine/raft" // it imports nothing of this module, and defines two errors of package errs
	reached := reachedFrom(tree(t), "internal/discovery/rules")
	require.Contains(t, reached, "fencing", "an indirect import")
	for p := range reached {
		isEngine := strings.HasPrefix(p, "internal/engine/") && p != interfaces
		require.False(t, isEngine || strings.HasPrefix(p, "internal/cluster/"), "package rules reaches %s", p)
	}
}
