package apicheck

import (
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock/internal/testing/testenv"
)

// readsStoredData matches the facts of commands that decode files. An older tool cannot know newer formats.
var readsStoredData = regexp.MustCompile(`^quorumlock (backup|restore|inspect) `)

// All that a user sees of a release must still be there after upgrading the tool, the server or both.
func TestRuntime(t *testing.T) {
	testenv.Exclusive(t)
	current := build(t, workingTree)
	upgraded := make(map[int][]string)
	for _, groups := range []int{1, 2} { // several groups have other keys and labels
		p := runScenario(t, current, groups)
		require.Empty(t, strings.Join(p.unexpected, "\n"))
		require.Empty(t, without(p.commands, p.commandsRun), "add these commands to the scenario")
		upgraded[groups] = p.facts
	}
	for _, commit := range releases {
		t.Run(commit, func(t *testing.T) {
			released := build(t, checkout(t, commit))
			var changes []string
			for groups, facts := range upgraded {
				promised := runScenario(t, released, groups).facts
				t.Logf("groups=%d: %d facts", groups, len(without(promised, nil)))
				lost := without(promised, facts)
				changes = append(changes, lost...)
				for name, mixed := range map[string]programs{
					"tool":   {tool: current.tool, server: released.server},
					"server": {tool: released.tool, server: current.server},
				} {
					for _, fact := range without(promised, append(runScenario(t, mixed, groups).facts, lost...)) {
						if name == "server" && readsStoredData.MatchString(fact) {
							continue
						}
						changes = append(changes, fmt.Sprintf("%s (with only the %s upgraded)", fact, name))
					}
				}
			}
			t.Log("a line marked incompatible is what the release does and the working tree does not")
			checkAccepted(t, commit+"-runtime.txt", changes)
		})
	}
}

// programs are the executables of cmd/quorumlock and testdata/server.
type programs struct{ tool, server string }

func build(t *testing.T, tree string) programs {
	p := programs{tool: filepath.Join(t.TempDir(), "quorumlock"), server: filepath.Join(t.TempDir(), "server")}
	source, err := filepath.Abs("testdata/server")
	require.NoError(t, err)
	files := []string{filepath.Join(source, "main.go")}
	if _, err := os.Stat(filepath.Join(tree, "remote")); err == nil {
		files = append(files, filepath.Join(source, "remote.go"))
	}
	for executable, sources := range map[string][]string{p.tool: {"./cmd/quorumlock"}, p.server: files} {
		output(t, tree, "go", append([]string{"build", "-buildvcs=false", "-ldflags=-w", "-o", executable}, sources...)...)
	}
	return p
}
