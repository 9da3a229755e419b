package simulation

import (
	"context"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/internal/testing/simnet"
	"github.com/quorumlock/quorumlock/internal/testing/testenv"
)

// The disk of one of three instances hangs while a fourth instance starts, whose handshake must be recorded on that disk.
// A goroutine that waits for a sync.Mutex behind the write stops the simulated clock, so this test then times out.
func TestHungDisk(t *testing.T) {
	besideSimulatedLogs(t)
	simulate(t, testenv.Sized(t, 2, 1), playHungDisk, func(seed uint64) *Plan {
		p := &Plan{Seed: seed, Replicas: 3, Groups: 1, Election: time.Second, TTL: 10 * time.Second, Span: time.Minute,
			Features: []feature{discovery, strictTier, fastTier, longHolds}}
		if seed%2 == 1 {
			p.Features = append(p.Features, syncedLogs)
		}
		p.chooseNames(newDice(seed, "plan of the hung disk"))
		return p
	})
}

func playHungDisk(t *testing.T, p *Plan) *History {
	h := &History{Plan: p}
	dir := t.TempDir()
	synctest.Test(t, func(*testing.T) {
		ctx, cancel := context.WithCancel(context.Background())
		h.Start = time.Now().Add(-1).UTC()
		w := newFleet(ctx, h, dir, simnet.New(simnet.Config{UserTimeout: 3 * p.Election, KeepAlive: 19 * time.Second}))
		w.background.Go(w.pollHealth)
		stopSpread := w.driveSpread()
		w.startEvents()
		pause(w.ctx, p.Span/2) // the cluster is bootstrapped, and its grace period ends
		w.hangDisk(newDice(p.Seed, "hung disk"))
		w.busy.Wait()
		for end := w.now() + p.instancesRecoveryTime() + 2*p.Election; w.healthProblem() != "" && w.now() < end; {
			pause(w.ctx, p.Election)
		}
		w.awaitBalance()
		stopSpread()
		w.probeInstances()
		w.closeAll(cancel)
	})
	return h
}

// hangDisk requires that the calls of an instance with a hung disk obey their deadlines, and that the instance goes on
// locking through the other instances.
func (w *fleet) hangDisk(d dice) {
	p := w.take(w.voters(w.running(d)), 1)[0]
	defer w.giveBack(p)
	defer w.finish(w.begin(failingDisk, "", p.name+" hangs"), 0)
	resume := p.disk.HangSyncs()
	defer resume()
	w.add(d, 1)

	node := read(w.world, &p.life).node
	lockBothTiers := func(round int, limit time.Duration) (failure error) {
		for _, prefix := range []string{"", quorumlock.FastPrefix} {
			name, start := fmt.Sprint(prefix, "beside a hung disk ", round), w.now()
			ctx, cancel := context.WithTimeout(w.ctx, limit)
			hold, err := node.Acquire(ctx, name)
			if err == nil {
				err = hold.Release(ctx)
			}
			cancel()
			if took := w.now() - start; took > limit {
				w.surprise("%s took %v for %q, with a deadline of %v", p.name, took, name, limit)
			}
			if err != nil {
				failure = err
			}
		}
		return failure
	}
	const rounds = 20
	for round := range rounds {
		_ = lockBothTiers(round, time.Second) // may time out while the leader or a slot moves
		pause(w.ctx, time.Second)
	}
	if err := lockBothTiers(rounds, 2*w.TTL); err != nil {
		w.surprise("%s cannot lock while its disk hangs: %v", p.name, err)
	}
}
