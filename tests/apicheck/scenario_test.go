package apicheck

import (
	"context"
	"encoding/json"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock/internal/testing/testenv"
)

// runScenario starts a server, and uses each command and route.
func runScenario(t *testing.T, with programs, groups int) *probe {
	addresses := testenv.FreeAddresses(t, 2)
	ctx, cancel := context.WithTimeout(t.Context(), 3*time.Minute)
	defer cancel()
	p := &probe{t: t, ctx: ctx, tool: with.tool, dir: t.TempDir(), vars: map[string]string{"ADDRESS": addresses[1]}}
	server := exec.CommandContext(ctx, with.server, "-address", addresses[0], "-dir", filepath.Join(p.dir, "replica"), "-groups", strconv.Itoa(groups))
	server.Stderr = t.Output()
	stdin, err := server.StdinPipe()
	require.NoError(t, err)
	out := p.start(server)
	require.True(t, out.Scan(), "the server did not start")
	p.vars["SERVER"] = out.Text()

	for _, step := range []func(*probe){probeHelp, probeMetrics, probeReads, probeLockService, probeRun, probeWatch, probeChanges} {
		step(p)
	}
	p.run(0, "backup -json online.backup")
	p.run(0, "restore -json online.backup")
	p.run(1, "restore missing.backup")
	p.run(1, "inspect replica") // in use
	require.NoError(t, stdin.Close())
	require.NoError(t, server.Wait())
	p.run(0, "inspect -json replica")
	p.run(0, "backup -json -dir replica offline.backup")
	return p
}

var (
	commandInHelp = regexp.MustCompile(`(?m)^  ([a-z-]+) `)
	flagInHelp    = regexp.MustCompile(`(?m)^  (-\S+)( )?.*((?:\n    \t.*)*)`)
	flagDefault   = regexp.MustCompile(`\(default (.*)\)$`)
)

var usages memo[*probe]

// probeHelp runs the commands that ask no server only once for each tool.
func probeHelp(p *probe) {
	usage := usages.get(p.tool, func() *probe {
		usage := &probe{t: p.t, ctx: p.ctx, tool: p.tool, dir: p.dir, vars: p.vars}
		probeUsage(usage)
		return usage
	})
	p.commands = usage.commands
	p.commandsRun = append(p.commandsRun, usage.commandsRun...)
	p.facts = append(p.facts, usage.facts...)
	p.unexpected = append(p.unexpected, usage.unexpected...)
	p.run(0, "version -json")
}

func probeUsage(p *probe) {
	for _, command := range commandInHelp.FindAllStringSubmatch(p.output(0, "help"), -1) {
		p.commands = append(p.commands, command[1])
		for _, flag := range flagInHelp.FindAllStringSubmatch(p.output(0, "help "+command[1]), -1) {
			p.record("quorumlock %s %s: takes a value: %t", command[1], flag[1], flag[2] != "")
			p.record("quorumlock %s %s: default: %s", command[1], flag[1], flagDefault.FindString(flag[3]))
		}
	}
	require.Contains(p.t, p.facts, "quorumlock status -url: takes a value: true", "the help was not understood")
	p.output(2, "")
	p.output(2, "no-such-command")
	p.run(2, "status -no-such-flag")
	p.run(2, "lock")
	for _, shell := range []string{"bash", "fish", "zsh"} {
		p.run(0, "completion "+shell)
	}
}

var descriptor = regexp.MustCompile(`fqName: "(\w+)".*variableLabels: (\{.*?\})`)

func probeMetrics(p *probe) {
	for line := range strings.Lines(string(p.request(200, "GET /metrics"))) {
		if nameAndType, ok := strings.CutPrefix(line, "# TYPE "); ok {
			p.record("metric %s", strings.TrimSpace(nameAndType))
		} else if line[0] != '#' && !strings.HasPrefix(line, "quorumlock_build_info") { // its label is the version
			p.record("series %s", line[:strings.LastIndexByte(line, ' ')])
		}
	}
	// Some metrics have no series here, such as that of the TLS certificate.
	descriptors := descriptor.FindAllSubmatch(p.request(200, "GET /descriptors"), -1)
	require.NotEmpty(p.t, descriptors)
	for _, d := range descriptors {
		p.record("metric %s has labels %s", d[1], d[2])
	}
}

// selectHolder sets $SESSION and $TOKEN to those of a lock's holder.
func selectHolder(p *probe, name string) {
	var lock struct {
		Holders []struct{ Session, Token string }
	}
	require.NoError(p.t, json.Unmarshal(p.request(200, "GET /dashboard/lock.json?name="+name), &lock))
	require.Len(p.t, lock.Holders, 1)
	p.vars["SESSION"], p.vars["TOKEN"] = lock.Holders[0].Session, lock.Holders[0].Token
}

func probeReads(p *probe) {
	selectHolder(p, "held")
	for _, page := range []string{
		"cluster", "locks", "locks?prefix=he", "locks?limit=1&after=evicted", "lock?name=held", "sessions", "sessions?limit=1",
		"session?id=$SESSION", "clients", "elections", "jobs", "busiest", "live",
		"failing", "election?name=leader", "job?name=nightly",
	} {
		name, query, _ := strings.Cut(page, "?")
		p.request(200, "GET /dashboard/"+page)
		p.request(200, strings.TrimSuffix("GET /dashboard/"+name+".json?"+query, "?"))
	}
	p.request(200, "GET /dashboard/")
	p.request(200, "GET /dashboard/events")
	p.request(400, "GET /dashboard/lock.json")
	p.request(404, "GET /dashboard/no-such-page.json")
	for _, command := range []string{
		"status", "members", "locks", "lock held", "sessions", "clients", "elections", "jobs", "busiest",
		"failing", "election leader", "job nightly",
	} {
		p.run(0, command)
		p.run(0, command+" -json")
	}
	p.run(1, "job unknown")
	p.run(1, "status -json -url $SERVER/nothing/")
	p.run(3, "status -url $SERVER/dashboard/,$SERVER/nothing/")
}

func probeLockService(p *probe) {
	const call = "POST /remote/quorumlock.v1.LockService/"
	p.request(426, "GET /remote/quorumlock.v1.Link")
	opened := p.request(200, call+`OpenSession {"client":"probe","ttl_ms":300000,"numbered":true}`)
	if opened == nil {
		return
	}
	var session struct {
		ID string `json:"session_id"`
	}
	require.NoError(p.t, json.Unmarshal(opened, &session))
	p.vars["SESSION"] = session.ID
	p.request(200, call+`KeepAlive {"session_id":"$SESSION"}`)
	p.request(200, call+`Acquire {"session_id":"$SESSION","name":"hosted","number":1,"value":"here"}`)
	p.request(200, call+`Acquire {"session_id":"$SESSION","name":"held","number":2}`)
	p.request(400, call+`Acquire {"session_id":"$SESSION"}`)
	p.request(200, call+`Describe {"name":"held"}`)
	p.request(200, call+`List {"prefix":"h"}`)
	p.request(415, call+`Watch {}`) // a stream has its own content type
	p.request(200, call+`ClaimTick {"job":"hourly","tick":"1"}`)
	p.request(200, call+`Release {"session_id":"$SESSION","name":"hosted","number":1}`)
	p.request(200, call+`CloseSession {"session_id":"$SESSION"}`)
}

func probeRun(p *probe) {
	p.vars["EXIT_7"], p.vars["KILL_SELF"] = "exit 7", "kill -TERM $$"
	p.vars["PRINT_TOKEN"] = "echo $QUORUMLOCK_TOKEN; exec sleep 180"
	require.NoError(p.t, os.WriteFile(filepath.Join(p.dir, "not-executable"), nil, 0o644))
	p.run(0, "run -shared shared -- printenv QUORUMLOCK_NAME")
	p.run(0, "run -permits 1 -limit 2 counted -- true")
	p.run(7, "run free -- sh -c $EXIT_7")
	p.run(143, "run free -- sh -c $KILL_SELF")
	p.run(75, "run -try held -- true")
	p.run(125, "run -no-such-flag free -- true")
	p.run(125, "run -url $SERVER/nothing/ free -- true")
	p.run(126, "run free -- ./not-executable")
	p.run(127, "run free -- ./no-such-program")

	const line = "run lost -- sh -c $PRINT_TOKEN"
	cmd := p.command(line)
	p.vars["TOKEN"] = p.firstLine(line, cmd)
	p.request(200, `POST /dashboard/force-release {"by":"ops","reason":"test","name":"lost","token":"$TOKEN"}`)
	p.recordExit(124, line, cmd, cmd.Wait())
}

// holdLock returns once the tool runs a command under the lock.
func holdLock(p *probe, name string) (unlock func()) {
	const line = "run $NAME -- sh -c $AWAIT_EOF"
	p.vars["NAME"], p.vars["AWAIT_EOF"] = name, "echo held; exec cat"
	cmd := p.command(line)
	stdin, err := cmd.StdinPipe()
	require.NoError(p.t, err)
	p.firstLine(line, cmd)
	return func() {
		require.NoError(p.t, stdin.Close())
		p.recordExit(0, line, cmd, cmd.Wait())
	}
}

func probeWatch(p *probe) {
	const line = "watch -json watched"
	cmd := p.command(line)
	out, granted := p.start(cmd), make(chan string, 1)
	go func() {
		for out.Scan() && !strings.Contains(out.Text(), `"granted"`) {
		}
		granted <- out.Text()
	}()
	// An event names its owner only while the session exists, so the locks stay held until one is printed.
	var unlocks []func()
	testenv.Eventually(p.t, "watch prints a grant", func() bool { // it does not say when it has subscribed
		unlocks = append(unlocks, holdLock(p, "watched/"+strconv.Itoa(len(unlocks))))
		return len(granted) > 0
	})
	p.recordJSON("quorumlock "+line, []byte(<-granted))
	for _, unlock := range unlocks {
		unlock()
	}
	require.NoError(p.t, cmd.Process.Signal(os.Interrupt))
	p.recordExit(0, line, cmd, cmd.Wait())
}

func probeChanges(p *probe) {
	post := func(want int, action, fields string) {
		p.request(want, "POST /dashboard/"+action+` {"by":"ops","reason":"test"`+fields+"}")
	}
	post(200, "backup", "")
	post(200, "request-yield", `,"name":"held"`)
	post(200, "transfer", `,"replica":"1","group":"0"`)
	post(409, "force-close", `,"session":"9.9.9"`)
	post(409, "forget-job", `,"name":"unknown"`)
	post(409, "retry", `,"name":"leader"`)
	post(409, "run-job", `,"name":"nightly","number":"1"`)
	post(409, "replace-replica", `,"dead":"1","replica":"2","address":"$ADDRESS"`)
	post(200, "add-replica", `,"replica":"2","address":"$ADDRESS"`)
	post(200, "remove-replica", `,"replica":"2"`)

	p.run(0, "yield -json held")
	p.run(1, "retry -json leader") // it waits for no retry
	p.run(0, "jobs -json forget nightly")
	selectHolder(p, "revoked")
	p.run(0, "force-release -json revoked $TOKEN")
	selectHolder(p, "evicted")
	p.run(0, "close-session -json $SESSION")
	p.run(0, "raise-tokens -json")
	p.run(0, "members -json lead 1")
	p.run(1, "members replace 1 3 $ADDRESS")
	p.run(0, "members -json add 3 $ADDRESS")
	p.run(0, "members -json remove 3")
}
