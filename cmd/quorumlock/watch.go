package main

import (
	"bufio"
	"cmp"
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

// idleTimeout is how long an event stream may be silent before the dashboard (the HTTP API of a replica) is considered
// dead. The dashboard sends a line at least every 15 seconds.
const idleTimeout = 45 * time.Second

var errStreamClosed = errors.New("the dashboard closed the stream")

// reconnectDelay is how long watch waits before it tries all dashboards again.
const reconnectDelay = time.Second

// watch implements "quorumlock watch", which prints lock events until it is interrupted, and reconnects when the stream
// fails.
func (t *tool) watch() func(context.Context, []string) error {
	t.addDashboardFlags()
	return func(ctx context.Context, args []string) error {
		prefix, err := optionalArg(args)
		if err := firstError(err, t.dashboardAPI.init); err != nil {
			return err
		}
		for everConnected := false; ; {
			err := t.dashboardAPI.tryEach(ctx, func(u *url.URL) error {
				connected, err := t.streamEvents(ctx, u, prefix)
				if connected && ctx.Err() == nil {
					everConnected = true
					fmt.Fprintf(t.errOut, "quorumlock: %s: %s; trying the next dashboard. Events are missed until a new stream is open.\n", u.Redacted(), api.Printable(err.Error()))
				}
				return err
			})
			switch {
			case ctx.Err() != nil:
				return nil // Ctrl-C is the normal way to stop watching
			case !everConnected || errors.As(err, new(permanentError)):
				return err
			}
			select {
			case <-time.After(reconnectDelay):
			case <-ctx.Done():
			}
		}
	}
}

// streamEvents prints the server-sent events of one dashboard until the stream ends. It reports whether the stream was
// established.
func (t *tool) streamEvents(ctx context.Context, u *url.URL, prefix string) (connected bool, err error) {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	watchdog := time.AfterFunc(t.dashboardAPI.timeout, func() { cancel(fmt.Errorf("%s is not responding", u.Redacted())) })
	defer watchdog.Stop()
	resp, err := t.dashboardAPI.send(ctx, http.MethodGet, u, "events", url.Values{"prefix": {prefix}}, "" /* contentType */, nil /* body */)
	if err != nil {
		return false, cmp.Or(context.Cause(ctx), err)
	}
	defer func() { _ = resp.Body.Close() }()
	lines := bufio.NewScanner(resp.Body)
	lines.Buffer(nil, 1<<20)
	for err == nil && lines.Scan() {
		watchdog.Reset(idleTimeout)
		if body, ok := strings.CutPrefix(lines.Text(), "data: "); ok {
			if err = t.printEvent(body); err != nil {
				err = permanentError{err} // trying another dashboard would not help
			}
		}
	}
	return true, cmp.Or(context.Cause(ctx), err, lines.Err(), errStreamClosed)
}

// printEvent prints one event, given its JSON encoding.
func (t *tool) printEvent(body string) error {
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
		parts = append(parts, shellQuote(c.Name))
	}
	for _, p := range []struct{ what, value string }{
		{"by ", c.Owner}, {"session ", c.Session}, {"token ", c.Token}, {"value ", c.Value}, {"", c.Cause},
	} {
		if p.value != "" {
			parts = append(parts, p.what+api.Printable(p.value))
		}
	}
	if skipped := c.Count; skipped > 0 { // the dashboard dropped events, because they came too fast
		parts = append(parts, fmt.Sprintf("%d events skipped", skipped))
	}
	_, err := fmt.Fprintln(t.out, strings.Join(parts, "  "))
	return err
}
