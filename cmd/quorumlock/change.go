package main

import (
	"bufio"
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/dashboard/api"
)

// A change is something that a page does when it is asked to: its action, what that wants,
// and what to say when it is done.
type change struct {
	name, action string
	wants        []string
	done         string
}

var (
	memberChanges = []change{
		{"add", "add-replica", []string{"replica", "address"}, "the replica is a member and can be started with Options.Join"},
		{"remove", "remove-replica", []string{"replica"}, "the replica was removed"},
		{"replace", "replace-replica", []string{"dead", "replica", "address"}, "the dead replica was replaced"},
		{"lead", "transfer", []string{"replica"}, "leadership was transferred"},
	}
	forget  = change{"forget", "forget-job", []string{"name"}, "any tick of the job can be claimed again"}
	release = change{"force-release", "force-release", []string{"name", "token"}, "the hold was force-released"}
	yield   = change{"yield", "request-yield", []string{"name"}, "the holders were asked to release the lock"}
	evict   = change{"close-session", "force-close", []string{"session"}, "the session was closed and its locks were released"}
)

func (t *tool) forceRelease() func(context.Context, []string) error {
	do := t.changes()
	return func(ctx context.Context, args []string) error {
		if len(args) == 1 {
			return fmt.Errorf("%w: which hold? quorumlock lock %s shows the tokens", errUsage, quoted(args[0]))
		}
		return do(ctx, release, args)
	}
}

func (t *tool) yield() func(context.Context, []string) error {
	do := t.changes()
	return func(ctx context.Context, args []string) error { return do(ctx, yield, args) }
}

func (t *tool) closeSession() func(context.Context, []string) error {
	do := t.changes()
	return func(ctx context.Context, args []string) error { return do(ctx, evict, args) }
}

// changes registers the flags of what changes something, and returns what does it.
func (t *tool) changes() func(context.Context, change, []string) error {
	t.look()
	by := t.flags.String("by", self(), "your `name`, which the application and the affected holder see")
	reason := t.flags.String("reason", "by quorumlock "+t.flags.Name(), "the reason, which they also see")
	return func(ctx context.Context, c change, args []string) error {
		if len(args) != len(c.wants) {
			return fmt.Errorf("%w: %s requires %s", errUsage, c.name, strings.ToUpper(strings.Join(c.wants, " ")))
		}
		fields := map[string]string{"by": *by, "reason": *reason}
		for i, key := range c.wants {
			fields[key] = args[i]
		}
		if err := t.pages.open(); err != nil {
			return err
		}
		return t.pursue(ctx, c, fields)
	}
}

func (t *tool) members() func(context.Context, []string) error {
	do := t.changes()
	wait := t.flags.Duration("wait", 10*time.Minute, "wait at most this long for the change to be complete")
	yes := t.flags.Bool("yes", false, "remove a live replica without asking")
	return func(ctx context.Context, args []string) error {
		if len(args) == 0 {
			return firstError(t.pages.open(), func() error { return t.showMembers(ctx) })
		}
		at := slices.IndexFunc(memberChanges, func(c change) bool { return c.name == args[0] })
		if at < 0 {
			return none(args)
		}
		ctx, cancel := context.WithTimeout(ctx, *wait)
		defer cancel()
		if args[0] == "remove" && len(args) == 2 && !*yes {
			if err := t.spareLiving(ctx, args[1]); err != nil {
				return err
			}
		}
		return do(ctx, memberChanges[at], args[1:])
	}
}

// spareLiving asks before a replica is removed that is alive: it is heard, leads, or has sessions, which
// those of a dead one do not outlive for long.
func (t *tool) spareLiving(ctx context.Context, id string) error {
	var c api.Cluster
	err := firstError(t.pages.open(), func() error { return t.readMembers(ctx, &c) })
	at := slices.IndexFunc(c.Members, func(m api.Member) bool {
		return strconv.FormatUint(m.Replica, 10) == id && (m.Reachable != nil && *m.Reachable || len(m.Leads) > 0 || m.Sessions != nil && *m.Sessions > 0)
	})
	if err != nil || at < 0 {
		return err
	}
	m := c.Members[at]
	fmt.Fprintf(t.err, "Replica %s is alive (%s, %s holds). If you remove it, its process loses its holds, and cannot come back under this id.\nRemove it? [y/N] ",
		id, role(c, m), count(m.Holds))
	answer := make(chan string, 1)
	go func() {
		line, err := bufio.NewReader(t.in).ReadString('\n')
		if err != nil {
			fmt.Fprintln(t.err) // nobody is there, which means no
		}
		answer <- strings.ToLower(strings.TrimSpace(line))
	}()
	select {
	case said := <-answer:
		if said == "y" || said == "yes" {
			return nil
		}
	case <-ctx.Done():
	}
	return errors.New("nothing was changed: answer y, or use -yes")
}

// pursue asks for a change until it is complete: each answer comes within some seconds,
// and to ask again goes on with what was begun.
func (t *tool) pursue(ctx context.Context, c change, fields map[string]string) error {
	body, err := json.Marshal(fields)
	if err != nil {
		return err
	}
	for told := ""; ; {
		var is api.Done
		if err := t.pages.first(ctx, func(u *url.URL) error { return t.pages.act(ctx, u, c.action, body, &is) }); err != nil {
			if told != "" {
				err = fmt.Errorf("%w (%s)", err, told)
			}
			return err
		}
		switch {
		case is.Waiting == "" && t.json:
			return t.encode(is)
		case is.Waiting == "":
			_, err := fmt.Fprintf(t.out, "done: %s: %s\n", api.Printable(abridge(is.Done)), c.done)
			return err
		case waitingFor(is.Waiting) != told:
			told = waitingFor(is.Waiting)
			fmt.Fprintln(t.err, api.Printable(abridge(told)))
		}
	}
}

// waitingFor leaves out of an answer what all of them say: that the change is not complete,
// and how the page's own patience ended, which differs from one to the next.
func waitingFor(answer string) string {
	_, what, found := strings.Cut(answer, quorumlock.ErrUnfinished.Error()+": ")
	if !found {
		return answer
	}
	what, _, _ = strings.Cut(what, ": "+context.DeadlineExceeded.Error())
	what, _, _ = strings.Cut(what, ": quorumlock: ") // that no answer came
	return what
}

// act has one page do something, and reads what it says.
func (p *pages) act(ctx context.Context, base *url.URL, action string, body []byte, into any) error {
	ctx, cancel := context.WithTimeout(ctx, p.timeout)
	defer cancel()
	answer, err := p.send(ctx, http.MethodPost, base, action, nil, "application/json", bytes.NewReader(body))
	if err != nil {
		return err
	}
	return p.decode(base, answer, into)
}

// readMembers reads the cluster from a replica that knows the members.
func (t *tool) readMembers(ctx context.Context, c *api.Cluster) error {
	if err := t.pages.get(ctx, "cluster.json", nil, c); err != nil {
		return err
	}
	if lacksID(c) {
		t.pages.stale.Store(false) // nothing is shown
		return fmt.Errorf("the replica that answered has no id yet, and knows no members: %s", c.Detail)
	}
	normalizeCluster(c)
	return nil
}

func (t *tool) showMembers(ctx context.Context) error {
	var c api.Cluster
	if err := t.readMembers(ctx, &c); err != nil {
		return err
	}
	if t.json {
		return t.encode(c.Members)
	}
	var rows []string
	for _, m := range c.Members {
		rows = append(rows, row(m.Replica, m.Address, m.Zone, role(c, m), level(m), count(m.Sessions), count(m.Holds), count(m.Waits), count(m.Clients), m.Trouble))
	}
	if err := t.table("REPLICA\tADDRESS\tZONE\tROLE\tLEVEL\tSESSIONS\tHOLDS\tWAITS\tCLIENTS\tERROR", rows...); err != nil {
		return err
	}
	return t.warn("", c.Warnings)
}

// role is what a page of the cluster says too.
func role(c api.Cluster, m api.Member) string {
	switch {
	case m.Reachable != nil && !*m.Reachable:
		return "unreachable"
	case len(m.Leads) > 0 && len(c.Groups) > 1:
		return "leader of " + strings.Trim(fmt.Sprint(m.Leads), "[]")
	case len(m.Leads) > 0:
		return "leader"
	case m.Voting:
		return "follower"
	case m.NonVoting:
		return "non-voter, never promoted"
	}
	return "non-voter"
}

// level is the highest that a member speaks: in an upgrade it tells who is still old.
func level(m api.Member) string {
	if m.MaxLevel == 0 {
		return "unknown"
	}
	return fmt.Sprint(m.MaxLevel)
}

func count(n *int) string {
	if n == nil {
		return "unknown"
	}
	return fmt.Sprint(*n)
}
