package election

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"strconv"
	"sync"
	"time"

	"github.com/quorumlock/quorumlock"
)

// An Option sets one option of Run or Campaign. Campaign uses Value and ignores the others.
// A nil one is ignored.
type Option func(*config)

type config struct {
	value   string
	log     *slog.Logger
	health  func(context.Context) error
	every   time.Duration
	grace   time.Duration
	ignored func(*Term)
	stuck   *sync.Map // the names of elections by the terms whose end their function ignores; nil for nobody who asks
	yield   func(quorumlock.YieldRequest) bool
	retry   bool
	most    time.Duration // the longest pause before the next campaign
}

const (
	// defaultGrace is how long a function may ignore that its context has ended
	// before that is reported.
	defaultGrace = 10 * time.Second
	// leastPause and mostPause bound the pause before the next campaign.
	leastPause = 50 * time.Millisecond
	mostPause  = 2 * time.Second
)

func configOf(opts []Option) config {
	host, _ := os.Hostname() // without one, the number alone is published
	c := config{value: host + "/" + strconv.Itoa(os.Getpid()), grace: defaultGrace, most: mostPause, log: slog.New(slog.DiscardHandler)}
	for _, opt := range opts {
		if opt != nil {
			opt(&c)
		}
	}
	return c
}

// Value publishes a text with the campaign and with each term, such as the leader's
// address: at most quorumlock.MaxValueLen bytes of UTF-8. Term.SetValue changes it for one
// term. Default: the host's name and the number of the process. The dashboard knows an
// election by its value.
func Value(value string) Option { return func(c *config) { c.value = value } }

// Logger sets the logger for the begin and end of terms and for errors that Run handles.
// Its handler runs in a goroutine of its own, as that of quorumlock.Options.Logger: if it
// blocks, log lines are lost, but neither a term nor OnIgnored is delayed. Default, and for
// nil: none.
func Logger(log *slog.Logger) Option {
	return func(c *config) {
		if log != nil {
			c.log = log
		}
	}
}

// Health lets a replica lead only while it is healthy. check is called before the campaign
// and then at this interval, also while the replica waits. If it returns an error, or does
// not return within the interval, when its ctx ends, the replica leaves the queue or
// resigns: the term's context ends with ErrUnhealthy as its cause, and the lock is released
// when the function has returned. The replica campaigns again when check succeeds in time.
// There is one call at a time, and Run waits for it before it returns. A nil check is
// ignored.
func Health(check func(ctx context.Context) error, every time.Duration) Option {
	return func(c *config) { c.health, c.every = check, max(every, time.Millisecond) }
}

// Grace sets how long the function may run after its context has ended before OnIgnored is
// called. Default: 10 s.
func Grace(grace time.Duration) Option { return func(c *config) { c.grace = grace } }

// OnIgnored is called when the function still runs after its context ended and Grace has
// passed: once a term, in a goroutine of its own. That is logged as well. Run waits for the
// function all the same, and while the session lives no other replica can lead. Where that
// is worse than a crash, ignored may end the process.
func OnIgnored(ignored func(term *Term)) Option { return func(c *config) { c.ignored = ignored } }

// Watchdog returns an option for any number of Runs, and a check for the liveness probe of their process: see app.Live. The
// check returns an error while a function still runs although its context has ended and Grace has passed. Such a function
// hangs as a rule, and nobody else can lead, or it is a former leader that still works. A restart ends both.
func Watchdog() (watched Option, check func() error) {
	stuck := new(sync.Map)
	return func(c *config) { c.stuck = stuck }, func() (err error) {
		stuck.Range(func(_, name any) bool {
			err = fmt.Errorf("election %q: the function ignores that its term has ended", name)
			return false
		})
		return err
	}
}

// Yield makes the leader resign after a call of Admin.RequestYield if agree returns true. A
// nil agree accepts every request. agree is called in a goroutine of its own, for one
// request at a time. If the term ends meanwhile, Run still waits for agree before it
// returns or campaigns again. Default: requests are ignored.
func Yield(agree func(request quorumlock.YieldRequest) bool) Option {
	if agree == nil {
		agree = func(quorumlock.YieldRequest) bool { return true }
	}
	return func(c *config) { c.yield = agree }
}

// Retry makes Run campaign again after the function returned an error, instead of returning
// it. The pause before that doubles with each error, up to most, and is reset by a term
// that lasted longer than most.
func Retry(most time.Duration) Option {
	return func(c *config) { c.retry, c.most = true, max(most, leastPause) }
}

var (
	// ErrStop is returned by the function of Run to end the campaign: it makes Run give up
	// the leadership and return nil.
	ErrStop = errors.New("election: stop")
	// ErrNoLeader is returned by LeaderOf when there is no leader.
	ErrNoLeader = errors.New("election: no leader")
	// ErrResigned is the cause of a term's end by Resign, HandOver or a request to yield.
	ErrResigned = errors.New("election: resigned")
	// ErrUnhealthy is the cause of a term's end by a failed check of Health.
	ErrUnhealthy = errors.New("election: unhealthy")
)

// errNil is for an argument that must not be nil.
func errNil(what string) error {
	return &quorumlock.InvalidError{What: what, Value: "nil", Rule: "must not be nil"}
}
