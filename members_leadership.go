package quorumlock

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"
)

// transferLeadership makes a voter the leader of the groups with these numbers, or of all for none.
func (n *roster) transferLeadership(ctx context.Context, to uint64, numbers []int) error {
	var chosen []*memberGroup
	for _, i := range numbers {
		chosen = append(chosen, n.groups[i])
	}
	if chosen == nil {
		chosen = n.groups
	}
	// The read is also a round of heartbeats, which tells the others what is
	// committed: a replica that has still to apply something declines to lead.
	if err := atOnce(chosen, func(g *memberGroup) error {
		m, err := g.membership(ctx)
		if err == nil && !m.Votes(to) {
			err = fmt.Errorf("%w with a vote: %d", ErrNotMember, to)
		}
		return err
	}); err != nil {
		return err
	}
	try, cancel := n.clk.WithTimeout(ctx, n.ElectionTimeout)
	defer cancel()
	err := atOnce(chosen, func(g *memberGroup) error { return g.engine.Transfer(try, to) })
	switch {
	case err == nil || errors.Is(err, ErrClosed):
		return err
	case n.err() != nil:
		return n.err()
	case ctx.Err() != nil:
		return withCtx(fmt.Errorf("%w to replica %d", ErrTransfer, to), ctx.Err())
	}
	return fmt.Errorf("%w to replica %d", ErrTransfer, to)
}

// offer asks a replica to lead in the place of the one that does. That it declines, or is
// not heard of within an election timeout, is no error.
func (g *memberGroup) offer(ctx context.Context, to uint64) error {
	// A round of heartbeats tells the others what is committed. A replica that
	// has still to apply something declines to lead, and while a leader waits
	// for one to take over it tells nobody anything.
	if err := g.barrier(ctx); err != nil {
		return err
	}
	try, cancel := g.n.clk.WithTimeout(ctx, g.n.ElectionTimeout)
	defer cancel()
	if err := g.engine.Transfer(try, to); err != nil {
		g.n.log.Info("could not hand over leadership", "to", to, "err", err)
	}
	return nil
}

// handOver has others lead what this one leads, for at most an election timeout: a cluster whose
// leader just goes elects a new one in that time.
func (n *roster) handOver(ctx context.Context) {
	ctx, cancel := n.clk.WithTimeout(ctx, n.ElectionTimeout)
	defer cancel()
	var all sync.WaitGroup
	for _, g := range n.groups {
		all.Go(func() { g.handOver(ctx) })
	}
	all.Wait()
}

// handOver asks first whom the log needs least to catch up. The engine takes no entries while it waits for one to take over, and
// asks the next one only after an election timeout: so there is one try that counts.
func (g *memberGroup) handOver(ctx context.Context) {
	for _, id := range g.engine.Successors() {
		if leader, _ := g.engine.Leader(); leader != g.n.ReplicaID || ctx.Err() != nil {
			return
		}
		if g.n.local.host.Departed()[id] {
			continue
		}
		if err := g.offer(ctx, id); err != nil {
			return
		}
	}
}

// resignLoop sees to it that this replica does not lead once it has stopped at a level
// that it does not know: it would end nobody's session. It goes on voting and keeping the
// log, until it is closed.
func (n *roster) resignLoop() {
	<-n.ctx.Done()
	for errors.Is(n.err(), ErrFormat) && n.open.Err() == nil {
		for _, g := range n.leading() {
			g.resign()
		}
		again := n.clk.Timer(n.ElectionTimeout / 2)
		select {
		case <-again.C:
		case <-n.open.Done():
		}
		again.Stop()
	}
}

// resign asks the other replicas in turn to lead.
func (g *memberGroup) resign() {
	for _, id := range g.engine.Successors() {
		if leader, _ := g.engine.Leader(); leader != g.n.ReplicaID {
			return
		}
		ctx, cancel := context.WithTimeout(g.n.open, g.n.ElectionTimeout/2)
		_ = g.engine.Transfer(ctx, id) // or the next one
		cancel()
	}
}

// awaitDesertion returns true once nobody is left who could end some sessions, and false
// when ctx ends before.
//
// A replica that is cut off hears nobody, and has to wait: the cut may be over in a moment.
// What tells the others' end from it is that they said goodbye, or that they do not answer
// while those who do are, with those who said goodbye, a majority: then those who do not
// answer are none, and a majority needs some of those who have gone.
func (n *roster) awaitDesertion(ctx context.Context, lapsed func() bool) bool {
	missing := make(map[uint64]time.Duration) // since when each does not answer
	for ctx.Err() == nil {
		if lapsed() {
			return true
		}
		gone := make(map[uint64]bool)
		departed := n.local.host.Departed()
		voters := slices.Collect(maps.Keys(n.groups[0].engine.Members()))
		for _, id := range voters {
			if since, ok := missing[id]; departed[id] || ok && n.trust()-since >= 2*n.ElectionTimeout {
				gone[id] = true
			}
		}
		if 2*(len(voters)-len(gone)) <= len(voters) {
			return true
		}
		alive := n.local.host.Alive(ctx, voters)
		there := 0
		for _, id := range voters {
			if alive[id] || departed[id] {
				there++
			}
		}
		for _, id := range voters {
			if _, ok := missing[id]; alive[id] || 2*there <= len(voters) {
				delete(missing, id)
			} else if !ok {
				missing[id] = n.trust()
			}
		}
		if !n.later(n.ElectionTimeout/4, ctx.Done(), n.left) {
			return false
		}
	}
	return false
}
