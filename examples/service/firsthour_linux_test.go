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

// surroundings replace the network, from which go would get this repository.
const surroundings = `
export TMPDIR=$PWD
go() {
	case $* in
	'mod tidy') command go work init . "$REPOSITORY" ;;
	'install '*@latest) command go install "${2%@latest}" ;;
	*) command go "$@" ;;
	esac
}
`

// A block of Go code follows the name of its file.
var codeBlock = regexp.MustCompile("(?ms)(?:`(\\w+\\.go)`:\n\n)?^```(sh|go|text)\n(.*?)^```$")

// The commands of docs/FIRST-HOUR.md work one after the other, and print what the page says. Tokens may differ.
// .ci/install runs the section that needs PostgreSQL, and tests/manifesttest the one that needs Kubernetes.
func TestFirstHour(t *testing.T) {
	if testing.Short() {
		t.Skip("it builds two programs")
	}
	t.Parallel()
	page, err := os.ReadFile("../../docs/FIRST-HOUR.md")
	if err != nil {
		t.Fatal(err)
	}
	var script strings.Builder
	script.WriteString(surroundings)
	var prints []string // after each block of commands
	local, _, _ := strings.Cut(string(page), "## Fence the writes")
	for _, block := range codeBlock.FindAllStringSubmatch(local, -1) {
		switch file, language, code := block[1], block[2], block[3]; language {
		case "go":
			code = strings.Replace(code, "\tnode := ", "\topts.Logger = slog.Default()\n\tnode := ", 1) // checkLogs needs the lines at INFO
			fmt.Fprintf(&script, "cat >%s <<'END'\n%sEND\n", file, code)
		case "sh":
			prints = append(prints, "")
			fmt.Fprintf(&script, "%s\necho '%s'\n", code, mark)
		case "text":
			prints[len(prints)-1] = code
		}
	}
	if len(prints) < 7 {
		t.Fatalf("%d blocks of commands", len(prints))
	}
	// Loopback has many addresses, and what else runs on this machine uses the first.
	pid := os.Getpid()
	own := fmt.Sprintf("127.%d.%d.%d", 1+pid>>16, byte(pid>>8), byte(pid))
	dir := t.TempDir()
	said := bash(t, dir, strings.ReplaceAll(script.String(), "127.0.0.1", own))
	t.Log(said)
	parts := strings.Split(said, mark+"\n")
	if len(parts) != len(prints)+1 {
		t.Fatalf("%d of %d blocks were run:\n%s", len(parts)-1, len(prints), said)
	}
	for i, expected := range prints {
		left := tokenText.ReplaceAllString(parts[i], "0")
		for line := range strings.Lines(tokenText.ReplaceAllString(expected, "0")) {
			_, after, ok := strings.Cut(left, strings.TrimSpace(line))
			if !ok {
				t.Errorf("block %d does not print %q:\n%s", i+1, strings.TrimSpace(line), parts[i])
				break
			}
			left = after
		}
	}
	checkLogs(t, filepath.Join(dir, "first"))
}

// logRecord matches a line of slog's default handler, unlike the trace of a panic.
var logRecord = regexp.MustCompile(`(?m)^\S+ \S+ (INFO|WARN|ERROR) .*$`)

// ofService matches the records of the tutorial's own functions.
var ofService = regexp.MustCompile(`INFO (exporting|reporting|polling) |WARN paying failed `)

// unwanted matches intermediate steps, and a warning for which the tutorial gives no cause. Other warnings are
// allowed, since a busy machine causes real ones.
var unwanted = regexp.MustCompile(`cluster of one|members changed|membership change|hosting a replica|linked to a replica`)

// checkLogs checks what the instances have logged.
func checkLogs(t *testing.T, dir string) {
	var all strings.Builder
	for _, instance := range []string{"1", "2", "3"} {
		data, err := os.ReadFile(filepath.Join(dir, instance+".log"))
		if err != nil {
			t.Fatal(err)
		}
		log := string(data)
		all.WriteString(log)
		lastProcess := log[max(0, strings.LastIndex(log, "INFO starting ")):] // the earlier processes may have crashed
		for _, event := range []string{"starting", "joining", "ready", "stopped"} {
			if n := strings.Count(lastProcess, "INFO "+event+" "); n != 1 {
				t.Errorf("the last process of instance %s logs %q %d times:\n%s", instance, event, n, log)
			}
		}
	}
	for _, event := range []string{"bootstrapping a new cluster", "voter added", "voter removed"} {
		if !strings.Contains(all.String(), event) {
			t.Errorf("no instance logs %q", event)
		}
	}
	for _, record := range logRecord.FindAllString(all.String(), -1) {
		isFromService := ofService.MatchString(record)
		if !isFromService && strings.Count(record, "logged_by=quorumlock") != 1 {
			t.Errorf("the record does not name the library once: %s", record)
		}
		if unwanted.MatchString(record) {
			t.Errorf("unwanted record: %s", record)
		}
	}
}

const mark = "-- end of block --"

var tokenText = regexp.MustCompile(`\d{16}`)

// bash runs a script in dir, and ends what it has left running.
func bash(t *testing.T, dir, script string) string {
	deadline := time.Now().Add(10 * time.Minute)                 // the page's loops have no limit
	if limit, ok := t.Deadline(); ok && limit.Before(deadline) { // at which nobody would end them
		deadline = limit
	}
	ctx, cancel := context.WithDeadline(t.Context(), deadline.Add(-5*time.Second))
	defer cancel()
	cmd := exec.CommandContext(ctx, "bash", "-c", script)
	cmd.Dir = dir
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
