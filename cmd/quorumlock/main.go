// Command quorumlock is a tool for operators. It shows a cluster through its dashboard (the replicas' HTTP handler),
// inspects the directory of a stopped replica, and runs commands under a lock. See [its manual].
//
// [its manual]: https://github.com/quorumlock/quorumlock/blob/main/docs/CLI.md
package main

import (
	"cmp"
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"os"
	"os/signal"
	"runtime"
	"slices"
	"strings"
	"syscall"

	"github.com/quorumlock/quorumlock/dashboard/api"
	"github.com/quorumlock/quorumlock/internal/typed"
)

// Exit codes. "run" passes on the exit code of its child, and uses only the last five for its own failures. Those
// follow timeout(1) and sysexits.h.
const (
	exitFailed        = 1
	exitUsage         = 2
	exitDegraded      = 3   // status: locks are granted, but the cluster is not fully healthy
	exitNotAcquired   = 75  // run: others hold the lock
	exitLost          = 124 // run: the lock was lost, and the command was terminated
	exitNotStarted    = 125 // run: quorumlock itself failed before it tried to start the command
	exitCannotExecute = 126 // run: the command exists, but executing it failed
	exitNotFound      = 127 // run: there is no such command
)

// An exitError is an error that sets the exit code of the process.
type exitError struct {
	code int
	err  error // nil to exit without a message
}

func (e *exitError) Error() string { return fmt.Sprint(e.err) }

var errUsage = errors.New("bad arguments")

// A tool holds the streams, flags and dashboard client of one invocation.
type tool struct {
	in          io.Reader
	out, errOut io.Writer
	flags       *flag.FlagSet
	helpFooter  string // printed at the end of the command's help
	json        bool
	// explainUsage is optional. After a usage error, it returns a better one for the positional arguments, or nil.
	explainUsage func(args []string) error
	dashboardAPI dashboardClient
}

// A command is a subcommand, selected by the first argument.
type command struct {
	name, args, summary string
	example             string
	prepare             func(*tool) func(context.Context, []string) error // registers the flags and returns the function that runs the command
}

var commands = []command{
	{"status", "", "the work that fails, and how each replica in -url sees the cluster",
		"status -url http://10.0.0.1:8080/quorumlock/,http://10.0.0.2:8080/quorumlock/", (*tool).status},
	{"members", "[add|remove|replace|lead ...]", "show or change the replicas of the cluster",
		`members replace -reason "disk died" 4 6 app-6.internal:7000`, (*tool).members},
	{"locks", "[PREFIX]", "the locks in use, by name", "locks invoice/", (*tool).locks},
	{"lock", "NAME", "who holds a lock, and its wait queue", "lock invoice/4711", (*tool).lock},
	{"force-release", "NAME TOKEN", "end a hold without its holder's consent; lock NAME shows the token",
		`force-release -reason "host is gone" invoice/4711 1796000000000042`, (*tool).forceRelease},
	{"yield", "NAME", "ask the holders of a lock, such as an elected leader, to give it up; or move a key",
		`yield -reason "host is drained" leader/mailer`, (*tool).yield},
	{"sessions", "[OWNER]", "the live sessions; with OWNER, those whose owner contains it", "sessions payments", (*tool).sessions},
	{"close-session", "ID", "end a session without its owner's consent, and all that it holds",
		`close-session -reason "process hangs" 3.1.2`, (*tool).closeSession},
	{"raise-tokens", "", "raise the fencing tokens above those of another cluster; all fast locks are lost",
		`raise-tokens -reason "staging wrote to our database"`, (*tool).raiseTokens},
	{"clients", "[OWNER]", "the processes without a replica, and the replica that each is connected to", "clients worker", (*tool).clients},
	{"elections", "[PREFIX]", "where each singleton runs, and how the keys of each spread are placed", "elections leader/", (*tool).elections},
	{"failing", "[PREFIX]", "the keys and singletons that do not run, with their errors", "failing -find timeout tenant/", (*tool).failing},
	{"election", "NAME", "the state of one key or singleton, and the next step", "election tenant/acme", (*tool).election},
	{"retry", "NAME", "end the backoff of a key or a singleton that fails", `retry -reason "database is back" tenant/acme`, (*tool).retry},
	{"jobs", "[PREFIX]|[run|forget NAME]", "the scheduled jobs and their state; or run a job now, or delete its record",
		`jobs run -reason "database was down" -planned 2027-01-31T02:00:00Z nightly`, (*tool).jobs},
	{"job", "NAME", "the state of one scheduled job, with its missed runs", "job nightly", (*tool).job},
	{"busiest", "", "the names requested most through each replica in -url", "busiest", (*tool).busiest},
	{"watch", "[PREFIX]", "stream lock events; for fast locks, PREFIX must begin with fast/", "watch -json invoice/", (*tool).watch},
	{"inspect", "DIR", "inspect the directory of a stopped replica", "inspect /var/lib/app/quorumlock", (*tool).inspect},
	{"backup", "FILE|-", "write a backup of the cluster, or of a stopped replica", "backup - | gzip >locks.gz", (*tool).backup},
	{"restore", "FILE|-", "verify a backup, and explain how to start a new cluster from it", "restore locks.backup", (*tool).explainRestore},
	{"run", "NAME -- COMMAND [ARG]...", "run a command while holding a lock",
		"run -wait 1m backup/nightly -- pg_dump -f /backup/db.sql mydb", (*tool).prepareRun},
	{"completion", "bash|fish|zsh", "print the script that completes command lines in a shell", "completion bash", (*tool).completion},
	{"version", "", "the version of this tool", "version", (*tool).version},
}

// findCommand returns the index of the named command in commands, or -1.
func findCommand(name string) int {
	return slices.IndexFunc(commands, func(c command) bool { return c.name == name })
}

// withCommandFirst moves the subcommand in front of any flags that precede it. It recognizes only the flags that most
// commands share.
func withCommandFirst(args []string) []string {
	t := &tool{flags: flag.NewFlagSet("", flag.ContinueOnError)}
	t.addAdminFlags() // the shared flags, such as -url, -json and -reason
	// The command itself explains a bad value, so accept any here.
	t.flags.Lookup("timeout").Value = new(stringList)
	if parseFlags(t.flags, args) != nil || t.flags.NArg() == 0 {
		return args
	}
	at := len(args) - t.flags.NArg()
	return slices.Concat(args[at:at+1], args[:at], args[at+1:])
}

func main() {
	// Stay on the main thread, which lives as long as the process. On Linux, the child of "run" is killed when the
	// thread that started it exits.
	runtime.LockOSThread()
	args := withCommandFirst(os.Args[1:])
	ctx, stop := context.Background(), func() {}
	if len(args) > 0 && args[0] != "run" { // "run" forwards signals to its child instead
		// Cancel the context on these signals, so that the command can clean up, for example by removing a partial
		// backup.
		ctx, stop = signal.NotifyContext(ctx, os.Interrupt, syscall.SIGTERM)
	}
	code := dispatch(ctx, args, os.Stdout, os.Stderr)
	stop()
	os.Exit(code)
}

// dispatch runs the subcommand that args select, and returns the exit code.
func dispatch(ctx context.Context, args []string, out, errs io.Writer) int {
	if len(args) == 0 {
		usage(errs)
		return exitUsage
	}
	args = withCommandFirst(args)
	switch args[0] {
	case "help", "-h", "-help", "--help":
		if len(args) == 1 {
			usage(out)
			return 0
		}
		args = []string{args[1], "-h"}
	case "-version", "--version":
		args = []string{"version"}
	case completionHelperCommand: // hidden; the shell completion scripts run it
		complete(ctx, args[1:], out)
		return 0
	}
	at := findCommand(args[0])
	if strings.HasPrefix(args[0], "-") {
		fmt.Fprintf(errs, "quorumlock: the command must come before %s; see quorumlock help\n", typed.Quote(args[0]))
		return exitUsage
	}
	if at < 0 {
		fmt.Fprintf(errs, "quorumlock: unknown command %s; see quorumlock help\n", typed.Quote(args[0]))
		return exitUsage
	}
	return runCommand(ctx, commands[at], args[1:], out, errs)
}

// newTool returns a tool with the flags of c registered, and the function that runs c.
func newTool(c command, out, errs io.Writer) (*tool, func(context.Context, []string) error) {
	t := &tool{in: os.Stdin, out: out, errOut: errs, flags: flag.NewFlagSet(c.name, flag.ContinueOnError)}
	return t, c.prepare(t)
}

// runCommand parses the flags of c, runs it, prints any error, and returns the exit code.
func runCommand(ctx context.Context, c command, args []string, out, errs io.Writer) int {
	t, do := newTool(c, out, errs)
	positional, err := t.parseArgs(args)
	if errors.Is(err, flag.ErrHelp) {
		t.printHelp(c)
		return 0
	}
	if err == nil {
		err = do(ctx, positional)
	}
	if errors.Is(err, errUsage) && t.explainUsage != nil {
		err = cmp.Or(t.explainUsage(positional), err)
	}
	if t.dashboardAPI.stale.Load() {
		fmt.Fprintln(errs, staleWarning)
	}
	if err == nil {
		return 0
	}
	code := exitFailed
	if e := (*exitError)(nil); errors.As(err, &e) {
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
		if advice, ok := errors.AsType[advisedError](err); ok {
			fmt.Fprint(errs, strings.TrimPrefix(formatStep(advice.step, advice.command), "\n"))
		}
	}
	return code
}

// parseArgs parses the flags, which may appear anywhere before "--", and returns the positional arguments. For "run",
// parsing also stops at the name of the child command, which has its own flags. After an error, the result has
// at most the arguments before the bad flag.
func (t *tool) parseArgs(args []string) (positional []string, err error) {
	isRun := t.flags.Name() == "run"
	for {
		switch err := parseFlags(t.flags, args); {
		case err == nil:
		case isRun && errors.Is(err, errUsage):
			return nil, &exitError{exitNotStarted, err}
		default:
			return positional, err
		}
		rest := t.flags.Args()
		flags := args[:len(args)-len(rest)]
		if len(rest) == 0 || isRun && len(positional) == 1 || len(flags) > 0 && flags[len(flags)-1] == "--" {
			return append(positional, rest...), nil
		}
		positional, args = append(positional, rest[0]), rest[1:]
	}
}

func (t *tool) printHelp(c command) {
	fmt.Fprintf(t.out, "quorumlock %s [flags] %s\n    %s\n\nFor example:\n    quorumlock %s\n\n", c.name, c.args, c.summary, c.example)
	t.flags.SetOutput(t.out)
	t.flags.PrintDefaults()
	fmt.Fprint(t.out, t.helpFooter)
}

func usage(w io.Writer) {
	fmt.Fprint(w, "quorumlock shows a lock cluster, and runs commands under its locks.\n\n")
	for _, c := range commands {
		fmt.Fprintf(w, "  %-37s %s\n", strings.TrimSpace(c.name+" "+c.args), c.summary)
	}
	fmt.Fprint(w, `
quorumlock help COMMAND shows its flags and an example. Set the address of the dashboard with -url, or in the
environment: QUORUMLOCK_URL=http://10.0.0.1:8080/quorumlock/,http://10.0.0.2:8080/quorumlock/
`)
}

// rejectArgs returns a usage error if there are any arguments.
func rejectArgs(args []string) error {
	if len(args) > 0 {
		return fmt.Errorf("%w: unexpected argument %s", errUsage, typed.Quote(args[0]))
	}
	return nil
}

// optionalArg returns the only argument, or "" if there is none.
func optionalArg(args []string) (string, error) {
	if len(args) == 0 {
		return "", nil
	}
	return args[0], rejectArgs(args[1:])
}

// requiredArg returns the only argument. If it is missing or empty, the usage error shows prompt.
func requiredArg(args []string, prompt string) (string, error) {
	if len(args) == 0 || args[0] == "" {
		return "", fmt.Errorf("%w: %s", errUsage, prompt)
	}
	return optionalArg(args)
}
