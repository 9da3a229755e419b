package apicheck

import (
	"bytes"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock/internal/testing/testenv"
)

const (
	lastRelease = "d59d7776"
	rootModule  = "github.com/quorumlock/quorumlock"
	workingTree = "../.."
)

func TestMain(m *testing.M) {
	if out, err := exec.Command("git", "cat-file", "-e", lastRelease).CombinedOutput(); err != nil {
		fmt.Fprintf(os.Stderr, "the git history must have the release %s (git fetch --unshallow --tags): %v\n%s", lastRelease, err, out)
		os.Exit(1)
	}
	testenv.WaitInParallel() // a scenario spends five seconds in "quorumlock yield"
	m.Run()
}

func output(t *testing.T, dir, program string, args ...string) []byte {
	t.Helper()
	var stderr bytes.Buffer
	cmd := exec.CommandContext(t.Context(), program, args...)
	cmd.Dir, cmd.Stderr = dir, &stderr
	cmd.Env = append(cmd.Environ(), "GOWORK=") // each tree has its own workspace
	out, err := cmd.Output()
	require.NoError(t, err, "%v in %s: %s", cmd, dir, &stderr)
	return out
}

type listedPackage struct {
	ImportPath, Name, Dir, Export string
	GoFiles                       []string
	Module                        struct{ Path, Version string }
}

func (p listedPackage) public() bool {
	return ours(p.ImportPath) && p.Name != "main" && len(p.GoFiles) > 0 && !strings.Contains(p.ImportPath+"/", "/internal/") &&
		p.Module.Path != rootModule+"/tests"
}

func ours(path string) bool { return strings.HasPrefix(path+"/", rootModule+"/") }

// A memo keeps results that several tests need. They must not be changed.
type memo[T any] struct {
	mu      sync.Mutex
	results map[string]T
}

func (m *memo[T]) get(key string, compute func() T) T {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.results == nil {
		m.results = make(map[string]T)
	}
	if _, ok := m.results[key]; !ok {
		m.results[key] = compute()
	}
	return m.results[key]
}

var listings memo[map[string]listedPackage]

func goList(t *testing.T, tree string, args ...string) map[string]listedPackage {
	return listings.get(fmt.Sprint(tree, args), func() map[string]listedPackage { return runGoList(t, tree, args) })
}

func runGoList(t *testing.T, tree string, args []string) map[string]listedPackage {
	out := output(t, tree, "go", append([]string{"list", "-json=ImportPath,Name,Dir,Export,GoFiles,Module"}, args...)...)
	packages := make(map[string]listedPackage)
	for decoder := json.NewDecoder(bytes.NewReader(out)); decoder.More(); {
		var p listedPackage
		require.NoError(t, decoder.Decode(&p))
		packages[p.ImportPath] = p
	}
	return packages
}

// publicPackages returns what users can import from any module of a tree.
func publicPackages(t *testing.T, tree string) (paths []string) {
	for path, p := range goList(t, tree, "-find", "work") {
		if p.public() {
			paths = append(paths, path)
		}
	}
	require.Contains(t, paths, rootModule)
	slices.Sort(paths)
	return paths
}

// currentRequirements returns a go.mod with the dependency versions of the working tree.
func currentRequirements(t *testing.T) []byte {
	lines := make(map[string]bool)
	for _, p := range goList(t, workingTree, append([]string{"-deps"}, publicPackages(t, workingTree)...)...) {
		if p.Module.Version != "" {
			lines[fmt.Sprintf("require %s %s\n", p.Module.Path, p.Module.Version)] = true
		}
	}
	return []byte("module requirements\n\ngo 1.27.0\n\n" + strings.Join(slices.Sorted(maps.Keys(lines)), ""))
}

// checkout returns the source tree of the last release. It uses the working tree's dependency versions,
// which are compiled already. Its path is stable, because the build cache depends on it.
func checkout(t *testing.T) string {
	requirements := currentRequirements(t)
	cache, err := os.UserCacheDir()
	require.NoError(t, err)
	cache = filepath.Join(cache, "quorumlock-apicheck")
	tree := filepath.Join(cache, fmt.Sprintf("%s-%.6x", lastRelease, sha256.Sum256(requirements)))
	if _, err := os.Stat(tree); err == nil {
		return tree
	}
	require.NoError(t, os.MkdirAll(cache, 0o777))
	partial, err := os.MkdirTemp(cache, "partial-")
	require.NoError(t, err)
	defer os.RemoveAll(partial)
	archive := filepath.Join(t.TempDir(), "release.tar")
	output(t, workingTree, "git", "archive", "-o", archive, lastRelease)
	output(t, partial, "tar", "-xf", archive)
	require.NoError(t, os.Mkdir(filepath.Join(partial, "requirements"), 0o777))
	require.NoError(t, os.WriteFile(filepath.Join(partial, "requirements", "go.mod"), requirements, 0o666))
	output(t, partial, "go", "work", "use", "requirements")
	if err := os.Rename(partial, tree); !errors.Is(err, fs.ErrExist) { // a concurrent run may have been first
		require.NoError(t, err)
	}
	return tree
}

// checkAccepted fails unless the incompatible changes are exactly those that a file in testdata
// lists. A missing file accepts none.
func checkAccepted(t *testing.T, file string, changes []string) {
	t.Helper()
	text, err := os.ReadFile(filepath.Join("testdata", file))
	if !errors.Is(err, fs.ErrNotExist) {
		require.NoError(t, err)
	}
	accepted := slices.DeleteFunc(strings.Split(string(text), "\n"), func(line string) bool { return line == "" || line[0] == '#' })
	for _, change := range without(changes, accepted) {
		t.Errorf("incompatible: %s", change)
	}
	for _, change := range without(accepted, changes) {
		t.Errorf("testdata/%s lists a change that was not found: %s", file, change)
	}
}

// without returns the distinct elements of all that are not in others, sorted.
func without(all, others []string) []string {
	return slices.DeleteFunc(slices.Compact(slices.Sorted(slices.Values(all))), func(s string) bool { return slices.Contains(others, s) })
}
