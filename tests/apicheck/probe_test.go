package apicheck

import (
	"bufio"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"os"
	"os/exec"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

// A probe runs commands and sends requests, and records the results as facts such as
// "quorumlock lock -json held: .holders[].token is string".
type probe struct {
	t    *testing.T
	ctx  context.Context
	tool string
	dir  string
	vars map[string]string // for $NAME in commands and requests; facts keep the name

	commands    []string // that the tool's help lists
	commandsRun []string
	facts       []string
	// unexpected has the results that would be wrong for the working tree. A step that failed alike
	// in all versions would otherwise pass.
	unexpected []string
}

func (p *probe) record(format string, args ...any) {
	p.facts = append(p.facts, fmt.Sprintf(format, args...))
}

func (p *probe) expect(step string, want, got int, detail string) {
	if got != want {
		p.unexpected = append(p.unexpected, fmt.Sprintf("%s: got %d, want %d: %s", step, got, want, detail))
	}
}

func (p *probe) expand(text string) string {
	return os.Expand(text, func(name string) string { return p.vars[name] })
}

// timingDependent are keys whose content depends on when they are read. TestGoAPI checks their tags.
var timingDependent = []string{"news", "changes", "changesSince", "renewedAt", "linkedAt"}

// recordJSON records the path and type of each value, if text is JSON.
func (p *probe) recordJSON(step string, text []byte) {
	var value any
	if json.Unmarshal(text, &value) == nil {
		p.recordValue(step+": ", value)
	}
}

func (p *probe) recordValue(path string, value any) {
	switch value := value.(type) {
	case map[string]any:
		p.record("%s is object", path)
		for key, member := range value {
			if !slices.Contains(timingDependent, key) {
				p.recordValue(path+"."+key, member)
			}
		}
	case []any:
		p.record("%s is array", path)
		for _, element := range value {
			p.recordValue(path+"[]", element)
		}
	default:
		p.record("%s is %T", path, value)
	}
}

// command prepares a run of the tool. The line is split at spaces.
func (p *probe) command(line string) *exec.Cmd {
	args := strings.Fields(line)
	for i := range args {
		args[i] = p.expand(args[i])
	}
	cmd := exec.CommandContext(p.ctx, p.tool, args...)
	cmd.Dir, cmd.Stderr = p.dir, new(strings.Builder)
	cmd.Env = append(cmd.Environ(), p.expand("QUORUMLOCK_URL=$SERVER/dashboard/"))
	return cmd
}

// start starts a process that ends with the test at the latest, and returns its output.
func (p *probe) start(cmd *exec.Cmd) *bufio.Scanner {
	out, err := cmd.StdoutPipe()
	require.NoError(p.t, err)
	require.NoError(p.t, cmd.Start())
	p.t.Cleanup(func() { _ = cmd.Wait() })
	return bufio.NewScanner(out)
}

// firstLine starts cmd, which runs the given command line, and returns the first line of its output.
func (p *probe) firstLine(line string, cmd *exec.Cmd) string {
	out := p.start(cmd)
	if !out.Scan() {
		err := cmd.Wait()
		p.t.Fatalf("%s has printed nothing: %v: %s", line, err, cmd.Stderr)
	}
	return out.Text()
}

// run records the exit code and the JSON of a command, unless the release lacks the command.
func (p *probe) run(want int, line string) {
	if slices.Contains(p.commands, strings.Fields(line)[0]) {
		p.recordJSON("quorumlock "+line, []byte(p.output(want, line)))
	}
}

// output records the exit code of a command line, and returns its output.
func (p *probe) output(want int, line string) string {
	cmd := p.command(line)
	out, err := cmd.Output()
	p.recordExit(want, line, cmd, err)
	return string(out)
}

func (p *probe) recordExit(want int, line string, cmd *exec.Cmd, err error) {
	require.NoError(p.t, p.ctx.Err(), line)
	require.NotNil(p.t, cmd.ProcessState, "%s: %v", line, err)
	name, _, _ := strings.Cut(line, " ")
	p.commandsRun = append(p.commandsRun, name)
	p.record("quorumlock %s: exit code %d", line, cmd.ProcessState.ExitCode())
	p.expect(line, want, cmd.ProcessState.ExitCode(), fmt.Sprint(cmd.Stderr))
}

// request sends "METHOD PATH [JSON]" and records the response, unless this release lacks the route.
func (p *probe) request(want int, line string) []byte {
	method, rest, _ := strings.Cut(p.expand(line), " ")
	path, body, _ := strings.Cut(rest, " ")
	r, err := http.NewRequestWithContext(p.ctx, method, p.vars["SERVER"]+path, strings.NewReader(body))
	require.NoError(p.t, err)
	if body != "" {
		r.Header.Set("Content-Type", "application/json")
	}
	response, err := http.DefaultClient.Do(r)
	require.NoError(p.t, err)
	defer response.Body.Close()
	var text []byte
	mediaType, _, _ := strings.Cut(response.Header.Get("Content-Type"), ";")
	if mediaType != "text/event-stream" {
		text, err = io.ReadAll(response.Body)
		require.NoError(p.t, err)
	}
	p.expect(line, want, response.StatusCode, string(text))
	if response.StatusCode == http.StatusNotFound && want != http.StatusNotFound {
		return nil
	}
	p.record("%s: status %d", line, response.StatusCode)
	if mediaType != "" { // an empty response may gain an explanation
		p.record("%s: type %s", line, mediaType)
	}
	p.recordJSON(line, text)
	return text
}
