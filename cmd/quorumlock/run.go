package main

import (
	"cmp"
	"context"
	"errors"
	"flag"
	"fmt"
	"math"
	"net/url"
	"os"
	"os/exec"
	"os/signal"
	"path/filepath"
	"strings"
	"time"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/dashboard/api"
	"github.com/quorumlock/quorumlock/internal/boottime"
)

const (
	tokenVar = "QUORUMLOCK_TOKEN"
	nameVar  = "QUORUMLOCK_NAME"
)

const runHelp = `
NAME is held while COMMAND runs. COMMAND finds the fencing token in $QUORUMLOCK_TOKEN and should
pass it to each store that it writes to. If the lock is lost, or can no longer be confirmed,
COMMAND's process group gets SIGTERM, and SIGKILL after -grace, before anyone else is granted
the lock.

The exit status is that of COMMAND, or 128 plus the number of the signal that ended it;
75 if others hold the lock; 124 if the lock was lost; 125 if COMMAND was not started,
126 if it cannot be executed, 127 if it was not found.
`

// A runner implements "quorumlock run": it acquires a lock through a dashboard (the HTTP API of a replica) and runs a
// child process while holding the lock.
type runner struct {
	t            *tool
	req          api.HoldRequest
	wait         time.Duration // value of -wait; 0 means no limit
	waitDeadline time.Duration // when to stop waiting for the lock, as a reading of boottime.Now()
	grace        time.Duration // value of -grace; 0 means a quarter of the lease
	lease        lease         // how long this process may assume that it holds the lock
	conn         *holdConn     // the request through which the dashboard holds the lock
	token        string        // fencing token of the hold
	verbose      bool
	signals      chan os.Signal
	ticker       *time.Ticker // drives pings and lease checks
}

// prepareRun registers the flags of "quorumlock run", and returns the function that runs it.
func (t *tool) prepareRun() func(context.Context, []string) error {
	t.dashboardAPI.addFlags(t.flags)
	r := &runner{t: t, signals: make(chan os.Signal, 8)}
	t.flags.DurationVar(&r.wait, "wait", 0, "give up if the lock is not granted in this time; 0 waits indefinitely")
	t.flags.BoolVar(&r.req.Try, "try", false, "do not wait for the lock")
	t.flags.DurationVar(&r.lease.length, "lease", 20*time.Second, "after contact is lost, nobody else gets the lock for this `time`,\nand the command gets SIGKILL after three quarters of it;\nwith Options.Discover, the default is lowered to the cluster's limit, usually 10s")
	t.flags.DurationVar(&r.grace, "grace", 0, "from SIGTERM to SIGKILL; at most a quarter of the lease, which is the default")
	t.flags.BoolVar(&r.req.Shared, "shared", false, "share the lock with other shared holders")
	t.flags.IntVar(&r.req.Permits, "permits", 0, "take this `number` of permits of a counted lock (default: 1)")
	t.flags.IntVar(&r.req.Limit, "limit", 0, "the `number` of permits that a counted lock has")
	t.flags.StringVar(&r.req.By, "owner", "", "the `name` that others see as the holder (default: user, host and command)")
	t.flags.BoolVar(&r.verbose, "verbose", false, "report on standard error what happens")
	t.helpFooter = runHelp
	return func(ctx context.Context, args []string) error {
		code, err := r.main(ctx, args)
		if code == 0 && err == nil {
			return nil
		}
		return &exitError{code, err}
	}
}

// parseArgs validates the flags and arguments, fills in r.req, and returns the child's command line.
func (r *runner) parseArgs(args []string) (command []string, err error) {
	if len(args) > 0 {
		r.req.Name, args = args[0], args[1:]
	}
	if len(args) > 0 && args[0] == "--" {
		args = args[1:]
	}
	if r.req.Name == "" || len(args) == 0 {
		return nil, fmt.Errorf("%w: expected NAME -- COMMAND", errUsage)
	}
	if strings.HasPrefix(r.req.Name, quorumlock.FastPrefix) {
		return nil, fmt.Errorf("%w: NAME must not begin with %q: a fast lock can become free while the command still runs", errUsage, quorumlock.FastPrefix)
	}
	if err := r.setLease(r.lease.length); err != nil {
		return nil, fmt.Errorf("%w: %w", errUsage, err)
	}
	if r.wait < 0 || r.wait > 0 && r.req.Try {
		return nil, fmt.Errorf("%w: -wait must be positive and cannot be combined with -try", errUsage)
	}
	if err := r.checkPermitFlags(); err != nil {
		return nil, err
	}
	if r.req.By == "" {
		r.req.By = fmt.Sprintf("%s %s (pid %d)", defaultActor(), filepath.Base(args[0]), os.Getpid())
	}
	return args, nil
}

// setLease sets the lease of the next request, and the grace period that goes with it.
func (r *runner) setLease(length time.Duration) error {
	switch {
	case length < time.Second:
		return fmt.Errorf("-lease is %v: at least 1s", length)
	case r.grace < 0 || r.grace > length/4:
		return fmt.Errorf("-grace is %v: at most a quarter of -lease, %v", r.grace, length/4)
	}
	r.lease.length, r.lease.grace, r.req.Lease = length, cmp.Or(r.grace, length/4), length.Milliseconds()
	return nil
}

// isSet reports whether a flag is on the command line.
func (r *runner) isSet(name string) (set bool) {
	r.t.flags.Visit(func(f *flag.Flag) { set = set || f.Name == name })
	return set
}

// checkPermitFlags validates the flags for counted locks (semaphores). If only -limit is given, -permits defaults to 1.
func (r *runner) checkPermitFlags() error {
	hasPermits, hasLimit := r.isSet("permits"), r.isSet("limit")
	if hasLimit && !hasPermits {
		r.req.Permits = 1
	}
	switch permits, limit := r.req.Permits, r.req.Limit; {
	case hasPermits && !hasLimit:
		return fmt.Errorf("%w: -permits is %d without -limit: both are needed", errUsage, permits)
	case hasLimit && r.req.Shared:
		return fmt.Errorf("%w: -shared with -limit: a lock is shared or counted, not both", errUsage)
	case hasLimit && (limit < 1 || limit > quorumlock.MaxPermits):
		return fmt.Errorf("%w: -limit is %d: must be 1 to %d", errUsage, limit, quorumlock.MaxPermits)
	case hasPermits && (permits < 1 || permits > limit):
		return fmt.Errorf("%w: -permits is %d: must be 1 to -limit, %d", errUsage, permits, limit)
	}
	return nil
}

// main acquires the lock, runs the child, and returns the exit code.
func (r *runner) main(ctx context.Context, args []string) (code int, err error) {
	args, err = r.parseArgs(args)
	if err := firstError(err, r.t.dashboardAPI.init); err != nil {
		return exitNotStarted, err
	}
	path, err := exec.LookPath(args[0])
	if errors.Is(err, exec.ErrNotFound) || errors.Is(err, os.ErrNotExist) {
		return exitNotFound, err
	} else if err != nil {
		return exitCannotExecute, err
	}
	for _, s := range forwardedSignals {
		if !signal.Ignored(s) { // keep ignoring what nohup or a background shell job ignores
			signal.Notify(r.signals, s)
		}
	}
	r.ticker = time.NewTicker(max(min(r.lease.length/100, 100*time.Millisecond), 10*time.Millisecond))
	defer r.ticker.Stop()
	r.waitDeadline = math.MaxInt64
	if r.wait > 0 && r.wait < math.MaxInt64/2 { // a longer wait could overflow, and is effectively unlimited
		r.waitDeadline = boottime.Now() + r.wait
	}
	if err := r.acquire(ctx); err != nil {
		if e := (*exitError)(nil); errors.As(err, &e) {
			return e.code, e.err
		}
		return exitNotStarted, err
	}
	defer r.conn.close()
	r.logf("got %q, token %s", r.req.Name, r.token)
	cmd := exec.Command(path, args[1:]...)
	cmd.Args[0] = args[0]
	cmd.Stdin, cmd.Stdout, cmd.Stderr = os.Stdin, os.Stdout, os.Stderr
	cmd.Env = append(os.Environ(), tokenVar+"="+r.token, nameVar+"="+r.req.Name)
	c, err := startChild(cmd)
	if err != nil {
		r.release()
		return exitCannotExecute, err
	}
	return r.supervise(c)
}

func (r *runner) logf(format string, args ...any) {
	if r.verbose {
		fmt.Fprintf(r.t.errOut, "quorumlock: %s\n", api.Printable(fmt.Sprintf(format, args...)))
	}
}

// acquire tries each dashboard in turn until the lock is granted. It starts over after a second if it reached at least
// one of them, unless the error is permanent or -wait has expired. If a dashboard fails during the wait, the request
// loses its position in the queue.
func (r *runner) acquire(ctx context.Context) error {
	for {
		connected := false
		request := func(u *url.URL) error {
			if r.waitDeadline != math.MaxInt64 {
				r.req.Wait = max((r.waitDeadline - boottime.Now()).Milliseconds(), 1)
			}
			conn, err := r.t.dashboardAPI.dialHold(ctx, u, r.req)
			if err != nil {
				return err
			}
			connected = true
			r.logf("waiting at %s", u.Redacted())
			r.conn = conn
			r.lease.reset()
			if err = r.waitForGrant(); err != nil {
				conn.close()
			}
			return err
		}
		err := r.t.dashboardAPI.tryEach(ctx, func(u *url.URL) error {
			if err := request(u); !errors.Is(err, errLeaseShortened) {
				return err
			}
			return request(u)
		})
		if err == nil || !connected || boottime.Now() >= r.waitDeadline || errors.As(err, new(permanentError)) {
			return err
		}
		r.logf("%v: retrying", err)
		if err := r.sleep(time.Second); err != nil {
			return err
		}
	}
}

// sleep waits for d. It returns an exitError if a signal arrives first.
func (r *runner) sleep(d time.Duration) error {
	select {
	case <-time.After(d):
		return nil
	case s := <-r.signals:
		return &exitError{128 + signalNumber(s), nil}
	}
}

// waitForGrant waits until the lock is granted and a recent ping has established the lease. If it returns a
// permanentError, the caller must not retry.
func (r *runner) waitForGrant() error {
	r.conn.send(r.lease.nextPing())
	for {
		select {
		case resp, ok := <-r.conn.responses:
			if !ok {
				return r.conn.err
			}
			pingSentAt, isKnownPing := r.lease.ackPing(resp.Ping)
			heldByOthers, retryable := resp.Held, resp.Again
			switch {
			case resp.State == api.HoldHeld && isKnownPing:
				r.lease.confirmedAt, r.token = pingSentAt, resp.Token
				if boottime.Now() < r.lease.sigtermDeadline() {
					return nil
				}
			case resp.State == api.HoldRefused && resp.MaxLease > 0 && resp.MaxLease < r.req.Lease && !r.isSet("lease"):
				return r.shortenLease(time.Duration(resp.MaxLease) * time.Millisecond)
			case resp.State == api.HoldRefused && heldByOthers:
				return permanentError{&exitError{exitNotAcquired, errors.New(truncate(resp.Error))}}
			case resp.State == api.HoldRefused && !retryable:
				return permanentError{errors.New(truncate(resp.Error))}
			case resp.State == api.HoldRefused, resp.State == api.HoldLost:
				return errors.New(truncate(resp.Error))
			}
		case <-r.ticker.C:
			if boottime.Now() > r.lease.lastResponseAt+r.lease.length {
				return fmt.Errorf("no response from the dashboard for %v", r.lease.length)
			}
			if r.lease.pingDue() {
				r.conn.send(r.lease.nextPing())
			}
		case s := <-r.signals:
			r.release()
			return permanentError{&exitError{128 + signalNumber(s), nil}}
		}
	}
}

var errLeaseShortened = errors.New("the cluster has refused the default lease")

// shortenLease replaces the default lease by the cluster's limit. It returns errLeaseShortened if the request may be
// repeated.
func (r *runner) shortenLease(limit time.Duration) error {
	if err := r.setLease(limit); err != nil {
		return permanentError{fmt.Errorf("the cluster limits -lease to %v, and %w", limit, err)}
	}
	r.logf("the cluster limits -lease to %v", limit)
	return errLeaseShortened
}

// release releases the lock or leaves the queue, and waits briefly for confirmation.
func (r *runner) release() {
	r.conn.send(api.HoldMessage{Release: true})
	timeout := time.NewTimer(5 * time.Second)
	defer timeout.Stop()
	for {
		select {
		case resp, ok := <-r.conn.responses:
			switch {
			case !ok:
				r.logf("%q was not released, but will be free soon: %v", r.req.Name, r.conn.err)
				return
			case resp.State == api.HoldLost:
				r.logf("%q was not released, but will be free soon: %s", r.req.Name, resp.Error)
				return
			case resp.State == api.HoldReleased || resp.State == api.HoldRefused:
				return
			}
		case <-timeout.C:
			r.logf("the release of %q was not confirmed: it will be free within %v", r.req.Name, r.lease.length)
			return
		}
	}
}
