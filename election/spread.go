package election

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"
	"unicode/utf8"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/internal/door"
	"github.com/quorumlock/quorumlock/internal/pkg/check"
	"github.com/quorumlock/quorumlock/internal/pkg/logqueue"
	"github.com/quorumlock/quorumlock/internal/pkg/proc"
	"github.com/quorumlock/quorumlock/internal/spread"
)

// Spread runs each key, such as a tenant or a shard, in exactly one of the processes that call Spread with this prefix. It
// calls lead in a goroutine of its own for each key that this process gets. The processes get equally many keys, or about
// the same load if lead reports its work with [Term.Progress]. Package router takes HTTP requests to their key's process.
//
// Each key is the election prefix+key, with the guarantees of [Run]. So a term has a fencing token, and [LeaderOf] and
// [Observe] work for a key. lead must run until its context ends. That happens when the key moves, when it leaves the
// list, or when its lock is lost. The lock is released only after lead has returned.
//
// keys returns the current list, of at most 100,000 keys. It is called at the start and then every 10 s (see [ListEvery]).
// If it fails, hangs or returns too many keys, the last list stays in force. Invalid keys are left out, and a repeated key
// runs once. All of these are logged, and appear in the warnings of Node.Status. A key runs only in a process that lists it.
//
// A process that joins gets its share after about 30 s, or 50 s after a crash. So a crash loop does not disturb running
// keys. The keys of a process that stops move at once, and those of a process that dies move when its session has expired.
// No process takes more than twice an even share, unless the other processes of the cluster stay away for 15 s.
//
// The result of lead affects only its own key:
//
//   - nil: lead is called again, in a new term. If lead has returned within 100 ms, that counts as an error.
//   - an error or a panic: the same, after a backoff of up to 30 s (see [Retry]). The key stays in this process meanwhile.
//   - ErrStop: this process leaves the key to the others, for as long as the key stays in its list.
//
// If nearly all keys of a process keep failing while they work in another, the process gives them up until one works again.
// A key that may kill its process waits before it starts, once two processes have died within a minute of starting it.
//
// Admin.RequestYield for the lock of a key moves the key to another process, and so does Admin.ForceRelease.
//
// Spread also accepts [Value], [Logger], [Grace], [OnIgnored] and [Watchdog].
//
// When ctx ends, each term continues until another process is ready to take the key, or for a second at most. Like
// any term that moves, it then waits up to 8 s for its routed requests. Spread returns when all calls of lead have returned,
// with an error that matches ctx's error. It returns earlier only with an error that a retry cannot fix, such as ErrInvalid,
// ErrDenied or ErrClosed.
func Spread(ctx context.Context, node *quorumlock.Node, prefix string,
	keys func(ctx context.Context) ([]string, error),
	lead func(ctx context.Context, key string, term *Term) error, opts ...Option) (err error) {
	defer func() {
		if err != nil {
			err = fmt.Errorf("election: spread %s: %w", check.Quote(prefix), err)
		}
	}()
	switch {
	case node == nil:
		return check.NilError("node")
	case keys == nil:
		return check.NilError("keys")
	case lead == nil:
		return check.NilError("fn")
	}
	c := newConfig(opts)
	if err := errors.Join(check.Context(ctx), spread.CheckPrefix(prefix), c.checkForSpread()); err != nil {
		return err
	}
	log := logqueue.New(cmp.Or(c.log, door.Core(node).Logger()))
	c.log = log.With("spread", prefix)
	defer logqueue.Flush(c.log, logFlushTimeout)
	stats := &door.Elections(node).Spreads
	defer stats.Retain(prefix)()
	if stats.IsShared(prefix) {
		c.log.Warn("this node already has a spread with this prefix, and each key goes to only one of them")
	}
	call := &spreadCall{config: c, node: node, prefix: prefix, changed: make(chan struct{}, 1)}
	return newSpreadLoop(call, keys, lead).run(ctx)
}

// ListEvery sets how often [Spread] asks for the list of keys. The calls fall on multiples of the interval on the wall
// clock, so that all processes learn of a change together. The interval must be at least a millisecond. Default: 10 s.
func ListEvery(interval time.Duration) Option { return func(c *config) { c.listInterval = &interval } }

// checkForSpread rejects the options that Spread cannot follow, and invalid values.
func (c *config) checkForSpread() error {
	cronErr := c.rejectCronOptions("Spread always retries", "Spread keeps a key until its function has returned")
	switch {
	case c.preferNewest:
		return check.Invalid("option", "PreferNewest", "is for Run: Spread prefers new processes by itself")
	case c.acceptYield != nil:
		return check.Invalid("option", "Yield", "is for Run: Spread always moves a key on request")
	case c.noRetry:
		return check.Invalid("option", "NoRetry", "is for Run: return ErrStop to give up a key")
	case cronErr != nil:
		return cronErr
	case c.listInterval != nil && *c.listInterval < time.Millisecond: // a number without its unit
		return check.Invalid("option", fmt.Sprintf("ListEvery(%v)", *c.listInterval), "must be at least a millisecond, such as 10*time.Second")
	case c.givenBackoff > 0 && c.givenBackoff < time.Millisecond:
		return check.Invalid("option", fmt.Sprintf("Retry(%v)", c.givenBackoff), "must be 0 or at least a millisecond, such as 30*time.Second")
	case len(c.value) > quorumlock.MaxValueLen || !utf8.ValidString(c.value):
		return check.InvalidValue(c.value)
	}
	return nil
}

// A spreadCall holds what the parts of one call of Spread share.
type spreadCall struct {
	config
	node    *quorumlock.Node
	prefix  string
	changed chan struct{} // holds a signal if an input of the plan has changed
}

// wake asks for a new plan.
func (s *spreadCall) wake() { proc.Signal(s.changed) }

func (s *spreadCall) updateStats(update func(*quorumlock.SpreadStats)) {
	door.Elections(s.node).Spreads.Update(s.prefix, update)
}
