package main

import (
	"context"
	"math/rand/v2"
	"strings"
	"sync"
	"time"

	"github.com/quorumlock/quorumlock"
)

// An offer is a load that does not wait for the system: pairs of an acquire and a release begin when they are due, however
// long those before them take. An acquire takes the time since it was due, so a system that stalls is charged for all
// that it kept waiting.
type offer struct {
	mu       sync.Mutex
	acquires []time.Duration
	fast     []time.Duration // of the fast tier
	share    float64         // which part of the pairs is of that
	done     int             // acquires and releases
	errors   int
	lastErr  error
}

// drainLimit is how long after the end of an offer its calls are cancelled, so that a collapsed system cannot hang
// the run. It exceeds the 8 s for which the death of its owner blocks a fast-tier slot.
const drainLimit = 15 * time.Second

// An arrival is one pair of an offer.
type arrival struct {
	at   time.Time
	name int // which of its locker's names
	fast bool
}

// run has some lockers, each with namesPerCaller names of its own, take and give back perSecond locks a second for d after the
// time warm. A pair falls to the locker that has been idle longest. What is not begun by the end counts with the time that it
// has waited. The lockers are the job's callers from number first on.
func (f *offer) run(ctx context.Context, lockers []locker, job string, first int, perSecond float64, warm, d time.Duration) {
	random := rand.New(rand.NewPCG(uint64(first), uint64(perSecond)))
	due := make(chan arrival, int(2*perSecond*(warm+d).Seconds())+len(lockers)) // nobody ever waits to put one in
	began := time.Now()
	from, end := began.Add(warm), began.Add(warm+d)
	ctx, cancel := context.WithCancel(ctx) // a deadline would be passed on with each call by some clients
	defer cancel()
	defer time.AfterFunc(warm+d+drainLimit, cancel).Stop()
	var callers sync.WaitGroup
	for i, lk := range lockers {
		callers.Go(func() {
			for a := range due {
				name := callerName(job, first+i, a.name)
				if a.fast {
					name = quorumlock.FastPrefix + name
				}
				f.pair(ctx, lk, name, a.at, a.at.After(from), end)
			}
		})
	}
	callers.Go(func() { // the goroutine that carries out orders has a thread of its own, which costs at each pause
		defer close(due)
		for at := began; ctx.Err() == nil; {
			at = at.Add(time.Duration(random.ExpFloat64() / perSecond * float64(time.Second))) // as many that know nothing of each other
			if at.After(end) {
				break
			}
			if pause := time.Until(at); pause > 0 {
				wait(ctx, pause)
			}
			due <- arrival{at, random.IntN(namesPerCaller), random.Float64() < f.share}
		}
	})
	callers.Wait()
}

func (f *offer) pair(ctx context.Context, lk locker, name string, at time.Time, measured bool, end time.Time) {
	var unlock func(context.Context) error
	var err error
	if time.Now().Before(end) {
		unlock, err = lk.lock(ctx, name)
	}
	took, done := time.Since(at), 0
	if unlock != nil && err == nil {
		done++
		if err = unlock(ctx); err == nil {
			done++
		}
	}
	if !measured {
		return
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	if strings.HasPrefix(name, quorumlock.FastPrefix) {
		f.fast = append(f.fast, took)
	} else {
		f.acquires = append(f.acquires, took)
	}
	if time.Now().Before(end) {
		f.done += done
	}
	if err != nil {
		f.errors++
		f.lastErr = err
	}
}
