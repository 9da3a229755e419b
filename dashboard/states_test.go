package dashboard

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/dashboard/api"
	"github.com/quorumlock/quorumlock/election"
	"github.com/quorumlock/quorumlock/internal/testing/testenv"
	"github.com/quorumlock/quorumlock/internal/work"
)

// tenants is a spread whose keys fail or work as a test says.
type tenants struct {
	t     *testing.T
	count int
	work  func(ctx context.Context, key string, term *election.Term) error // nil, or a nil result, runs until the term ends

	mu      sync.Mutex
	running map[string]uint64
	calls   map[string]int
}

func keyOf(i int) string { return fmt.Sprintf("%05d", i) }

func (s *tenants) main(ctx context.Context, n *quorumlock.Node, pod uint64) error {
	list := func(context.Context) (keys []string, _ error) {
		for i := range s.count {
			keys = append(keys, keyOf(i))
		}
		return keys, nil
	}
	return election.Spread(ctx, n, "t/", list, func(ctx context.Context, key string, term *election.Term) error {
		s.setPod(key, pod)
		defer s.setPod(key, 0)
		if s.work != nil {
			if err := s.work(ctx, key, term); err != nil {
				return err
			}
		}
		<-ctx.Done()
		return nil
	})
}

func (s *tenants) setPod(key string, pod uint64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.running == nil {
		s.running, s.calls = make(map[string]uint64), make(map[string]int)
	}
	if pod != 0 {
		assert.Zero(s.t, s.running[key], "%s has two leaders", key)
		s.calls[key]++
	}
	s.running[key] = pod
}

func (s *tenants) state(key string) (pod uint64, calls int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.running[key], s.calls[key]
}

// failBelow makes the first keys fail until the test says that they are repaired.
func failBelow(count int, isRepaired *atomic.Bool) func(context.Context, string, *election.Term) error {
	return func(_ context.Context, key string, _ *election.Term) error {
		if key >= keyOf(count) || isRepaired.Load() {
			return nil
		}
		return fmt.Errorf("no <b>route</b>\nto shard-%s %s", key, strings.Repeat(`"é"`, 5000))
	}
}

func TestFailingKeysAreListedEverywhere(t *testing.T) {
	withPods(t, func(t *testing.T, p *pods) {
		var isRepaired atomic.Bool
		s := &tenants{t: t, count: 60, work: failBelow(13, &isRepaired)}
		p.start(s.main)
		advanceTo(100)

		var names []string
		for after := ""; ; {
			page := decoded[api.FailingElections](t, get(p.dashboards[uint64(1+len(names)%3)], "/failing.json?limit=5&after="+after))
			require.Equal(t, []int{13, 0}, []int{page.Total, page.Unlisted})
			for _, e := range page.Elections {
				names = append(names, e.Name)
			}
			if after = page.Next; after == "" {
				break
			}
		}
		require.Len(t, names, 13)
		require.IsIncreasing(t, names)

		found := decoded[api.FailingElections](t, get(p.any(), "/failing.json?find=shard-00007+")).Elections
		require.Len(t, found, 1)
		for _, h := range p.dashboards {
			e := decoded[api.Election](t, get(h, "/election.json?name=t/00007"))
			lock := decoded[api.Lock](t, get(h, "/lock.json?name=t/00007"))
			_, calls := s.state("00007")
			require.Equal(t, []string{api.StateFailing, "t/", lock.Holders[0].Owner}, []string{e.State, e.Spread, e.Owner})
			require.InDelta(t, calls, e.Attempts, 1)
			require.WithinRange(t, e.FailingSince, at(0), at(10))
			require.WithinRange(t, e.NextRetry, at(100), at(135))
			require.True(t, strings.HasPrefix(e.Error, "no <b>route</b> to shard-00007"), e.Error)
			require.Less(t, len(e.Error), 310)
			require.Equal(t, e.Error, lock.Election.Error)
			require.Equal(t, e.Error, electionsOf(t, h, "prefix=t/00007")[0].Election.Error)
			require.Equal(t, 13, decoded[api.Cluster](t, get(h, "/cluster.json")).Failing.ElectionCount)
		}
		for _, target := range []string{"/", "/failing", "/election?name=t/00001", "/lock?name=t/00001", "/elections?prefix=t/&all=1"} {
			page := get(p.any(), target).Body.String()
			require.Contains(t, page, "no &lt;b&gt;route&lt;/b&gt; to shard-00001", target)
			require.NotContains(t, page, work.Prefix, target)
		}
		require.NotContains(t, get(p.any(), "/locks").Body.String(), work.Prefix)

		isRepaired.Store(true)
		pass(time.Minute)
		require.Zero(t, agreed[api.FailingElections](p, "/failing.json").Total)
		require.Nil(t, decoded[api.Cluster](t, get(p.any(), "/cluster.json")).Failing)
		require.Zero(t, p.countEvents("" /* prefix */, 5*time.Minute), "a healthy idle spread writes nothing")
		p.stop(p.Replicas()...)
		p.requireNothingPublished()
	})
}

func TestThousandsOfFailingKeysAreWrittenSlowly(t *testing.T) {
	testenv.SkipSlow(t)
	withPods(t, func(t *testing.T, p *pods) {
		const failing, named = 5200, 5000
		fail := func(ctx context.Context, key string, _ *election.Term) error {
			_ = workFor(ctx, 5*time.Second)
			return errors.New("no shard-" + key)
		}
		p.start((&tenants{t: t, count: failing, work: fail}).main, 1)
		advanceTo(5)
		require.Less(t, p.countEvents(work.Prefix, 10*time.Second), 10*500+2)
		var page api.FailingElections
		for page.Total < named || page.Total+page.Unlisted != failing {
			require.True(t, time.Now().Before(at(45)), "%d are listed, and %d only counted", page.Total, page.Unlisted)
			pass(2 * time.Second)
			page = decoded[api.FailingElections](t, get(p.dashboards[2], "/failing.json"))
		}
		require.Positive(t, page.Unlisted)

		listed := make(map[string]bool)
		for after := ""; after != "" || len(listed) == 0; after = page.Next {
			page = decoded[api.FailingElections](t, get(p.dashboards[2], "/failing.json?limit=500&after="+after))
			for _, e := range page.Elections {
				listed[e.Name] = true
			}
		}
		unlisted := 0
		for listed["t/"+keyOf(unlisted)] {
			unlisted++
		}
		require.Contains(t, p.election("t/"+keyOf(unlisted)).Error, "shard-"+keyOf(unlisted))
	})
}

// reportProgress reports 20 units a second until the given time.
func reportProgress(ctx context.Context, term *election.Term, until time.Time) {
	for ; ctx.Err() == nil && time.Now().Before(until); pass(time.Second) {
		term.Progress(20)
	}
}

func TestLoadAndLastProgress(t *testing.T) {
	spreadMain := (&tenants{t: t, count: 3, work: func(ctx context.Context, _ string, term *election.Term) error {
		reportProgress(ctx, term, at(200))
		return nil
	}}).main
	runMain := func(ctx context.Context, n *quorumlock.Node, _ uint64) error {
		return election.Run(ctx, n, "mailer", func(ctx context.Context, term *election.Term) error {
			reportProgress(ctx, term, at(200))
			<-ctx.Done()
			return nil
		})
	}
	for name, main := range map[string]program{"t/00001": spreadMain, "mailer": runMain} {
		t.Run(name, func(t *testing.T) {
			withPods(t, func(t *testing.T, p *pods) {
				p.start(main)
				advanceTo(150)
				for _, h := range p.dashboards {
					e := decoded[api.Election](t, get(h, "/election.json?name="+name))
					require.Equal(t, api.StateRunning, e.State)
					require.InEpsilon(t, 20, e.Load, 0.1)
					require.WithinDuration(t, time.Now(), e.LastProgress, 11*time.Second)
				}
				advanceTo(400)
				e := p.election(name)
				require.Zero(t, e.Load)
				require.WithinRange(t, e.LastProgress, at(199), at(211))
				pass(time.Minute)
				require.Zero(t, p.countEvents("" /* prefix */, 5*time.Minute))
			})
		})
	}
}

func TestKeysWithoutALeader(t *testing.T) {
	withPods(t, func(t *testing.T, p *pods) {
		take(t, p.Node(3), "t/00000")
		p.start(func(ctx context.Context, n *quorumlock.Node, _ uint64) error {
			list := func(context.Context) ([]string, error) { return []string{"00000", "a", "b", "c", "d", "e", "z"}, nil }
			unhealthy := election.Health(func(context.Context) error { return errors.New("no database") }, time.Second)
			return election.Spread(ctx, n, "t/", list, func(context.Context, string, *election.Term) error { return nil }, unhealthy)
		})
		advanceTo(20)
		require.Equal(t, api.StateNoLeader, p.election("t/z").State, "no report names it")
		require.Contains(t, p.election("t/00000").Problem, "outside the spread")
		require.Equal(t, api.StateUnknown, p.election("t/nobody").State)
		page := agreed[api.FailingElections](p, "/failing.json")
		require.Equal(t, 7, page.Total+page.Unlisted)
	})
}

func TestRetryEndsTheBackoffOfAKey(t *testing.T) {
	withPods(t, func(t *testing.T, p *pods) {
		var isRepaired atomic.Bool
		s := &tenants{t: t, count: 6, work: failBelow(2, &isRepaired)}
		p.start(s.main)
		for advanceTo(100); time.Until(p.election("t/00000").NextRetry) < 10*time.Second || time.Until(p.election("t/00001").NextRetry) < 10*time.Second; {
			pass(time.Second)
		}
		isRepaired.Store(true)
		status, _, body := act(t, p.any(), Retry, "name", "t/00000")
		require.Equal(t, http.StatusOK, status, body)
		pass(time.Second)
		retried, _ := s.state("00000")
		other, _ := s.state("00001")
		require.NotZero(t, retried)
		require.Zero(t, other)
		require.True(t, p.log.Has("retrying on request", "key=00000", `reason="on call"`))

		for name, want := range map[string]string{"t/00005": "does not wait for a retry", "00000": "prefix of its spread"} {
			status, _, body = act(t, p.any(), Retry, "name", name)
			require.Equal(t, http.StatusConflict, status)
			require.Contains(t, body, want)
		}
	})
}

func TestKeyThatKillsItsProcessBacksOff(t *testing.T) {
	withPods(t, func(t *testing.T, p *pods) {
		s := &tenants{t: t, count: 1}
		p.start(s.main)
		advanceTo(20)
		killHolder := func() (pod uint64) {
			pod, _ = s.state("00000")
			require.NoError(t, p.Crash(pod))
			p.stop(pod)
			require.NoError(t, p.Restart(pod))
			p.dashboards[pod] = New(p.Node(pod), Options{Authorize: allowAll})
			return pod
		}
		first := killHolder()
		pass(12 * time.Second)
		p.start(s.main, first)
		pass(3 * time.Second)
		killHolder()
		var e api.Election
		for ; e.State != api.StateBackingOff || e.NextRetry.IsZero(); e = p.election("t/00000") {
			require.True(t, time.Now().Before(at(70)), "the state is %q", e.State)
			pass(250 * time.Millisecond)
		}
		require.Equal(t, 2, e.Deaths)
		require.Greater(t, time.Until(e.NextRetry), 2*time.Second)
		status, _, body := act(t, p.any(), Retry, "name", e.Name)
		require.Equal(t, http.StatusOK, status, body)
		pass(time.Second)
		require.Equal(t, api.StateRunning, p.election(e.Name).State)
	})
}

func TestKeyMovesOnRequest(t *testing.T) {
	for _, kind := range []Kind{RequestYield, ForceRelease} {
		t.Run(string(kind), func(t *testing.T) {
			withPods(t, func(t *testing.T, p *pods) {
				s := &tenants{t: t, count: 9}
				if kind == ForceRelease {
					s.t = new(testing.T) // the former holder may learn of the loss after the next has started
				}
				p.start(s.main)
				advanceTo(60)
				for range 5 {
					before, calls := s.state("00004")
					status, _, body := act(t, p.any(), kind, "name", "t/00004", "token", p.election("t/00004").Token)
					require.Equal(t, http.StatusOK, status, body)
					pass(5 * time.Second)
					after, _ := s.state("00004")
					require.NotContains(t, []uint64{0, before}, after)
					pass(2 * time.Minute) // the balance moves another key back
					later, laterCalls := s.state("00004")
					require.Equal(t, after, later)
					require.Equal(t, calls+1, laterCalls)
				}
			})
		})
	}
}

func TestKeyStaysIfNoOtherPodTakesKeys(t *testing.T) {
	withPods(t, func(t *testing.T, p *pods) {
		s := &tenants{t: t, count: 1}
		p.start(s.main, 2)
		advanceTo(20)
		require.Contains(t, submit(t, p.any(), "/request-yield?name=t/00000&move", "try"), "It stays if no other process takes it")
		pass(time.Minute)
		pod, calls := s.state("00000")
		require.Equal(t, []int{2, 1}, []int{int(pod), calls})
		require.True(t, p.log.Has("no other process accepts keys"))
	})
}

func TestPodsListDifferentKeys(t *testing.T) {
	withPods(t, func(t *testing.T, p *pods) {
		p.start(func(ctx context.Context, n *quorumlock.Node, pod uint64) error {
			list := func(context.Context) ([]string, error) { return []string{"common", fmt.Sprint("of-", pod)}, nil }
			return election.Spread(ctx, n, "t/", list, func(ctx context.Context, _ string, _ *election.Term) error {
				<-ctx.Done()
				return nil
			})
		})
		advanceTo(60)
		s := electionsOf(t, p.any(), "")[0].Spread
		require.Equal(t, []int{4, 4}, []int{s.Held, s.Keys})
	})
}

func TestSingletonThatFailsEverywhere(t *testing.T) {
	withPods(t, func(t *testing.T, p *pods) {
		var worksOn, calls atomic.Uint64
		p.start(func(ctx context.Context, n *quorumlock.Node, pod uint64) error {
			return election.Run(ctx, n, "mailer", func(ctx context.Context, _ *election.Term) error {
				if calls.Add(1); worksOn.Load() != pod {
					panic("no mail server")
				}
				<-ctx.Done()
				return nil
			})
		})
		for advanceTo(100); time.Until(p.election("mailer").NextRetry) < 5*time.Second; {
			pass(time.Second)
		}
		pass(2 * time.Second) // all is published
		e := agreed[api.Election](p, "/election.json?name=mailer")
		require.Equal(t, []string{api.StateFailing, "panic: no mail server"}, []string{e.State, e.Error})
		require.EqualValues(t, calls.Load(), e.Attempts)
		require.Equal(t, &e, electionsOf(t, p.any(), "")[0].Election)
		require.Equal(t, []api.Election{e}, decoded[api.Cluster](t, get(p.any(), "/cluster.json")).Failing.Elections)

		worksOn.Store(2)
		require.Contains(t, submit(t, p.any(), "/retry?name=mailer", "repaired"), "The backoff was ended")
		pass(time.Second)
		require.Equal(t, ownerOf(2), p.election("mailer").Owner)
		pass(15 * time.Second)
		require.Equal(t, api.StateRunning, p.election("mailer").State)
		require.Zero(t, agreed[api.FailingElections](p, "/failing.json").Total)
		pass(time.Minute) // the backoffs of the other pods end
		p.requireNothingPublished()
	})
}

func TestUnhealthySingletonHasNoLeader(t *testing.T) {
	withPods(t, func(t *testing.T, p *pods) {
		p.start(func(ctx context.Context, n *quorumlock.Node, _ uint64) error {
			unhealthy := election.Health(func(context.Context) error { return errors.New("no database") }, time.Second)
			return election.Run(ctx, n, "mailer", func(context.Context, *election.Term) error { return nil }, unhealthy)
		})
		advanceTo(60)
		e := agreed[api.FailingElections](p, "/failing.json").Elections[0]
		require.Equal(t, []string{api.StateNoLeader, "its health check fails", "no database"}, []string{e.State, e.Problem, e.Error})
	})
}

func TestStatesReturnAfterAnOutage(t *testing.T) {
	withPods(t, func(t *testing.T, p *pods) {
		p.start(func(ctx context.Context, n *quorumlock.Node, _ uint64) error {
			return election.Cron(ctx, n, "report", election.Every(24*time.Hour), (&runs{t: t}).call)
		})
		advanceTo(10)
		p.Isolate(3)
		pass(time.Minute)
		require.Equal(t, 2, decoded[api.Job](t, get(p.any(), "/job.json?name=report")).Processes)
		p.Heal()
		pass(20 * time.Second)
		require.Equal(t, 3, agreed[api.Job](p, "/job.json?name=report").Processes)
		require.Zero(t, p.Node(3).Status().Holds, "the locks are not the application's")
	})
}
