package dashboard

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/dashboard/api"
	"github.com/quorumlock/quorumlock/election"
	"github.com/quorumlock/quorumlock/internal/door"
	"github.com/quorumlock/quorumlock/internal/jobs/cron"
	"github.com/quorumlock/quorumlock/internal/link"
	"github.com/quorumlock/quorumlock/internal/testing/probe"
	"github.com/quorumlock/quorumlock/internal/testing/simlog"
	"github.com/quorumlock/quorumlock/internal/testing/simtest"
	"github.com/quorumlock/quorumlock/internal/testing/testenv"
	"github.com/quorumlock/quorumlock/internal/work"
	"github.com/quorumlock/quorumlock/locktest"
)

// withCluster is like withPods, for another number of replicas or for instances.
func withCluster(t *testing.T, config locktest.Config, test func(*testing.T, *pods)) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		advanceTo(0)
		p := &pods{t: t, log: new(testenv.Lines), dashboards: make(map[uint64]http.Handler), stops: make(map[uint64]func())}
		config.Seed = testenv.Seed(t)
		config.Options = func(o *quorumlock.Options) {
			nameOwner(o)
			o.ElectionTimeout, o.SessionTTL, o.Logger = time.Second, 10*time.Second, p.log.Logger()
		}
		p.Cluster = locktest.New(t, config)
		for _, id := range p.Replicas() {
			p.dashboards[id] = New(p.Node(id), Options{Authorize: allowAll})
		}
		defer func() { p.stop(p.Replicas()...) }()
		test(t, p)
	})
}

// replace kills instances for good, and starts the program in as many new ones.
func (p *pods) replace(main program, ids ...uint64) {
	for _, id := range ids {
		p.crash(id)
	}
	p.stop(ids...)
	require.NoError(p.t, p.Remove(p.t.Context(), ids...))
	for range ids {
		id, err := p.Add()
		require.NoError(p.t, err)
		p.dashboards[id] = New(p.Node(id), Options{Authorize: allowAll})
		p.start(main, id)
	}
}

// asClient runs a program in a remote client of its pod, which has the rights and quotas of caller.
func (p *pods) asClient(caller *link.Caller, main program) program {
	t := p.t
	caller.MaxClients = 10
	return func(ctx context.Context, n *quorumlock.Node, pod uint64) error {
		var serving sync.WaitGroup
		defer serving.Wait()
		dial := func(context.Context) (link.Stream, error) {
			return simtest.DialRemote(t.Context(), n, caller, &serving)
		}
		o, clock := quorumlock.Options{Logger: p.log.Logger()}, simlog.NewClock(1000)
		probe.InstallClock(&o, clock, clock.Trust) // leases would otherwise follow the machine's clock
		client, err := door.Connect(ctx, o, link.Route{Dial: dial})
		if !assert.NoError(t, err) {
			return err
		}
		defer client.Close()
		return main(ctx, client, pod)
	}
}

func (p *pods) requireIdleJobLock() {
	p.t.Helper()
	lock, err := p.Node(1).Describe(p.t.Context(), "report"+cron.LockSuffix)
	require.NoError(p.t, err)
	require.Empty(p.t, lock.Holders)
	require.Empty(p.t, lock.Waiters)
}

func TestRunWhoseClaimWasRefusedIsNotOfferedOnceItHasSucceeded(t *testing.T) {
	testenv.SkipSlow(t)
	withCluster(t, locktest.Config{Replicas: 1}, func(t *testing.T, p *pods) {
		r, n := &runs{t: t}, p.Node(1)
		p.start(r.every(time.Minute))
		advanceTo(20)
		simtest.FillJobTable(t, n)
		advanceTo(70)
		require.Empty(t, r.seconds())
		require.Empty(t, p.job().Missed, "another process may still claim the run")

		for filler := range 20 {
			require.NoError(t, n.Admin().ForgetJob(t.Context(), fmt.Sprint("tenant/", filler, "/0")))
		}
		defer p.stops[1]() // the first call goes on, and keeps its history
		p.start(r.every(time.Minute))
		advanceTo(130)
		_, refusal := p.run(p.any(), p.job().NextRequest, at(60))
		require.Contains(t, refusal, "not among the job's missed runs")
		require.Equal(t, []int{60, 120}, r.seconds())
	})
}

func TestPublishedScheduleLeavesAClientsQuotaToItsJob(t *testing.T) {
	testenv.SkipSlow(t)
	withPods(t, func(t *testing.T, p *pods) {
		r := &runs{t: t}
		p.start(p.asClient(&link.Caller{Quotas: []quorumlock.Quota{{Holds: 1}}}, r.every(time.Minute)), 1)
		advanceTo(70)
		require.Equal(t, 1, p.job().Processes)
		require.Equal(t, []int{60}, r.seconds())
	})
}

func TestFailingKeysLeaveAClientsQuotaToItsOtherLocks(t *testing.T) {
	testenv.SkipSlow(t)
	withPods(t, func(t *testing.T, p *pods) {
		keys := []string{"a", "b", "c", "d", "e", "f", "g", "h"}
		clients := make(chan *quorumlock.Node, 1)
		p.start(p.asClient(&link.Caller{Quotas: []quorumlock.Quota{{Holds: 12}}}, func(ctx context.Context, n *quorumlock.Node, _ uint64) error {
			clients <- n
			list := func(context.Context) ([]string, error) { return keys, nil }
			return election.Spread(ctx, n, "tenants/", list, func(context.Context, string, *election.Term) error { return errors.New("down") },
				election.Logger(p.log.Logger()))
		}), 1)
		advanceTo(30)
		for _, key := range keys {
			state, err := p.Node(1).Describe(t.Context(), work.OfElection.Lock("tenants/"+key))
			require.NoError(t, err)
			require.NotEmpty(t, state.Holders, key)
		}
		_, err := (<-clients).TryAcquire(t.Context(), "payment")
		require.NoError(t, err)
	})
}

func TestRunsThatAForgottenRecordHadAreMarkedAsMayHaveRun(t *testing.T) {
	testenv.SkipSlow(t)
	withPods(t, func(t *testing.T, p *pods) {
		r := &runs{t: t}
		p.start(r.every(20*time.Second), 1, 3)
		advanceTo(25)
		p.Isolate(3)
		advanceTo(65)
		p.stop(1)
		require.NoError(t, p.Node(1).Admin().ForgetJob(t.Context(), "report"))
		advanceTo(80) // a process that is back in time for a run makes it without a record
		p.Heal()
		advanceTo(105)
		require.Subset(t, r.seconds(), []int{40, 60})
		missed := p.job().Missed
		require.NotEmpty(t, missed)
		for _, span := range missed {
			require.True(t, span.MayHaveRun, span)
		}
	})
}

func TestRequestRepeatedInAReplacedClusterStartsNoRun(t *testing.T) {
	testenv.SkipSlow(t)
	withCluster(t, locktest.Config{Instances: 3}, func(t *testing.T, p *pods) {
		r := &runs{t: t}
		p.start(r.every(time.Hour))
		advanceTo(30)
		number := p.mustRun(time.Time{}).Number
		p.replace(r.every(time.Hour), 1, 2, 3)
		advanceTo(80)
		_, refusal := p.run(p.any(), number, time.Time{})
		require.Contains(t, refusal, "out of date")
		require.Equal(t, []int{30}, r.seconds())
		require.Equal(t, api.RunSucceeded, p.mustRun(time.Time{}).Outcome)
	})
}

func TestRefusedScheduleIsPublishedOnceItIsAllowed(t *testing.T) {
	testenv.SkipSlow(t)
	withPods(t, func(t *testing.T, p *pods) {
		r := &runs{t: t}
		p.start(p.asClient(&link.Caller{Authorize: func(_ context.Context, _, name string) error {
			if work.IsLock(name) && time.Now().Before(at(20)) {
				return errors.New("not yet")
			}
			return nil
		}}, r.every(time.Hour)), 1)
		advanceTo(10)
		require.Zero(t, p.job().Processes)
		advanceTo(90)
		require.False(t, p.job().Unscheduled)
		require.Equal(t, api.RunSucceeded, p.mustRun(time.Time{}).Outcome)
	})
}

// requireEachRunMadeOrOffered checks the planned times of each ten seconds up to last.
func (p *pods) requireEachRunMadeOrOffered(r *runs, last int) {
	p.t.Helper()
	made, missed := r.seconds(), p.job().Missed
	require.IsIncreasing(p.t, made)
	for second := 10; second <= last; second += 10 {
		isOffered := slices.ContainsFunc(missed, func(span api.Runs) bool { return !at(second).Before(span.First) && !at(second).After(span.Last) })
		require.True(p.t, isOffered || slices.Contains(made, second), "%d is neither among the runs %v nor on offer", second, made)
	}
}

// After a requested run, a process hands the job's lock to itself to get the next token.
func TestRequestedRunLosesNoRunIfItsProcessCannotKeepTheLock(t *testing.T) {
	testenv.SkipSlow(t)
	for name, restrict := range map[string]func(*pods, program) program{
		"two calls of Cron on a node": func(_ *pods, main program) program {
			return func(ctx context.Context, n *quorumlock.Node, pod uint64) error {
				other := make(chan error)
				go func() { other <- main(ctx, n, pod) }()
				return errors.Join(main(ctx, n, pod), <-other)
			}
		},
		"a quota of one lock": func(p *pods, main program) program {
			return p.asClient(&link.Caller{Quotas: []quorumlock.Quota{{Holds: 1}}}, main)
		},
		"no right to read the lock": func(p *pods, main program) program {
			return p.asClient(&link.Caller{Authorize: func(_ context.Context, verb, name string) error {
				if verb == "read" && name == "report"+cron.LockSuffix {
					return errors.New("not allowed")
				}
				return nil
			}}, main)
		},
	} {
		t.Run(name, func(t *testing.T) {
			withPods(t, func(t *testing.T, p *pods) {
				r := &runs{t: t, work: func(_ context.Context, planned time.Time) error {
					if !isScheduled(planned, 10*time.Second) {
						advanceTo(41)
					}
					return nil
				}}
				p.start(restrict(p, r.every(10*time.Second)), 1)
				advanceTo(15)
				require.Equal(t, api.RunSucceeded, p.mustRun(time.Time{}).Outcome)
				advanceTo(55)
				p.requireIdleJobLock()
				p.requireEachRunMadeOrOffered(r, 50)
			})
		})
	}
}

// A process may stop at each step of handing the job's lock to itself, between the runs that it catches up on.
func TestStopWhileCatchingUpFreesTheLockAndRepeatsNoRun(t *testing.T) {
	testenv.SkipSlow(t)
	const delay = 10 * time.Millisecond
	for name, stop := range map[string]func(*pods){
		"context":  func(p *pods) { p.stop(2) },
		"shutdown": func(p *pods) { assert.NoError(p.t, p.Node(2).Shutdown(p.t.Context())) },
	} {
		for after := time.Duration(0); after < 30*delay; after += 6 * delay {
			t.Run(fmt.Sprint(name, " after ", after), func(t *testing.T) {
				withPods(t, func(t *testing.T, p *pods) {
					ended := make(chan struct{})
					r := &runs{t: t, work: func(_ context.Context, planned time.Time) error {
						if !isScheduled(planned, 10*time.Second) {
							advanceTo(41)
							p.Delay(delay)
							close(ended)
						}
						return nil
					}}
					p.start(r.every(10*time.Second), 2)
					advanceTo(15)
					act(t, p.any(), RunJob, "name", "report", "number", p.number())
					p.start(r.every(10*time.Second), 1)
					<-ended
					pass(after)
					stop(p)
					advanceTo(47) // before a session would expire
					p.requireIdleJobLock()
					advanceTo(55)
					p.requireEachRunMadeOrOffered(r, 50)
				})
			})
		}
	}
}

// After a requested run, the pod hands the job's lock to its own session. It is cut off at each step of that.
func TestJobOutlastsACutAfterARequestedRun(t *testing.T) {
	testenv.SkipSlow(t)
	for after := 20 * time.Millisecond; after < 60*time.Millisecond; after += 2 * time.Millisecond {
		t.Run(fmt.Sprint(after), func(t *testing.T) {
			withPods(t, func(t *testing.T, p *pods) {
				ended := make(chan struct{}, 1)
				r := &runs{t: t, work: func(_ context.Context, planned time.Time) error {
					if !isScheduled(planned, time.Minute) {
						pass(5 * time.Second)
						ended <- struct{}{}
					}
					return nil
				}}
				p.Delay(5 * time.Millisecond)
				p.start(r.every(time.Minute), 3)
				advanceTo(10)
				act(t, p.any(), RunJob, "name", "report", "number", p.number())
				<-ended
				pass(after)
				p.Isolate(3)
				advanceTo(45)
				p.Heal()
				advanceTo(70)
				require.Contains(t, r.seconds(), 60)
			})
		})
	}
}
