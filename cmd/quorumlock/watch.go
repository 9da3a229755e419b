package main

import (
	"bufio"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"strings"
	"time"

	"github.com/quorumlock/quorumlock/dashboard/api"
)

// silence is after how long without a line, of which there is one each 15 s, the page is
// taken for dead.
const silence = 45 * time.Second

var errEnded = errors.New("the dashboard closed the stream")

// again is how long watch waits before it asks all pages once more.
const again = time.Second

func (t *tool) watch() func(context.Context, []string) error {
	t.look()
	return func(ctx context.Context, args []string) error {
		prefix, err := one(args)
		if err := firstError(err, t.pages.open); err != nil {
			return err
		}
		for began := false; ; {
			err := t.pages.first(ctx, func(u *url.URL) error {
				heard, err := t.follow(ctx, u, prefix)
				if heard && ctx.Err() == nil {
					began = true
					fmt.Fprintf(t.err, "quorumlock: %s: %s; trying the next replica. Events are missed until it responds.\n", u.Redacted(), api.Printable(err.Error()))
				}
				return err
			})
			switch {
			case ctx.Err() != nil:
				return nil // Ctrl-C is how one stops looking
			case !began || errors.As(err, new(refusal)):
				return err
			}
			select {
			case <-time.After(again):
			case <-ctx.Done():
			}
		}
	}
}

// follow prints the changes that one page tells, until it ends, and reports whether it began.
func (t *tool) follow(ctx context.Context, u *url.URL, prefix string) (heard bool, err error) {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	watchdog := time.AfterFunc(t.pages.timeout, func() { cancel(fmt.Errorf("%s is not responding", u.Redacted())) })
	defer watchdog.Stop()
	answer, err := t.pages.send(ctx, http.MethodGet, u, "events", url.Values{"prefix": {prefix}}, "", nil)
	if err == nil {
		heard = true
		defer func() { _ = answer.Body.Close() }()
		lines := bufio.NewScanner(answer.Body)
		lines.Buffer(nil, 1<<20)
		for err == nil && lines.Scan() {
			watchdog.Reset(silence)
			if body, ok := strings.CutPrefix(lines.Text(), "data: "); ok {
				if err = t.change(body); err != nil {
					err = refusal{err} // no other page would help
				}
			}
		}
		if err == nil {
			err = lines.Err()
		}
		if err == nil {
			err = errEnded
		}
	}
	if cause := context.Cause(ctx); cause != nil {
		return heard, cause
	}
	return heard, err
}

// change prints one change.
func (t *tool) change(body string) error {
	if t.json {
		_, err := fmt.Fprintln(t.out, body)
		return err
	}
	var c api.Change
	if err := json.Unmarshal([]byte(body), &c); err != nil {
		return err
	}
	parts := []string{c.At.Local().Format("15:04:05"), api.Printable(c.Kind)}
	if c.Name != "" {
		parts = append(parts, quoted(c.Name))
	}
	for _, p := range []struct{ what, value string }{
		{"by ", c.Owner}, {"session ", c.Session}, {"token ", c.Token}, {"value ", c.Value}, {"", c.Cause},
	} {
		if p.value != "" {
			parts = append(parts, p.what+api.Printable(p.value))
		}
	}
	if c.Count > 0 {
		parts = append(parts, fmt.Sprintf("%d events skipped", c.Count))
	}
	_, err := fmt.Fprintln(t.out, strings.Join(parts, "  "))
	return err
}
