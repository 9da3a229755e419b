package apicheck

import (
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock/tests/internal/gobuild"
)

// These match the facts of the commands that decode a replica's directory, and a backup.
var (
	readsDirectory = regexp.MustCompile(`^quorumlock (inspect -json|backup -json -dir) `)
	readsBackup    = regexp.MustCompile(`^quorumlock (backup|restore) -json online\.backup`)
)

// tooNew lists what the tool of a release cannot decode if the working tree wrote it. CHANGELOG.md must say so.
var tooNew = map[string][]*regexp.Regexp{
	"a7f6501": {readsDirectory, readsBackup}, // a backup needs feature level 10 for the cluster's ID
	"cee3eef": {readsDirectory, readsBackup},
	"0652077": {readsDirectory},
}

// excuseTooNew returns the promised facts that tooNew excuses. It requires that the tool has reported a failure instead.
func excuseTooNew(t *testing.T, commit string, promised, facts []string) (excused []string) {
	for _, commands := range tooNew[commit] {
		failed := func(fact string) bool { return commands.MatchString(fact) && strings.HasSuffix(fact, ": exit code 1") }
		require.True(t, slices.ContainsFunc(facts, failed), "tooNew lists %s, but none of these commands has failed", commands)
		for _, fact := range promised {
			if commands.MatchString(fact) {
				excused = append(excused, fact)
			}
		}
	}
	return excused
}

// All that a user sees of a release must still be there after upgrading the tool, the server or both.
func TestRuntime(t *testing.T) {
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
			t.Parallel()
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
					kept := runScenario(t, mixed, groups).facts
					if name == "server" {
						kept = append(kept, excuseTooNew(t, commit, promised, kept)...)
					}
					for _, fact := range without(promised, append(kept, lost...)) {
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
	for _, optional := range []struct{ file, needs string }{{"remote.go", "remote"}, {"cron.go", "election/cron.go"}} {
		if _, err := os.Stat(filepath.Join(tree, optional.needs)); err == nil {
			files = append(files, filepath.Join(source, optional.file))
		}
	}
	if tree != workingTree {
		files = append(files, filepath.Join(source, "header_first.go"))
	}
	for executable, sources := range map[string][]string{p.tool: {"./cmd/quorumlock"}, p.server: files} {
		require.NoError(t, gobuild.Program{Dir: tree, Env: []string{"GOWORK="}, Args: sources}.Build(executable))
	}
	return p
}
