package election

import (
	"context"
	"fmt"
	"sync"
	"time"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/internal/routing"
	"github.com/quorumlock/quorumlock/internal/spread"
	"github.com/quorumlock/quorumlock/internal/work"
)

// keyMayKill says in the node's warning why a key is failing.
const keyMayKill = "it may kill its process"

// keyTrials holds a member's keys that are on trial: a process has died soon after it started them, and they have not
// run for spread.TrialPeriod since.
type keyTrials struct {
	*spreadCall

	mu      sync.Mutex
	records int                // the locks that are held for a spread.Record
	deadly  spread.KeyMap[int] // the deaths of the keys that have enough to be named
	// refused is closed when a quota refuses a key, which has last happened at refusedAt. It is then replaced.
	refused   chan struct{}
	refusedAt time.Time
}

func newKeyTrials(call *spreadCall) *keyTrials {
	return &keyTrials{spreadCall: call, refused: make(chan struct{})}
}

// makeRoom is for a key that a quota has refused. A single death may have hit thousands of keys, and their records must not
// take the room of keys. So those trials end, and none begins for a while.
func (k *keyTrials) makeRoom() {
	k.mu.Lock()
	defer k.mu.Unlock()
	close(k.refused)
	k.refused = make(chan struct{})
	k.refusedAt = time.Now()
}

func (k *keyTrials) room() (hasRoom bool, outOfRoom <-chan struct{}) {
	k.mu.Lock()
	defer k.mu.Unlock()
	return time.Since(k.refusedAt) >= spread.TrialPeriod, k.refused
}

// begin publishes the deaths of a key, and waits as long as they demand, or until the key's first term t has ended. The
// trial then continues in the background. end must be called once the runner's context has ended.
func (k *keyTrials) begin(r *keyRunner, t *Term) (end func()) {
	ctx, claim := r.ctx, r.Claim
	wait := claim.Wait()
	hasRoom, outOfRoom := k.room()
	if wait > 0 {
		outOfRoom = nil // such keys are few, and their records matter most
	} else if !hasRoom {
		return func() {}
	}
	record := spread.Record{Deaths: claim.Deaths, IsRunning: wait == 0}
	// The key must run even if this lock is refused. The other members then count its deaths by themselves.
	hold, _ := t.hold.Session().TryAcquire(ctx, t.Name()+spread.LockSuffix, quorumlock.Shared(), quorumlock.Value(record.Encode()))
	publish := func(record spread.Record) {
		if hold == nil {
			return
		}
		if err := hold.SetValue(ctx, record.Encode()); err != nil && ctx.Err() == nil && hold.Err() == nil {
			k.log.Warn("cannot tell the other members about a key, so they may miscount its deaths", "key", claim.Key, "err", err)
		}
	}
	remove := k.add(claim, hold != nil)
	if wait > 0 && k.await(r, t, wait) {
		publish(spread.Record{Deaths: claim.Deaths, IsRunning: true, IsStarting: true})
	}
	var trial sync.WaitGroup
	trial.Go(func() {
		defer remove()
		over := time.After(spread.TrialPeriod)
		if wait > 0 && sleep(ctx, spread.StartPeriod) == nil {
			publish(spread.Record{Deaths: claim.Deaths, IsRunning: true})
		}
		select {
		case <-over:
			publish(spread.Record{})
		case <-outOfRoom:
			publish(spread.Record{})
		case <-ctx.Done():
		}
		if hold != nil {
			_ = hold.Release(ctx) // after an error, the lock is lost or its release continues in the background
		}
	})
	return trial.Wait
}

// await shows a key as failing while it waits. It reports whether the term has outlasted the wait.
func (k *keyTrials) await(r *keyRunner, t *Term, wait time.Duration) bool {
	err := fmt.Errorf("%d processes have died soon after they started it, so it waits until %s. The log of a dead process may have the cause",
		r.Deaths, time.Now().Add(wait).UTC().Format("15:04:05 MST"))
	k.log.Warn("a key may kill its process", "key", r.Key, "err", err)
	r.fail(work.Failure{Problem: keyMayKill, Deaths: r.Deaths}, err, false /* blamesMember */)
	defer r.clearFailure()
	defer r.gate.BackOff(routing.Backoff{Until: time.Now().Add(wait), KeepsLock: true})()
	r.set.states.backOff(t.ctx, r.Key, wait, func(ctx context.Context) { _ = sleep(ctx, wait) })
	return t.Err() == nil
}

func (k *keyTrials) add(claim spread.Claim, hasRecord bool) (remove func()) {
	k.mu.Lock()
	defer k.mu.Unlock()
	records := 0
	if hasRecord {
		records = 1
	}
	k.records += records
	if claim.Deaths >= spread.DeadlyDeaths {
		k.deadly.Set(claim.Key, claim.Deaths)
	}
	k.wake()
	return func() {
		k.mu.Lock()
		defer k.mu.Unlock()
		k.records -= records
		k.deadly.Delete(claim.Key)
		k.wake()
	}
}

// summary returns the number of locks that are held for records, and the key for SpreadStats.DeadlyKey.
func (k *keyTrials) summary() (records int, deadliest string) {
	k.mu.Lock()
	defer k.mu.Unlock()
	most := 0
	for key, deaths := range k.deadly {
		if deaths > most || deaths == most && key < deadliest {
			deadliest, most = key, deaths
		}
	}
	return k.records, deadliest
}
