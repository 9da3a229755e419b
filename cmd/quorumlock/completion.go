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
)

// completeVerb is what the scripts call the tool with, and the words of a command line.
const completeVerb = "complete-words"

//go:embed completion
var scripts embed.FS

func (t *tool) completion() func(context.Context, []string) error {
	return func(_ context.Context, args []string) error {
		shell, err := need(args, "which shell? bash, fish or zsh")
		if err != nil {
			return err
		}
		script, err := scripts.ReadFile("completion/quorumlock." + shell)
		if err != nil {
			return fmt.Errorf("%w: unsupported shell %q: use bash, fish or zsh", errUsage, shell)
		}
		_, err = t.out.Write(script)
		return err
	}
}

// complete prints what may stand in place of the last word, one a line, with a tab and what it
// is. If it prints nothing, a file may stand there.
func complete(ctx context.Context, words []string, out io.Writer) {
	if len(words) == 0 {
		return
	}
	word := words[len(words)-1]
	offer := func(what, is string) {
		if strings.HasPrefix(what, word) && api.Printable(what) == what {
			fmt.Fprintf(out, "%s\t%s\n", what, api.Printable(is))
		}
	}
	before := commandFirst(words[:len(words)-1])
	if len(before) == 0 || find(before[0]) < 0 {
		for _, c := range commands {
			offer(c.name, c.does)
		}
		return
	}
	t, _ := prepared(commands[find(before[0])], io.Discard, io.Discard)
	args, err := t.parse(before[1:])
	switch {
	case err != nil, before[0] == "run" && len(args) > 1: // the value of a flag; of another command
	case strings.HasPrefix(word, "-"):
		dashes := word[:len(word)-len(strings.TrimLeft(word, "-"))]
		t.flags.VisitAll(func(f *flag.Flag) {
			_, does := flag.UnquoteUsage(f)
			does, _, _ = strings.Cut(does, "\n")
			offer(dashes+f.Name, does)
		})
	default:
		t.pages.timeout = time.Second // nobody waits longer for a key
		t.offer(ctx, strings.Join(append([]string{before[0]}, args...), " "), word, offer)
	}
}

// offer offers what may follow the words before, without flags: of names, what the cluster has.
func (t *tool) offer(ctx context.Context, before, word string, offer func(what, is string)) {
	ask := func(path string, q url.Values, into any) {
		if t.pages.open() == nil {
			_ = t.pages.get(ctx, path, q, into) // then there is nothing to offer
		}
	}
	verb, name, _ := strings.Cut(before, " ")
	switch {
	case before == "completion":
		for _, shell := range []string{"bash", "fish", "zsh"} {
			offer(shell, "")
		}
	case before == "members":
		for _, c := range memberChanges {
			offer(c.name, strings.ToUpper(strings.Join(c.wants, " ")))
		}
	case before == "members remove", before == "members lead", before == "members replace":
		var c api.Cluster
		ask("cluster.json", nil, &c)
		for _, m := range c.Members {
			offer(fmt.Sprint(m.Replica), m.Address)
		}
	case before == "close-session":
		var page api.Sessions
		ask("sessions.json", url.Values{"limit": {perPage}}, &page)
		for _, s := range page.Sessions {
			offer(s.ID, s.Owner)
		}
	case before == "jobs", before == "jobs forget":
		var page api.Jobs
		ask("jobs.json", url.Values{"prefix": {word}, "limit": {perPage}}, &page)
		for _, j := range page.Jobs {
			offer(j.Name, "")
		}
		if before == "jobs" {
			offer(forget.name, "NAME")
		}
	case verb == "force-release" && name != "":
		var l api.Lock
		ask("lock.json", url.Values{"name": {name}}, &l)
		for _, h := range l.Holders {
			offer(h.Token, h.Owner)
		}
	case strings.Contains(" locks lock watch yield force-release run elections ", " "+before+" "):
		var page api.Locks
		ask("locks.json", url.Values{"prefix": {word}, "limit": {perPage}}, &page)
		for _, l := range page.Locks {
			offer(l.Name, firstHolder(l).Owner)
		}
	}
}
