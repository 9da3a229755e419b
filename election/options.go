package election

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"strconv"
	"sync"
	"time"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/internal/routing"
)

// An Option configures Run, Campaign, Spread or Cron. Campaign uses only Value. Drain, StartingDeadline, AtLeastOnce and
// MaxAttempts are for Cron, which otherwise accepts only Logger. Spread accepts ListEvery, and the options of Run except
// Yield, PreferNewest and NoRetry. A nil Option is ignored.
//
// Health, Yield, OnIgnored and Watchdog may be passed more than once, and each of them counts. Of an option that sets a
// value, such as Grace, the last one counts.
//
// Below, "the lead function" means the function passed to Run or Spread.
type Option func(*config)

type config struct {
	value        string
	hasValue     bool // Value was given
	log          *slog.Logger
	health       healthChecks
	grace        time.Duration
	onStuck      []func(*Term)
	stuckTerms   []*sync.Map // for each Watchdog: *Term to election name, for stuck lead functions
	acceptYield  []func(quorumlock.YieldRequest) bool
	preferNewest bool
	noRetry      bool
	retry        bool          // Retry was given
	maxBackoff   time.Duration // the longest delay after a failure of the lead function
	givenBackoff time.Duration // the argument of Retry

	// The options of Cron. A pointer is nil if its option was not given.
	atLeastOnce      bool
	drain            *time.Duration
	startingDeadline *time.Duration
	maxAttempts      *int

	listInterval *time.Duration // of Spread; nil if ListEvery was not given
}

const (
	// defaultGrace is how long the lead function may keep running after its context has ended before Run reports it as
	// stuck.
	defaultGrace = 10 * time.Second
	// minBackoff is the first delay of every backoff.
	minBackoff = 50 * time.Millisecond
	// maxFunctionBackoff is the default for the longest delay after a failure of the lead function.
	maxFunctionBackoff = 30 * time.Second
	// defaultMaxBackoff is the longest delay after all else, such as a lost lock or a failed call to the cluster. It is
	// short, so that the work continues soon after an outage.
	defaultMaxBackoff = 2 * time.Second
)

func newConfig(opts []Option) config {
	host, _ := os.Hostname() // on error, only the process ID is published
	c := config{value: host + "/" + strconv.Itoa(os.Getpid()), grace: defaultGrace, maxBackoff: maxFunctionBackoff}
	c.apply(opts)
	return c
}

func (c *config) apply(opts []Option) {
	for _, opt := range opts {
		if opt != nil {
			opt(c)
		}
	}
}

// Value sets the text that is published with the campaign (the wait for the election's lock) and with each term (period
// of leadership), such as the leader's address: at most quorumlock.MaxValueLen bytes of UTF-8. Term.SetValue changes it
// for one term. The dashboard shows a lock as an election if a waiter publishes a value, or else its only holder. Default: the
// address of the election's router (see package router), or else the host name and the process ID.
func Value(value string) Option {
	return func(c *config) {
		c.value = value
		c.hasValue = true
	}
}

// valueOf returns the value with which to request the lock of an election. defaultValue is as in Term.
func (c *config) valueOf(gate *routing.Gate) (value, defaultValue string) {
	if c.hasValue {
		return c.value, ""
	}
	address, _ := gate.Address()
	value = cmp.Or(address, c.value)
	return value, value
}

// Logger sets the logger for the start and end of terms and for errors that Run handles. As with
// quorumlock.Options.Logger, the handler runs in its own goroutine: if it blocks, log lines are dropped, but neither a
// term nor the callback for a stuck lead function (OnIgnored) is delayed. By default, or if log is nil, Run and Cron
// use the node's logger. If the node has none, their warnings and errors go to slog.Default.
func Logger(log *slog.Logger) Option {
	return func(c *config) {
		if log != nil {
			c.log = log
		}
	}
}

// Health lets a replica lead only while it is healthy. check is called before the campaign and then once per interval,
// also while the replica waits in the queue. The context passed to check expires after one interval. If check returns
// an error, panics or does not return by then, the replica leaves the queue or resigns: the term's context is canceled
// with cause ErrUnhealthy, and the lock is released once the lead function has returned. The replica campaigns again when
// check succeeds in time. Calls to check never overlap, and Run waits for a call in progress before it returns. A nil
// check is ignored.
//
// With several Health options, all checks must pass. Each keeps its own interval.
func Health(check func(ctx context.Context) error, interval time.Duration) Option {
	return func(c *config) {
		if check != nil {
			c.health = append(c.health, healthCheck{check: check, interval: max(interval, time.Millisecond)})
		}
	}
}

// Grace sets how long the lead function may run after its context has ended. After that time the function counts as
// stuck: that is logged, Node.Status has a warning, and the OnIgnored callback runs. A grace above 10 s also delays the
// failure of app.Live after a lost lock. Default: 10 s.
func Grace(grace time.Duration) Option { return func(c *config) { c.grace = grace } }

// OnIgnored sets a callback that runs when the lead function has ignored the cancellation of its context. Such a
// function counts as stuck once it has outlived the Grace period. The callback runs at most once per term, in its own
// goroutine. Run keeps waiting for the lead function, and no other replica can lead while the session is alive. If that
// is worse than a crash, the callback may end the process, by an exit or a panic.
func OnIgnored(callback func(term *Term)) Option {
	return func(c *config) {
		if callback != nil {
			c.onStuck = append(c.onStuck, callback)
		}
	}
}

// Watchdog returns an option for any number of calls of Run or Spread, and a check for the process's liveness probe, such
// as the HTTP handler Live of this module's package app. The check returns an error while a lead function is still running
// beyond its Grace period, whatever has ended its term.
//
// app.Live needs no Watchdog to find a function that outlasts a lost lock. Watchdog adds the function that hangs while its
// process still holds the lock, as after a failed Health check. That function keeps other replicas from leading.
func Watchdog() (opt Option, check func() error) {
	stuck := new(sync.Map)
	return func(c *config) { c.stuckTerms = append(c.stuckTerms, stuck) }, func() (err error) {
		stuck.Range(func(_, name any) bool {
			err = fmt.Errorf("election %q: the function ignores that its term has ended", name)
			return false
		})
		return err
	}
}

// Yield makes the leader resign after a call of Admin.RequestYield if agree returns true. A nil agree accepts every
// request. agree is called in its own goroutine, for one request at a time. If the term ends meanwhile, Run still waits
// for agree before it returns or campaigns again. A panic in agree is logged, and counts as false. With several Yield
// options, one that agrees is enough. Default: requests are ignored.
func Yield(agree func(request quorumlock.YieldRequest) bool) Option {
	if agree == nil {
		agree = func(quorumlock.YieldRequest) bool { return true }
	}
	return func(c *config) { c.acceptYield = append(c.acceptYield, agree) }
}

// PreferNewest makes a leader hand over to the newest candidate when the ctx of Run ends, instead of the candidate that
// has waited longest. In a rolling update the newest candidate has usually been replaced already, so the leadership
// moves at most twice. That requires a new process to campaign before the next old one stops.
//
// The newest candidate is the one whose session was opened last, by its own wall clock. A process keeps its session
// when it campaigns again, unless the session was lost. A term that ends for another reason, or with Term.HandOver, is
// not affected. If the handover fails, or cannot begin within a second, Run releases the lock as usual.
func PreferNewest() Option { return func(c *config) { c.preferNewest = true } }

// Retry sets the longest delay before Run or Spread tries again after the lead function has failed. The delay begins at
// about 50 ms and doubles with each failure. A term that lasts longer than maxBackoff resets it, and so does a
// term that calls [Term.Progress]. Default: 30 s.
func Retry(maxBackoff time.Duration) Option {
	return func(c *config) {
		c.retry = true
		c.givenBackoff = maxBackoff
		c.maxBackoff = max(maxBackoff, minBackoff)
	}
}

// NoRetry makes Run return the error of the lead function, and lets a panic continue. The lock is released first. Run
// still campaigns again after an error that matches quorumlock.ErrLost or fencing.ErrStale, or that follows the end of
// the term. NoRetry cannot be combined with Retry.
//
// It suits a program that runs a task once. A service that exits on the error would lose one leader's process after the
// other, and soon its quorum.
func NoRetry() Option { return func(c *config) { c.noRetry = true } }

var (
	// ErrStop can be returned by the function passed to Run to stop campaigning. Run then gives up the leadership and
	// returns nil. In a Spread, the process stops campaigning for that one key.
	ErrStop = errors.New("election: stop")
	// ErrNoLeader is returned by LeaderOf when there is no leader.
	ErrNoLeader = errors.New("election: no leader")
	// ErrResigned is the cause when a term ends through Resign, HandOver or a request to yield.
	ErrResigned = errors.New("election: resigned")
	// ErrUnhealthy is the cause when a term ends because the Health check failed.
	ErrUnhealthy = errors.New("election: unhealthy")
)
