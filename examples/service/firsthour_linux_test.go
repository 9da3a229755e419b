package main

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"syscall"
	"testing"
	"time"
)

// surroundings stand for what is not there: the network, from which git and go would get this repository.
const surroundings = `
for v in GOPATH GOCACHE GOMODCACHE GOENV; do export $v="$(command go env $v)"; done
export HOME=$PWD/home
mkdir "$HOME"
git() { ln -s "$REPOSITORY" quorumlock; }
go() {
	case $1 in
	get) command go work init . "$REPOSITORY" ;;
	*) (builtin cd -P . && command go "$@") ;; # what was built there need not be built again
	esac
}
`

// The commands of docs/FIRST-HOUR.md work one after the other, and print what the page says. Numbers may differ.
func TestFirstHour(t *testing.T) {
	if testing.Short() {
		t.Skip("it builds four programs")
	}
	t.Parallel()
	page, err := os.ReadFile("../../docs/FIRST-HOUR.md")
	if err != nil {
		t.Fatal(err)
	}
	var script strings.Builder
	script.WriteString(surroundings)
	var prints []string // after each block of commands
	for _, block := range regexp.MustCompile("(?ms)^```(sh|text)\n(.*?)^```$").FindAllStringSubmatch(string(page), -1) {
		if block[1] == "text" {
			prints[len(prints)-1] = block[2]
			continue
		}
		prints = append(prints, "")
		fmt.Fprintf(&script, "%s\necho '%s'\n", block[2], mark)
	}
	if len(prints) < 8 {
		t.Fatalf("%d blocks of commands", len(prints))
	}
	// Loopback has many addresses, and what else runs on this machine uses the first.
	pid := os.Getpid()
	own := fmt.Sprintf("127.%d.%d.%d", 1+pid>>16, byte(pid>>8), byte(pid))
	said := bash(t, strings.NewReplacer("127.0.0.1", own, "export CGO_ENABLED=0", "").Replace(script.String())) // with what is built already
	t.Log(said)
	parts := strings.Split(said, mark+"\n")
	if len(parts) != len(prints)+1 {
		t.Fatalf("%d of %d blocks were run:\n%s", len(parts)-1, len(prints), said)
	}
	for i, expected := range prints {
		left := number.ReplaceAllString(parts[i], "0")
		for line := range strings.Lines(number.ReplaceAllString(expected, "0")) {
			_, after, ok := strings.Cut(left, strings.TrimSpace(line))
			if !ok {
				t.Errorf("block %d does not print %q:\n%s", i+1, strings.TrimSpace(line), parts[i])
				break
			}
			left = after
		}
	}
}

const mark = "-- end of block --"

var number = regexp.MustCompile(`\d+`)

// bash runs a script in an empty directory, and ends what it has left running.
func bash(t *testing.T, script string) string {
	ctx, cancel := t.Context(), func() {}
	if limit, ok := t.Deadline(); ok { // at which nobody would end them
		ctx, cancel = context.WithDeadline(ctx, limit.Add(-5*time.Second))
	}
	defer cancel()
	cmd := exec.CommandContext(ctx, "bash", "-c", script)
	cmd.Dir = t.TempDir()
	repository, err := filepath.Abs("../..")
	if err != nil {
		t.Fatal(err)
	}
	cmd.Env = append(os.Environ(), "REPOSITORY="+repository)
	out, err := os.Create(filepath.Join(t.TempDir(), "out")) // and no pipe, for whose end Wait would wait
	if err != nil {
		t.Fatal(err)
	}
	defer out.Close()
	cmd.Stdout, cmd.Stderr = out, out
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	cmd.Cancel = func() error { return syscall.Kill(-cmd.Process.Pid, syscall.SIGKILL) }
	err = cmd.Run()
	_ = syscall.Kill(-cmd.Process.Pid, syscall.SIGKILL) // its own group, in which nobody is left as a rule
	said, readErr := os.ReadFile(out.Name())
	if err != nil || readErr != nil {
		t.Fatalf("%v %v:\n%s", err, readErr, said)
	}
	return string(said)
}
