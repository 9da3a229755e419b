// Command quorumlock is a tool for operators. It shows a cluster through its dashboard,
// inspects the directory of a stopped replica, and runs commands under a lock. docs/CLI.md
// is its manual.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"os"
	"os/signal"
	"slices"
	"strings"
	"syscall"

	"github.com/quorumlock/quorumlock/dashboard/api"
)

// Exit codes. A command under a lock has all codes for itself except the last five, which
// are those of timeout(1) and sysexits.h.
const (
	exitFailed   = 1
	exitUsage    = 2
	exitDegraded = 3   // status: locks are granted, but not all is well
	exitNotGot   = 75  // run: others have the lock
	exitLost     = 124 // run: the lock was lost, and the command ended
	exitTrouble  = 125 // run: no command was started
	exitCannot   = 126 // run: the command cannot be started
	exitNotFound = 127 // run: there is no such command
)

// An exit is an error with a code of its own.
type exit struct {
	code int
	err  error // nil if there is nothing to say
}

func (e *exit) Error() string { return fmt.Sprint(e.err) }

var errUsage = errors.New("bad arguments")

// A tool is one run of this program.
type tool struct {
	in       io.Reader
	out, err io.Writer
	flags    *flag.FlagSet
	text     string // that its help ends with
	json     bool
	pages    pages
}

// A command is the first argument.
type command struct {
	name, args, does string
	example          string
	prepare          func(*tool) func(context.Context, []string) error // registers its flags
}

var commands = []command{
	{"status", "", "how each replica in -url sees the cluster",
		"status -url http://10.0.0.1:8080/quorumlock/,http://10.0.0.2:8080/quorumlock/", (*tool).status},
	{"members", "[add|remove|replace|lead ...]", "show or change the replicas of the cluster",
		`members replace -reason "disk died" 4 6 app-6.internal:7000`, (*tool).members},
	{"locks", "[PREFIX]", "the locks in use, by name", "locks invoice/", (*tool).locks},
	{"lock", "NAME", "who holds a lock, and its wait queue", "lock invoice/4711", (*tool).lock},
	{"force-release", "NAME TOKEN", "end a hold without its holder's consent; lock NAME shows the token",
		`force-release -reason "host is gone" invoice/4711 1796000000000042`, (*tool).forceRelease},
	{"yield", "NAME", "ask the holders of a lock, such as an elected leader, to give it up",
		`yield -reason "host is drained" leader/mailer`, (*tool).yield},
	{"sessions", "[OWNER]", "the live sessions; with OWNER, those whose owner contains it", "sessions payments", (*tool).sessions},
	{"close-session", "ID", "end a session without its owner's consent, and all that it holds",
		`close-session -reason "process hangs" 3.1.2`, (*tool).closeSession},
	{"clients", "[OWNER]", "the processes without a replica, and the replica that each is connected to", "clients worker", (*tool).clients},
	{"elections", "[PREFIX]", "the locks whose holder or candidates publish a value, such as an address", "elections leader/", (*tool).elections},
	{"jobs", "[PREFIX]|[forget NAME]", "the jobs and their last ticks; or forget a job", `jobs forget -reason "clock was ahead" nightly`, (*tool).jobs},
	{"busiest", "", "the names requested most through each replica in -url", "busiest", (*tool).busiest},
	{"watch", "[PREFIX]", "stream lock events", "watch -json invoice/", (*tool).watch},
	{"inspect", "DIR", "inspect the directory of a stopped replica", "inspect /var/lib/app/quorumlock", (*tool).inspect},
	{"backup", "FILE|-", "write a backup of the cluster, or of a stopped replica", "backup - | gzip >locks.gz", (*tool).backup},
	{"restore", "FILE|-", "verify a backup, and explain how to start a new cluster from it", "restore locks.backup", (*tool).restore},
	{"run", "NAME -- COMMAND [ARG]...", "run a command while holding a lock",
		"run -wait 1m backup/nightly -- pg_dump -f /backup/db.sql mydb", (*tool).run},
	{"completion", "bash|fish|zsh", "print the script that completes command lines in a shell", "completion bash", (*tool).completion},
	{"version", "", "the version of this tool", "version", (*tool).version},
}

// find returns the place of a command, or -1.
func find(name string) int {
	return slices.IndexFunc(commands, func(c command) bool { return c.name == name })
}

// commandFirst puts the command before the flags that stand before it, of those that most
// commands have.
func commandFirst(args []string) []string {
	moved, _ := moveCommand(args)
	return moved
}

// moveCommand is commandFirst, and says which value of those flags is bad, if one is.
func moveCommand(args []string) ([]string, error) {
	t := &tool{flags: flag.NewFlagSet("", flag.ContinueOnError)}
	t.changes()
	p := newFlagParser(t.flags, io.Discard)
	if p.Parse(args) != nil || p.NArg() == 0 {
		return args, p.badValue
	}
	at := len(args) - p.NArg()
	return slices.Concat(args[at:at+1], args[:at], args[at+1:]), nil
}

func main() {
	// The first thread lives as long as the process: see tie.
	lockThread()
	args := commandFirst(os.Args[1:])
	ctx, stop := context.Background(), func() {}
	if len(args) > 0 && args[0] != "run" { // which passes signals on
		// Neither leaves anything half done behind, such as a part of a backup.
		ctx, stop = signal.NotifyContext(ctx, os.Interrupt, syscall.SIGTERM)
	}
	code := start(ctx, args, os.Stdout, os.Stderr)
	stop()
	os.Exit(code)
}

func start(ctx context.Context, args []string, out, errs io.Writer) int {
	if len(args) == 0 {
		usage(errs)
		return exitUsage
	}
	args, err := moveCommand(args)
	if err != nil {
		fmt.Fprintf(errs, "quorumlock: %s: %s\n", errUsage, api.Printable(err.Error()))
		return exitUsage
	}
	switch args[0] {
	case "help", "-h", "-help", "--help":
		if len(args) == 1 {
			usage(out)
			return 0
		}
		args = []string{args[1], "-h"}
	case "-version", "--version":
		args = []string{"version"}
	case completeVerb:
		complete(ctx, args[1:], out)
		return 0
	}
	at := find(args[0])
	if strings.HasPrefix(args[0], "-") {
		fmt.Fprintf(errs, "quorumlock: the command must come before %q; see quorumlock help\n", args[0])
		return exitUsage
	}
	if at < 0 {
		fmt.Fprintf(errs, "quorumlock: unknown command %q; see quorumlock help\n", args[0])
		return exitUsage
	}
	return perform(ctx, commands[at], args[1:], out, errs)
}

// prepared returns the tool with the flags of a command, and what that does.
func prepared(c command, out, errs io.Writer) (*tool, func(context.Context, []string) error) {
	t := &tool{in: os.Stdin, out: out, err: errs, flags: flag.NewFlagSet(c.name, flag.ContinueOnError)}
	return t, c.prepare(t)
}

func perform(ctx context.Context, c command, args []string, out, errs io.Writer) int {
	t, do := prepared(c, out, errs)
	args, err := t.parse(args)
	if errors.Is(err, flag.ErrHelp) {
		t.help(c)
		return 0
	}
	if err == nil {
		err = do(ctx, args)
	}
	if t.pages.stale.Load() {
		fmt.Fprintln(errs, "warning: no quorum. Showing the replica's last known state, which may be stale. The fast tier is not shown.")
	}
	if err == nil {
		return 0
	}
	code := exitFailed
	if e := (*exit)(nil); errors.As(err, &e) {
		code, err = e.code, e.err
	}
	switch {
	case errors.Is(err, errUsage):
		if code == exitFailed {
			code = exitUsage
		}
		fmt.Fprintf(errs, "quorumlock %s: %s; see quorumlock help %[1]s\n", c.name, api.Printable(err.Error()))
	case err != nil:
		fmt.Fprintf(errs, "quorumlock: %s\n", api.Printable(strings.TrimPrefix(err.Error(), "quorumlock: ")))
	}
	return code
}

// parse reads the flags, which may stand anywhere before a "--", and returns the other
// arguments. What run has to run has flags of its own, so there its name ends ours.
func (t *tool) parse(args []string) (others []string, err error) {
	runs := t.flags.Name() == "run"
	p := newFlagParser(t.flags, t.err)
	for {
		switch err := p.Parse(args); {
		case errors.Is(err, flag.ErrHelp):
			return nil, err
		case err != nil && runs:
			return nil, &exit{exitTrouble, fmt.Errorf("%w: %w", errUsage, err)}
		case err != nil:
			return nil, fmt.Errorf("%w: %w", errUsage, err)
		}
		left := p.Args()
		flags := args[:len(args)-len(left)]
		if len(left) == 0 || runs && len(others) == 1 || len(flags) > 0 && flags[len(flags)-1] == "--" {
			return append(others, left...), nil
		}
		others, args = append(others, left[0]), left[1:]
	}
}

func (t *tool) help(c command) {
	fmt.Fprintf(t.out, "quorumlock %s [flags] %s\n    %s\n\nFor example:\n    quorumlock %s\n\n", c.name, c.args, c.does, c.example)
	t.flags.SetOutput(t.out)
	t.flags.PrintDefaults()
	fmt.Fprint(t.out, t.text)
}

func usage(w io.Writer) {
	fmt.Fprint(w, "quorumlock shows a lock cluster, and runs commands under its locks.\n\n")
	for _, c := range commands {
		fmt.Fprintf(w, "  %-37s %s\n", strings.TrimSpace(c.name+" "+c.args), c.does)
	}
	fmt.Fprint(w, `
quorumlock help COMMAND shows its flags and an example. Set the address of the dashboard with -url, or in the
environment: QUORUMLOCK_URL=http://10.0.0.1:8080/quorumlock/,http://10.0.0.2:8080/quorumlock/
`)
}

// none refuses arguments, one takes at most one, and need takes one.
func none(args []string) error {
	if len(args) > 0 {
		return fmt.Errorf("%w: unexpected argument %q", errUsage, args[0])
	}
	return nil
}

func one(args []string) (string, error) {
	if len(args) == 0 {
		return "", nil
	}
	return args[0], none(args[1:])
}

func need(args []string, what string) (string, error) {
	if len(args) == 0 || args[0] == "" {
		return "", fmt.Errorf("%w: %s", errUsage, what)
	}
	return one(args)
}
