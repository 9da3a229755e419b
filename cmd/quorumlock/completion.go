package main

import (
	"context"
	"embed"
	"flag"
	"fmt"
	"io"
	"net/url"
	"strings"
	"time"

	"github.com/quorumlock/quorumlock/dashboard/api"
	"github.com/quorumlock/quorumlock/internal/typed"
)

// completionHelperCommand is the hidden subcommand that the shell completion scripts run, followed by the words of the
// command line.
const completionHelperCommand = "complete-words"

//go:embed completion
var scripts embed.FS

// completion implements "quorumlock completion", which prints the completion script for a shell.
func (t *tool) completion() func(context.Context, []string) error {
	return func(_ context.Context, args []string) error {
		shell, err := requiredArg(args, "which shell? bash, fish or zsh")
		if err != nil {
			return err
		}
		script, err := scripts.ReadFile("completion/quorumlock." + shell)
		if err != nil {
			return fmt.Errorf("%w: unsupported shell %s: use bash, fish or zsh", errUsage, typed.Quote(shell))
		}
		_, err = t.out.Write(script)
		return err
	}
}

// complete prints the completions of the last word, one per line, each followed by a tab and a description. If it
// prints nothing, the shell completes file names.
func complete(ctx context.Context, words []string, out io.Writer) {
	if len(words) == 0 {
		return
	}
	word := words[len(words)-1]
	offer := func(candidate, description string) {
		if strings.HasPrefix(candidate, word) && api.Printable(candidate) == candidate {
			fmt.Fprintf(out, "%s\t%s\n", candidate, api.Printable(description))
		}
	}
	earlierWords := withCommandFirst(words[:len(words)-1]) // moves the subcommand ahead of any flags
	if len(earlierWords) == 0 || findCommand(earlierWords[0]) < 0 {
		for _, c := range commands {
			offer(c.name, c.summary)
		}
		return
	}
	// Set up an invocation of the subcommand only to parse its flags, without output and without running it.
	t, _ := newTool(commands[findCommand(earlierWords[0])], io.Discard, io.Discard)
	args, err := t.parseArgs(earlierWords[1:])
	switch {
	case err != nil, earlierWords[0] == "run" && len(args) > 1:
		// Leave the word to the shell. Parsing fails if the last flag lacks its value, and then word is that value.
		// After the lock name of "run", word belongs to the child command.
	case strings.HasPrefix(word, "-"):
		dashes := word[:len(word)-len(strings.TrimLeft(word, "-"))]
		t.flags.VisitAll(func(f *flag.Flag) {
			_, usage := flag.UnquoteUsage(f)
			usage, _, _ = strings.Cut(usage, "\n")
			offer(dashes+f.Name, usage)
		})
	default:
		t.dashboardAPI.timeout = time.Second // the user is waiting after pressing Tab
		t.completeArgs(ctx, strings.Join(append([]string{earlierWords[0]}, args...), " "), word, offer)
	}
}

// completeArgs offers the completions of a positional argument. commandLine is the subcommand and its earlier
// arguments, without flags and joined by spaces. word is the part of the argument that has been typed so far. Names and
// IDs are fetched from the HTTP API of the cluster's dashboard.
func (t *tool) completeArgs(ctx context.Context, commandLine, word string, offer func(candidate, description string)) {
	fetch := func(path string, q url.Values, into any) {
		if t.dashboardAPI.init() == nil {
			_ = t.dashboardAPI.get(ctx, path, q, into) // on error there are no completions
		}
	}
	verb, name, _ := strings.Cut(commandLine, " ")
	switch {
	case commandLine == "completion":
		for _, shell := range []string{"bash", "fish", "zsh"} {
			offer(shell, "")
		}
	case commandLine == "members":
		for _, c := range memberActions {
			offer(c.name, strings.ToUpper(strings.Join(c.params, " ")))
		}
	case commandLine == "members remove", commandLine == "members lead", commandLine == "members replace":
		var c api.Cluster
		fetch("cluster.json", nil /* query */, &c)
		for _, m := range c.Members {
			offer(fmt.Sprint(m.Replica), m.Address)
		}
	case commandLine == "close-session":
		var page api.Sessions
		fetch("sessions.json", url.Values{"limit": {pageSize}}, &page)
		for _, s := range page.Sessions {
			offer(s.ID, s.Owner)
		}
	case commandLine == "job", commandLine == "jobs", commandLine == "jobs forget", commandLine == "jobs run":
		var page api.Jobs
		fetch("jobs.json", url.Values{"prefix": {word}, "limit": {pageSize}}, &page)
		for _, j := range page.Jobs {
			offer(j.Name, "")
		}
		if commandLine == "jobs" {
			offer(forgetJobAction.name, "NAME")
			offer(runJobAction.name, "NAME")
		}
	case commandLine == "failing", commandLine == "retry":
		var page api.FailingElections
		fetch("failing.json", url.Values{"prefix": {word}, "limit": {pageSize}}, &page)
		for _, e := range page.Elections {
			offer(e.Name, e.State)
		}
	case commandLine == "election":
		var page api.Elections
		fetch("elections.json", url.Values{"prefix": {word}, "find": {word}, "limit": {pageSize}}, &page) // "find" adds the keys
		for _, l := range page.Elections {
			if l.Spread != nil {
				offer(l.Spread.Prefix, formatKeyCounts(l.Spread))
			} else {
				offer(l.Name, firstHolder(l).Owner)
			}
		}
	case verb == "force-release" && name != "":
		var l api.Lock
		fetch("lock.json", url.Values{"name": {name}}, &l)
		for _, h := range l.Holders {
			offer(h.Token, h.Owner)
		}
	case strings.Contains(" locks lock watch yield force-release run elections ", " "+commandLine+" "):
		var page api.Locks
		fetch("locks.json", url.Values{"prefix": {word}, "limit": {pageSize}}, &page)
		for _, l := range page.Locks {
			offer(l.Name, firstHolder(l).Owner)
		}
	}
}
