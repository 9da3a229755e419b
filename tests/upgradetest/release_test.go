//go:build unix

package upgradetest

import (
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"slices"
	"strconv"
	"testing"

	"github.com/quorumlock/quorumlock/tests/internal/gobuild"
)

// A release is a version of the library, with the driver that was built against it.
type release struct {
	name    string            // its commit, except for current
	env     []string          // for go build
	overlay map[string]string // further files for its tree, and their sources here
	binary  string
}

const (
	packageDir = "tests/upgradetest/"
	repository = "../.."
)

var (
	a7f6501 = &release{name: "a7f6501", env: []string{"GOWORK=off"}, overlay: map[string]string{
		packageDir + "testdata/driver/api.go": "testdata/a7f6501/api.go",
		"tuning.go":                           "testdata/a7f6501/tuning.go",
	}}
	// Its workspace supplies package remote.
	cee3eef = &release{name: "cee3eef", env: []string{"GOWORK=auto"}, overlay: map[string]string{
		packageDir + "testdata/driver/tuning.go": "testdata/cee3eef/tuning.go",
	}}
	r0652077 = &release{name: "0652077", env: []string{"GOWORK=auto"}, overlay: map[string]string{
		packageDir + "testdata/driver/peers.go":  "testdata/driver/peers.go",
		packageDir + "testdata/driver/tuning.go": "testdata/cee3eef/tuning.go",
	}}
	r6691710f = &release{name: "6691710f", env: []string{"GOWORK=auto"}, overlay: map[string]string{
		packageDir + "testdata/driver/discover.go": "testdata/driver/discover.go",
		packageDir + "testdata/driver/peers.go":    "testdata/driver/peers.go",
		packageDir + "testdata/driver/tuning.go":   "testdata/driver/tuning.go",
	}}
	r21f55865 = &release{name: "21f55865", env: []string{"GOWORK=auto"}, overlay: map[string]string{
		packageDir + "testdata/driver/cron.go":     "testdata/driver/cron.go",
		packageDir + "testdata/driver/discover.go": "testdata/driver/discover.go",
		packageDir + "testdata/driver/peers.go":    "testdata/driver/peers.go",
		packageDir + "testdata/driver/tuning.go":   "testdata/driver/tuning.go",
	}}
	afb84e41 = &release{name: "afb84e41", env: []string{"GOWORK=auto"}, overlay: map[string]string{
		packageDir + "testdata/driver/attempts.go": "testdata/driver/attempts.go",
		packageDir + "testdata/driver/cron.go":     "testdata/driver/cron.go",
		packageDir + "testdata/driver/discover.go": "testdata/driver/discover.go",
		packageDir + "testdata/driver/peers.go":    "testdata/driver/peers.go",
		packageDir + "testdata/driver/secrets.go":  "testdata/driver/secrets.go",
		packageDir + "testdata/driver/tuning.go":   "testdata/driver/tuning.go",
	}}
	d59d7776 = &release{name: "d59d7776", env: []string{"GOWORK=auto"}, overlay: map[string]string{
		packageDir + "testdata/driver/attempts.go":  "testdata/driver/attempts.go",
		packageDir + "testdata/driver/cron.go":      "testdata/driver/cron.go",
		packageDir + "testdata/driver/discover.go":  "testdata/driver/discover.go",
		packageDir + "testdata/driver/peers.go":     "testdata/driver/peers.go",
		packageDir + "testdata/driver/secrets.go":   "testdata/driver/secrets.go",
		packageDir + "testdata/driver/dashboard.go": "testdata/driver/dashboard.go",
		packageDir + "testdata/driver/periodic.go":  "testdata/driver/periodic.go",
		packageDir + "testdata/driver/spread.go":    "testdata/driver/spread.go",
		packageDir + "testdata/driver/tuning.go":    "testdata/driver/tuning.go",
	}}
	current = &release{name: "current"}

	releases = []*release{a7f6501, cee3eef, r0652077, r6691710f, r21f55865, afb84e41, d59d7776}
	// lastRelease is the only one that can run beside current.
	lastRelease = releases[len(releases)-1]
)

// forReleasesSince runs a parallel subtest for first and for each later release.
func forReleasesSince(t *testing.T, first *release, test func(t *testing.T, old *release)) {
	t.Parallel()
	for _, old := range releases[slices.Index(releases, first):] {
		t.Run(old.name, func(t *testing.T) {
			t.Parallel()
			test(t, old)
		})
	}
}

func TestMain(m *testing.M) {
	// The tests mostly wait. With more of them at once, their replicas would lack processor time beside other packages.
	if err := flag.Set("test.parallel", strconv.Itoa(2*runtime.GOMAXPROCS(0))); err != nil {
		panic(err)
	}
	if err := buildAndRun(m); err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
}

func buildAndRun(m *testing.M) error {
	dir, err := os.MkdirTemp("", "upgradetest")
	if err != nil {
		return err
	}
	defer os.RemoveAll(dir)
	for _, r := range append([]*release{current}, releases...) {
		if err := r.build(dir); err != nil {
			return fmt.Errorf("build %s: %w", r.name, err)
		}
	}
	m.Run()
	return nil
}

// build compiles the driver into dir.
func (r *release) build(dir string) error {
	r.binary = filepath.Join(dir, r.name)
	if r == current {
		return gobuild.Program{Dir: ".", Args: []string{"./testdata/driver"}}.Build(r.binary)
	}
	tree, err := r.extract()
	if err != nil {
		return err
	}
	overlay := r.binary + ".json"
	if err := r.writeOverlay(overlay, tree); err != nil {
		return err
	}
	return gobuild.Program{Dir: tree, Env: r.env, Args: []string{"-overlay", overlay, "./" + packageDir + "testdata/driver"}}.Build(r.binary)
}

// extract returns the release's source tree. The path is the same at each run, since Go's build cache depends on it.
func (r *release) extract() (tree string, err error) {
	cache, err := os.UserCacheDir()
	if err != nil {
		return "", err
	}
	tree = filepath.Join(cache, "quorumlock", "releases", r.name)
	if _, err := os.Stat(tree); err == nil {
		return tree, nil
	}
	if err := os.MkdirAll(filepath.Dir(tree), 0o755); err != nil {
		return "", err
	}
	staging, err := os.MkdirTemp(filepath.Dir(tree), "staging")
	if err != nil {
		return "", err
	}
	defer os.RemoveAll(staging)
	archive := filepath.Join(staging, "tree.tar")
	if err := run(repository, "git", "archive", "--prefix=tree/", "-o", archive, r.name); err != nil {
		return "", fmt.Errorf("the git history must have the release (git fetch --unshallow): %w", err)
	}
	if err := run(staging, "tar", "-xf", archive); err != nil {
		return "", err
	}
	if err := os.Rename(filepath.Join(staging, "tree"), tree); err != nil && !errors.Is(err, fs.ErrExist) { // another run may have been first
		return "", err
	}
	return tree, nil
}

// writeOverlay writes the file by which go build sees the driver in the release's tree.
func (r *release) writeOverlay(path, tree string) error {
	here, err := os.Getwd()
	if err != nil {
		return err
	}
	replace := make(map[string]string)
	for _, file := range []string{"protocol/protocol.go", "testdata/driver/main.go", "testdata/driver/api.go"} {
		replace[filepath.Join(tree, packageDir, file)] = filepath.Join(here, file)
	}
	for to, from := range r.overlay {
		replace[filepath.Join(tree, to)] = filepath.Join(here, from)
	}
	text, err := json.Marshal(map[string]any{"Replace": replace})
	if err != nil {
		return err
	}
	return os.WriteFile(path, text, 0o644)
}

func run(dir string, name string, args ...string) error {
	cmd := exec.Command(name, args...)
	cmd.Dir = dir
	if output, err := cmd.CombinedOutput(); err != nil {
		return fmt.Errorf("%s: %w\n%s", cmd, err, output)
	}
	return nil
}
