package client

import (
	"cmp"
	"slices"
	"sync"
	"time"

	"github.com/benbjohnson/clock"

	"github.com/quorumlock/quorumlock/internal/pkg/proc"
	"github.com/quorumlock/quorumlock/internal/pkg/shard"
	"github.com/quorumlock/quorumlock/internal/protocol/mux"
)

// A SlotTimer is the one timer of a node's slot clients. It sends their renewals together, in one frame for each connection,
// and closes the links that have timed out.
type SlotTimer struct {
	env    *proc.Env
	origin time.Duration // the wall clock at uptime 0, since the Unix epoch

	mu    sync.Mutex // a leaf lock
	polls []scheduledPoll
	timer *clock.Timer
	dueAt time.Duration // the uptime at which timer fires; 0 if it is stopped
}

type scheduledPoll struct {
	client *SlotClient
	at     time.Duration // uptime
}

// NewSlotTimer returns the timer for the node that has the given environment.
func NewSlotTimer(env *proc.Env) *SlotTimer {
	return &SlotTimer{env: env, origin: time.Duration(env.Clock.Now().UnixNano()) - env.Uptime()}
}

// coalesce returns now+delay, and rounds a long delay to a grid on the wall clock. A replica then wakes once for the renewals
// of several clients, and a wakeup costs more than a renewal.
func (t *SlotTimer) coalesce(now, delay time.Duration) time.Duration {
	if delay < t.env.ElectionTimeout/2 {
		return now + delay
	}
	return (t.origin + now + delay).Round(t.env.ElectionTimeout/20) - t.origin
}

func (t *SlotTimer) indexLocked(c *SlotClient) int {
	return slices.IndexFunc(t.polls, func(p scheduledPoll) bool { return p.client == c })
}

// schedule sets the time of a client's next poll.
func (t *SlotTimer) schedule(c *SlotClient, delay time.Duration) {
	t.mu.Lock()
	defer t.mu.Unlock()
	poll := scheduledPoll{c, t.coalesce(t.env.Uptime(), delay)}
	if i := t.indexLocked(c); i >= 0 {
		t.polls[i] = poll
	} else {
		t.polls = append(t.polls, poll)
	}
	t.armLocked()
}

// advance brings a client's next poll forward, if one is scheduled for later.
func (t *SlotTimer) advance(c *SlotClient, delay time.Duration) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if i := t.indexLocked(c); i >= 0 {
		t.polls[i].at = min(t.polls[i].at, t.env.Uptime()+delay)
		t.armLocked()
	}
}

func (t *SlotTimer) cancel(c *SlotClient) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if i := t.indexLocked(c); i >= 0 {
		t.polls = slices.Delete(t.polls, i, i+1)
		t.armLocked()
	}
}

// armLocked sets the timer for the earliest poll.
func (t *SlotTimer) armLocked() {
	var at time.Duration
	for _, p := range t.polls {
		at = min(cmp.Or(at, p.at), p.at)
	}
	switch {
	case at == t.dueAt:
	case at == 0:
		t.timer.Stop()
	case t.timer == nil:
		t.timer = t.env.Clock.AfterFunc(at-t.env.Uptime(), t.run)
	default:
		t.timer.Reset(at - t.env.Uptime())
	}
	t.dueAt = at
}

// takeAll appends the scheduled polls to polls, the earliest first. Each schedules its successor when it runs.
func (t *SlotTimer) takeAll(polls []scheduledPoll) []scheduledPoll {
	t.mu.Lock()
	defer t.mu.Unlock()
	polls = append(polls, t.polls...)
	t.polls = slices.Delete(t.polls, 0, len(t.polls))
	t.armLocked()
	slices.SortFunc(polls, func(a, b scheduledPoll) int { return cmp.Compare(a.at, b.at) })
	return polls
}

// run polls all clients that are awake. Nothing in it waits for a link, so a silent owner delays no other slot.
func (t *SlotTimer) run() {
	if !t.env.TrackGoroutine() {
		return
	}
	defer t.env.Goroutines.Done()
	unflushed, renewed := make([]*mux.Stream, 0, shard.Slots), false
	var waiting []*SlotClient
	for _, scheduled := range t.takeAll(make([]scheduledPoll, 0, shard.Slots)) {
		c := scheduled.client
		poll := c.Manager.Poll(renewed /* early */)
		if poll.Renewal.Renewal != 0 {
			renewed = true
			if s := c.enqueueRenewal(&poll); s != nil {
				unflushed = append(unflushed, s)
			}
		}
		if poll.Waiting {
			waiting = append(waiting, c)
		}
	}
	for _, s := range unflushed {
		s.Flush()
	}
	for _, c := range waiting {
		c.checkLink()
	}
}
