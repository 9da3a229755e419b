package apicheck

import (
	"fmt"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock/tests/internal/gobuild"
)

// All that the manual of the last release shows must still be there after upgrading the tool, the server or both.
func TestRuntime(t *testing.T) {
	current := build(t, workingTree)
	upgraded := make(map[int][]string)
	for _, groups := range []int{1, 2} { // several groups have other keys and labels
		p := runScenario(t, current, groups)
		require.Empty(t, strings.Join(p.unexpected, "\n"))
		require.Empty(t, without(p.commands, p.commandsRun), "add these commands to the scenario")
		upgraded[groups] = p.facts
	}
	tree := checkout(t)
	released, manual := build(t, tree), readManual(t, tree)
	var changes []string
	for groups, facts := range upgraded {
		promised := manual.shownFacts(runScenario(t, released, groups).facts)
		t.Logf("groups=%d: %d facts", groups, len(without(promised, nil)))
		lost := without(promised, facts)
		changes = append(changes, lost...)
		for name, mixed := range map[string]programs{
			"tool":   {tool: current.tool, server: released.server},
			"server": {tool: released.tool, server: current.server},
		} {
			kept := runScenario(t, mixed, groups).facts
			for _, fact := range without(promised, append(kept, lost...)) {
				changes = append(changes, fmt.Sprintf("%s (with only the %s upgraded)", fact, name))
			}
		}
	}
	t.Log("a line marked incompatible is what the release does and the working tree does not")
	checkAccepted(t, "runtime.txt", changes)
}

// programs are the executables of cmd/quorumlock and testdata/server.
type programs struct{ tool, server string }

func build(t *testing.T, tree string) programs {
	p := programs{tool: filepath.Join(t.TempDir(), "quorumlock"), server: filepath.Join(t.TempDir(), "server")}
	source, err := filepath.Abs("testdata/server")
	require.NoError(t, err)
	files := []string{filepath.Join(source, "main.go"), filepath.Join(source, "jobs.go")}
	for executable, sources := range map[string][]string{p.tool: {"./cmd/quorumlock"}, p.server: files} {
		require.NoError(t, gobuild.Program{Dir: tree, Env: []string{"GOWORK="}, Args: sources}.Build(executable))
	}
	return p
}
