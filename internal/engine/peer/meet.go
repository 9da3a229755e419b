package peer

import (
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	"github.com/quorumlock/quorumlock/internal/pkg/backoff"
)

const (
	minMeetPause = 200 * time.Millisecond
	maxMeetPause = 2 * time.Second
)

// meetTimeout bounds one round of Meet, in multiples of BaseTimeout.
const meetTimeout = 3

// MeetTime is how long a replica must have listened until every other one that runs, has it
// among those to meet, and can reach it has greeted it: the longest try, the longest pause,
// and the try after that.
func MeetTime(election time.Duration) time.Duration {
	return 2*meetTimeout*BaseTimeout(election) + maxMeetPause
}

// Probe greets all of addresses at once and returns, when all have answered or
// ctx ended, who welcomed this replica and who refused; of a replica that was found
// at the address of another, that it is there (CodeReplica). Who did not answer is in neither.
func (t *Transport) Probe(ctx context.Context, addresses map[uint64]string) (welcome []uint64, refused []*Refusal) {
	return t.ProbeFunc(ctx, addresses, func(int) {})
}

// ProbeFunc is Probe, and calls welcomed after each welcome with their number so far. The calls do not overlap.
func (t *Transport) ProbeFunc(ctx context.Context, addresses map[uint64]string,
	welcomed func(n int)) (welcome []uint64, refused []*Refusal) {
	var (
		mu sync.Mutex
		wg sync.WaitGroup
	)
	for id, addr := range addresses {
		if id == t.cfg.Self.Replica {
			continue
		}
		wg.Go(func() {
			conn, err := t.Dial(ctx, id, addr)
			mu.Lock()
			defer mu.Unlock()
			var (
				r     *Refusal
				other *otherReplica
			)
			switch {
			case err == nil:
				conn.Close()
				welcome = append(welcome, id)
				welcomed(len(welcome))
			case errors.As(err, &r):
				refused = append(refused, r)
			case errors.As(err, &other): // which with TLS is seen before it could say so
				refused = append(refused, &Refusal{Code: CodeReplica, By: other.replica, Text: other.Error()})
			}
		})
	}
	wg.Wait()
	slices.Sort(welcome)
	slices.SortFunc(refused, func(a, b *Refusal) int { return int(a.By) - int(b.By) })
	return welcome, refused
}

// Meet sees to it that each of replicas, and of those that its Book names, has welcomed this
// replica at least once, so that each has the other's start on record even when the
// engine gives them nothing to talk about, and learns whom the other knows. That another one
// has greeted is not enough: it may refuse the answer. Meet returns at once and goes on until
// the Transport is closed.
func (t *Transport) Meet(replicas []uint64, route Route) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.closed {
		return
	}
	t.workers.Go(func() {
		delays := backoff.Exponential{Min: minMeetPause, Max: maxMeetPause}
		for {
			changed := t.cfg.Book.change()
			missing := t.unmet(t.cfg.Book.among(replicas))
			var again <-chan time.Time
			if len(missing) > 0 {
				t.meet(missing, route)
				again = time.After(delays.Next())
			}
			select {
			case <-t.stop:
				return
			case <-changed:
				delays.Reset()
			case <-again:
			}
		}
	})
}

func (t *Transport) meet(missing []uint64, route Route) {
	addrs := make(map[uint64]string)
	for _, id := range missing {
		addrs[id] = route.Address(id)
	}
	ctx, cancel := context.WithTimeout(t.ctx, t.base(meetTimeout)+t.allowance())
	defer cancel()
	t.Probe(ctx, addrs)
	for _, id := range t.unmet(missing) {
		route.Failed(id, addrs[id])
	}
}

// unmet returns those of replicas that have not welcomed this one yet.
func (t *Transport) unmet(replicas []uint64) []uint64 {
	t.mu.Lock()
	defer t.mu.Unlock()
	var missing []uint64
	for _, id := range replicas {
		if id != t.cfg.Self.Replica && !t.welcomed[id] {
			missing = append(missing, id)
		}
	}
	return missing
}

// Met returns who was greeted or has greeted, and each one's latest incarnation.
func (t *Transport) Met() map[uint64]uint64 {
	t.mu.Lock()
	defer t.mu.Unlock()
	epochs := make(map[uint64]uint64)
	for id, last := range t.met {
		epochs[id] = last.epoch
	}
	return epochs
}
