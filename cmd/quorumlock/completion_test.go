//go:build unix

package main

import (
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock/internal/testing/testcluster"
	"github.com/quorumlock/quorumlock/locktest"
)

// completing has each shell print what it would offer for a command line that is its argument.
var completing = map[string][]string{
	"bash": {"--norc", "-c", `source <(quorumlock completion bash); COMP_LINE=$1 COMP_POINT=${#1} COMP_WORDBREAKS=$' \t\n"\'><=;|&(:'
		_quorumlock; printf '%s\n' "${COMPREPLY[@]}"`, "bash"},
	"zsh": {"-f", "-c", `compdef() {}; compadd() { print -rl -- $values }; _files() {}; eval "$(quorumlock completion zsh)"
		words=("${(@z)1}"); [[ $1 == *' ' ]] && words+=(''); CURRENT=$#words; _quorumlock`, "zsh"},
	"fish": {"--no-config", "-c", `quorumlock completion fish | source; complete -C $argv[1] | string replace -r '\t.*' ''`},
}

// Each shell offers what the tool names.
func TestCompletionInShells(t *testing.T) {
	t.Parallel()
	self, err := os.Executable()
	require.NoError(t, err)
	dir := t.TempDir()
	require.NoError(t, os.Symlink(self, filepath.Join(dir, "quorumlock")))
	for shell, args := range completing {
		t.Run(shell, func(t *testing.T) {
			if _, err := exec.LookPath(shell); err != nil {
				t.Skip(err)
			}
			p := exec.Command(shell, append(args, "quorumlock members re")...)
			p.Env = append(os.Environ(), toolVar+"=1", "GOCOVERDIR="+dir, "PATH="+dir+":"+os.Getenv("PATH"))
			out, err := p.CombinedOutput()
			require.NoError(t, err, "%s", out)
			require.ElementsMatch(t, []string{"remove", "replace"}, strings.Fields(string(out)))
		})
	}
}

// What is offered are commands, flags, and what the cluster has.
func TestCompletion(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		for words, want := range map[string]string{
			"re": "retry restore", "help res": "restore", "-url x res": "restore", "jobs run -p": "-planned", "completion ": "bash fish zsh", "members --ti": "--timeout",
			"run -ti": "-timeout", "run job ls -ti": "", "backup -dir ": "",
		} {
			_, out, _ := tried(t, append([]string{completionHelperCommand}, strings.Split(words, " ")...)...)
			var offered []string
			for line := range strings.Lines(out) {
				word, _, _ := strings.Cut(line, "\t")
				offered = append(offered, word)
			}
			require.Equal(t, want, strings.Join(offered, " "), words)
		}

		c := testcluster.Locktest(t, locktest.Config{Replicas: 1})
		s := serve(t, c.Node(1))
		h, err := c.Node(1).Acquire(soon(t), "invoice/1 a")
		require.NoError(t, err)
		own, _ := newTool(commands[findCommand("lock")], io.Discard, io.Discard)
		own.dashboardAPI.urls = stringList{s.URL}
		for before, want := range map[string]string{
			"lock": h.Name(), "run": h.Name(), "force-release " + h.Name(): h.Token().String(), "members remove": "1", "jobs": "forget,run", "sessions": "",
		} {
			var offered []string
			own.completeArgs(soon(t), before, "", func(what, _ string) { offered = append(offered, what) })
			require.Equal(t, want, strings.Join(offered, ","), before)
		}
	})
}
