package discovery_test

import (
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/election"
	"github.com/quorumlock/quorumlock/internal/testing/testcluster"
	"github.com/quorumlock/quorumlock/internal/testing/testenv"
)

// afterRestart is the time within which locks return once a process has started again.
const afterRestart = 3 * time.Second

// An electedJob is a function that instances run under an election. It fails the test if two terms overlap.
type electedJob struct {
	t    testing.TB
	mu   sync.Mutex
	term *election.Term // the latest
	at   time.Time      // when that began
}

// runAt campaigns until the instance's process ends.
func (s *electedJob) runAt(instances ...*testcluster.Node) {
	for _, in := range instances {
		ctx, cancel := context.WithCancel(context.Background())
		var running sync.WaitGroup
		s.t.Cleanup(func() { cancel(); running.Wait() })
		node := in.Node
		running.Go(func() { _ = election.Run(ctx, node, "singleton", s.lead) })
	}
}

func (s *electedJob) lead(ctx context.Context, term *election.Term) error {
	s.mu.Lock()
	if s.term != nil {
		assert.Error(s.t, s.term.Err())
		assert.Greater(s.t, term.Token(), s.term.Token())
	}
	s.term, s.at = term, time.Now()
	s.mu.Unlock()
	<-ctx.Done()
	return nil
}

// awaitTerm waits until the singleton runs, and returns since when it does.
func (s *electedJob) awaitTerm(limit time.Duration) (began time.Time) {
	s.t.Helper()
	testenv.Await(s.t, limit, func() error {
		s.mu.Lock()
		defer s.mu.Unlock()
		if began = s.at; s.term == nil {
			return errors.New("no term has begun")
		}
		return s.term.Err()
	})
	return began
}

// startSingleton runs the singleton at first, while the others wait.
func startSingleton(d *testcluster.Cluster, first *testcluster.Node, others []*testcluster.Node) *electedJob {
	s := &electedJob{t: d.T}
	s.runAt(first)
	s.awaitTerm(time.Second)
	s.runAt(others...)
	time.Sleep(2 * time.Second)
	return s
}

func TestSingletonReturnsAfterItsRestart(t *testing.T) {
	testenv.SkipSlow(t)
	for _, tt := range []struct {
		size  int
		leads bool
	}{{1, true}, {2, true}, {2, false}, {3, false}, {5, true}, {7, false}} {
		t.Run(fmt.Sprint(tt), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				d := testcluster.New(t, testcluster.Discover(tt.size)).Up()
				voters := d.Voters()
				victim := voters[0]
				if !tt.leads { // of seven, one without a replica
					victim = slices.Concat(d.Except(voters...), voters[1:])[0]
				}
				s := startSingleton(d, victim, d.Except(victim))
				var others []*quorumlock.Hold
				for _, in := range d.Except(victim) {
					others = append(others, in.Hold(in.Name))
				}
				restart(d, time.Second/2, victim)
				s.runAt(victim)
				s.awaitTerm(afterRestart)
				time.Sleep(quorumlock.DefaultSessionTTL)
				for _, hold := range others {
					require.NoError(t, hold.Err())
				}
			})
		})
	}
}

// The singleton and a claim are at an instance that keeps running, while the quorum needs one that restarts.
func TestLocksReturnWithTheQuorum(t *testing.T) {
	testenv.SkipSlow(t)
	for _, tt := range []struct {
		size        int
		leaderStays bool
		gap         time.Duration
	}{
		{size: 2, gap: 2 * time.Second},
		{size: 2, gap: 20 * time.Second},
		{size: 3, gap: 2 * time.Second, leaderStays: true},
		{size: 3, gap: time.Minute},
		{size: 7, gap: 20 * time.Second},
	} {
		t.Run(fmt.Sprint(tt), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				d := testcluster.New(t, testcluster.Discover(tt.size)).Up()
				voters := d.Voters()
				if tt.leaderStays {
					slices.Reverse(voters)
				}
				victim, dead := voters[0], voters[1:][:len(voters)/2]
				survivor := slices.Concat(d.Except(voters...), voters[1+len(dead):])[0]
				s := startSingleton(d, survivor, d.Except(append(slices.Clone(dead), survivor)...)) // a dead candidate would get a lease
				began := s.awaitTerm(time.Second)
				d.Crash(dead...)
				for _, in := range dead {
					in.Host.Crash()
				}
				d.Crash(victim)
				claimed := make(chan struct{})
				go func() {
					won, err := survivor.ClaimTime(testenv.Within(t, tt.gap+4*afterRestart), "job", time.Now())
					assert.NoError(t, err)
					assert.True(t, won)
					close(claimed)
				}()
				time.Sleep(tt.gap)
				restarted := time.Now()
				s.runAt(victim.Start())
				victim.Hold("own")
				<-claimed
				s.awaitTerm(afterRestart)
				t.Log("locks return after", time.Since(restarted))
				require.Less(t, time.Since(restarted), afterRestart)
				if tt.gap <= 2*time.Second {
					time.Sleep(quorumlock.DefaultSessionTTL)
					require.Equal(t, began, s.awaitTerm(time.Second))
				}
			})
		})
	}
}

func TestRestartEndsFormerHoldsAsAnExpiryDoes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const delay = 5 * time.Second
		d := testcluster.New(t, testcluster.Discover(0))
		d.Configure = func(o *quorumlock.Options) { o.Groups = 3 }
		other := d.Grow(2).Voters()[0]
		victim := d.Except(other)[0]
		long, err := victim.OpenSession(t.Context(), quorumlock.TTL(time.Hour))
		require.NoError(t, err)
		names := []string{"a", "b", "c", "d", "e", "f", "g", "h"}
		for _, name := range names {
			_, err := long.Acquire(t.Context(), name)
			require.NoError(t, err)
		}
		awaited := other.Hold("awaited")
		go func() { _, _ = long.Acquire(t.Context(), "awaited") }()
		remote, err := victim.OpenSession(t.Context(), quorumlock.RemoteClient())
		require.NoError(t, err)
		_, err = remote.Acquire(t.Context(), "delayed", quorumlock.LockDelay(delay))
		require.NoError(t, err)
		require.NoError(t, victim.Hold("released early", quorumlock.MinHold(time.Hour)).Release(t.Context()))
		time.Sleep(2 * time.Second)
		var cached *quorumlock.Hold
		for range 100 {
			cached = victim.Hold("cached", quorumlock.Linger(time.Minute))
			require.NoError(t, cached.Release(t.Context()))
			time.Sleep(time.Millisecond)
		}

		// The first successor reaches no leader, so it must pass the key on.
		crashed, heal := time.Now(), d.Partition(victim)
		restart(d, 0, victim)
		time.Sleep(time.Second)
		d.Crash(victim)
		heal()
		victim.Start()

		require.Greater(t, other.Hold("cached").Token(), cached.Token())
		require.NoError(t, awaited.Release(t.Context()))
		for _, name := range append(names, "awaited") {
			other.Hold(name)
		}
		require.Less(t, time.Since(crashed), time.Second+afterRestart)
		other.Hold("delayed")
		require.Greater(t, time.Since(crashed), time.Second+delay)
		_, err = other.TryAcquire(t.Context(), "released early")
		require.ErrorIs(t, err, quorumlock.ErrHeld)
	})
}

func TestCopiedDirectoryEndsNoHold(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d := testcluster.New(t, testcluster.Discover(1)).Up()
		original, clone := d.Running()[0], d.Schedule()
		hold := original.Hold("name")
		time.Sleep(2 * time.Second)
		synctest.Wait()
		require.NoError(t, os.CopyFS(clone.Options.Dir, os.DirFS(original.Options.Dir)))
		clone.BootID = original.BootID
		clone.Start().Hold("other")
		time.Sleep(afterRestart)
		require.NoError(t, hold.Validate(testenv.Within(t, time.Second)))
	})
}
