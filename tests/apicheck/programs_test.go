package apicheck

import (
	"encoding/json"
	"fmt"
	"io/fs"
	"maps"
	"net/http"
	"os"
	"os/exec"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock/internal/testing/testenv"
)

// A program is a package that has snippets of the last release's manual.
type program struct {
	files map[string]string                     // the source of each file, by its name
	run   func(t *testing.T, executable string) // nil if the program needs another server, and is only compiled
}

// manualPrograms returns the programs of a release by their names. The release's own tests keep most of its pages equal to
// some of its files, so those files are the programs.
func manualPrograms(t *testing.T, tree string) map[string]program {
	released := func(dir string, patterns ...string) map[string]string {
		files := make(map[string]string)
		for _, pattern := range patterns {
			names, err := fs.Glob(os.DirFS(filepath.Join(tree, dir)), pattern)
			require.NoError(t, err)
			for _, name := range names {
				files[name] = readFile(t, filepath.Join(tree, dir, name))
			}
		}
		require.NotEmpty(t, files, dir)
		return files
	}
	testsOf := func(dir string) program {
		return program{released(dir, "*.go"), func(t *testing.T, executable string) {
			mustRun(t, filepath.Join(tree, dir), executable)
		}}
	}
	runToEnd := func(t *testing.T, executable string) { mustRun(t, t.TempDir(), executable) }
	snippet := func(page, heading, nth string) string {
		return string(output(t, tree, "bash", ".ci/snippet", page, heading, "go", nth))
	}
	marker := regexp.MustCompile(`(?m)^\s*// snippet: (\S+) (\d+) (.*)$`)
	fill := func(template string) map[string]string {
		return map[string]string{"main.go": marker.ReplaceAllStringFunc(readFile(t, template), func(line string) string {
			m := marker.FindStringSubmatch(line)
			return snippet(m[1], m[3], m[2])
		})}
	}
	const tutorial = "docs/FIRST-HOUR.md"
	service := snippet(tutorial, "A complete service", "1")

	programs := map[string]program{
		"readme":    {map[string]string{"main.go": snippet("README.md", "quorumlock", "1")}, runToEnd},
		"snippets":  {fill(filepath.Join(tree, ".ci/snippets.go.in")), runToEnd},
		"tutorial":  {map[string]string{"main.go": service, "export.go": snippet(tutorial, "A complete service", "2")}, runService},
		"guides":    testsOf("internal/testing/guidetest"),
		"recipes":   testsOf("examples/recipes"),
		"ownmain":   {files: released("examples/ownmain", "main.go", "work.go", "serve_test.go"), run: runToEnd},
		"fenced":    {files: map[string]string{"main.go": service, "export.go": snippet(tutorial, "Fence the writes", "1")}},
		"fragments": {files: fill("testdata/fragments.go.in")},
		"lease":     {files: released("tests/manifesttest/lease", "*.go")},
		"advisory":  {files: released("tests/dbtest", "*.go")},
	}
	for _, adapter := range []string{"asynq", "certmagic", "gocron", "goose", "migrate", "redistier", "robfigcron"} {
		programs[adapter] = program{files: released("adapters/"+adapter, "example_test.go", "testdata/*.sql")}
	}
	return programs
}

func TestProgramsOfTheManual(t *testing.T) {
	for name, p := range manualPrograms(t, checkout(t)) {
		t.Run(name, func(t *testing.T) {
			flags := []string{"-tags=lease", "-overlay=" + p.writeOverlay(t)}
			if p.run == nil {
				output(t, ".", "go", slices.Concat([]string{"list", "-export", "-test"}, flags, []string{programDir})...)
				return
			}
			command, executable := []string{"build"}, filepath.Join(t.TempDir(), name)
			for file := range p.files {
				if strings.HasSuffix(file, "_test.go") {
					command = []string{"test", "-c", "-vet=off"}
				}
			}
			output(t, ".", "go", slices.Concat(command, flags, []string{"-o", executable, programDir})...)
			p.run(t, executable)
		})
	}
}

var goSnippet = regexp.MustCompile("(?s)```go\n(.*?)```")

func TestProgramsHaveEverySnippet(t *testing.T) {
	tree := checkout(t)
	withoutSpace := func(text string) string { return strings.Join(strings.Fields(text), "") }
	var sources string
	for _, p := range manualPrograms(t, tree) {
		sources += withoutSpace(strings.Join(slices.Collect(maps.Values(p.files)), ""))
	}
	found := 0
	for name, page := range readManual(t, tree).pages {
		for _, snippet := range goSnippet.FindAllStringSubmatch(page, -1) {
			found++
			for part := range strings.SplitSeq(snippet[1], "\n...\n") {
				require.True(t, strings.Contains(sources, withoutSpace(part)), "no program has these lines of %s:\n%s", name, part)
			}
		}
	}
	require.NotZero(t, found)
}

// programDir exists only in an overlay. It is in the working tree, so a program there gets the working tree's library.
const programDir = "./program"

func (p program) writeOverlay(t *testing.T) (file string) {
	dir, replace := t.TempDir(), make(map[string]string)
	for name, source := range p.files {
		if !strings.HasSuffix(name, "_test.go") {
			source = onLoopback(source)
		}
		copied := filepath.Join(dir, path.Base(name))
		require.NoError(t, os.WriteFile(copied, []byte(source), 0o600))
		replace[path.Join(programDir, name)] = copied
	}
	text, err := json.Marshal(map[string]any{"Replace": replace})
	require.NoError(t, err)
	file = filepath.Join(dir, "overlay.json")
	require.NoError(t, os.WriteFile(file, text, 0o600))
	return file
}

// subnet lets two runs use the manual's ports at once.
var subnet = fmt.Sprintf("127.%d.%d", 1+os.Getpid()/256%254, os.Getpid()%256)

var manualHost = regexp.MustCompile(`app-([1-5]|%d)\.internal|10\.0\.0\.([1-5])`)

// onLoopback makes the same changes as .ci/install: loopback addresses, a relative directory and a short schedule.
func onLoopback(source string) string {
	return strings.NewReplacer(
		"app-peers", subnet+".9", `":7100"`, `"`+subnet+`.1:7100"`, `":8080"`, `"`+subnet+`.1:8080"`,
		"/var/lib/app", "data", "Every(time.Hour)", "Every(time.Second)",
	).Replace(manualHost.ReplaceAllString(source, subnet+".$1$2"))
}

func mustRun(t *testing.T, dir, executable string) {
	cmd := exec.CommandContext(t.Context(), executable)
	cmd.Dir, cmd.Env = dir, append(os.Environ(), "QUORUMLOCK_SECRET="+strings.Repeat("a", 32))
	out, err := cmd.CombinedOutput()
	require.NoError(t, err, "%s", out)
}

// runService runs the tutorial's service as one process until it is ready, and then stops it.
func runService(t *testing.T, executable string) {
	cmd := exec.CommandContext(t.Context(), executable)
	cmd.Dir, cmd.Env, cmd.Stderr = t.TempDir(), append(os.Environ(), "QUORUMLOCK_DEV=1"), t.Output()
	require.NoError(t, cmd.Start())
	t.Cleanup(func() { _ = cmd.Wait() }) // after a failure, its output must end before the test does
	testenv.Eventually(t, "the service is ready", func() bool {
		response, err := http.Get("http://" + subnet + ".1:8080/ready")
		if err != nil {
			return false
		}
		defer response.Body.Close()
		return response.StatusCode == http.StatusOK
	})
	require.NoError(t, cmd.Process.Signal(syscall.SIGTERM))
	require.NoError(t, cmd.Wait())
}

func readFile(t *testing.T, name string) string {
	text, err := os.ReadFile(name)
	require.NoError(t, err)
	return string(text)
}
