package dashboard

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/dashboard/api"
	"github.com/quorumlock/quorumlock/election"
	"github.com/quorumlock/quorumlock/fencing"
	"github.com/quorumlock/quorumlock/internal/testing/testenv"
	"github.com/quorumlock/quorumlock/locktest"
)

// retriedAt60 returns a job whose run of second 60 fails once. Its retry sends its pod to retrier, and takes 3 s.
// The run of second 180 returns laterErr.
func retriedAt60(retrier chan<- uint64, laterErr error) program {
	var attempts atomic.Int32
	return func(ctx context.Context, n *quorumlock.Node, pod uint64) error {
		return election.Cron(ctx, n, "report", election.Every(time.Minute), func(ctx context.Context, planned time.Time, _ fencing.Token) error {
			switch {
			case planned.Equal(at(180)):
				return laterErr
			case !planned.Equal(at(60)):
				return nil
			case attempts.Add(1) == 1:
				pass(2 * time.Second)
				return errors.New("down")
			}
			retrier <- pod
			return workFor(ctx, 3*time.Second)
		}, election.AtLeastOnce())
	}
}

// The pod of the retry exits before another has copied its history, so the copy from before the retry is the newest again.
func TestRetryThatSucceedsInADeployIsNotOffered(t *testing.T) {
	testenv.SkipSlow(t)
	withPods(t, func(t *testing.T, p *pods) {
		retrier := make(chan uint64, 2)
		main := retriedAt60(retrier, errors.New("down again"))
		advanceTo(1)
		p.start(main)
		pod := <-retrier
		p.stop(pod)
		pass(2 * time.Second)
		p.start(main, pod)
		for _, second := range []int{100, 130} {
			advanceTo(second)
			job := p.job()
			require.Empty(t, job.Missed, "at %d", second)
			require.True(t, job.LastFailure.MadeUp)
			require.Empty(t, job.Trouble)
		}
		_, refusal := p.run(p.any(), p.job().NextRequest, at(60))
		require.Contains(t, refusal, "not among the job's missed runs")

		advanceTo(250) // a later failure has replaced the record of the retry
		require.Equal(t, []api.Runs{{First: at(180), Last: at(180)}}, p.job().Missed)
	})
}

func TestRetryWhosePodIsKilledAfterItsSuccessIsNotOffered(t *testing.T) {
	testenv.SkipSlow(t)
	for after := 5 * time.Millisecond; after < 100*time.Millisecond; after += 10 * time.Millisecond {
		t.Run(fmt.Sprint(after), func(t *testing.T) {
			withPods(t, func(t *testing.T, p *pods) {
				retrier := make(chan uint64, 2)
				p.Delay(5 * time.Millisecond)
				advanceTo(1)
				p.start(retriedAt60(retrier, nil))
				pod := <-retrier
				pass(3*time.Second + after)
				p.crash(pod)
				advanceTo(130)
				require.Empty(t, p.job().Missed)
			})
		})
	}
}

// startBesideCutOffPod lets pod 3 call Cron before second 60, while it is cut off. The other pods register the job after that
// second. It returns at second 66.
func startBesideCutOffPod(p *pods, r *runs, intervalOfPod3 time.Duration, opts ...election.Option) {
	advanceTo(55)
	p.Isolate(3)
	p.start(r.every(intervalOfPod3, opts...), 3)
	advanceTo(62)
	p.start(r.every(time.Minute, opts...), 1, 2)
	advanceTo(66)
}

func TestOlderPodDoesNotRepeatARunThatWasMadeUp(t *testing.T) {
	testenv.SkipSlow(t)
	for name, intervalOfPod3 := range map[string]time.Duration{"the same schedule": time.Minute, "another schedule": 30 * time.Second} {
		t.Run(name, func(t *testing.T) {
			withCluster(t, locktest.Config{Instances: 3}, func(t *testing.T, p *pods) {
				r := &runs{t: t}
				startBesideCutOffPod(p, r, intervalOfPod3)
				require.Equal(t, api.RunSucceeded, p.mustRun(at(60)).Outcome)
				p.Heal()
				advanceTo(89)
				require.Equal(t, []int{60}, r.seconds())
				require.Empty(t, p.job().Missed)
				advanceTo(130)
				require.Contains(t, r.seconds(), 120)
			})
		})
	}
}

// A deploy changes the schedule. Pod 3 is the first with the new one, but is cut off.
func TestOlderPodDoesNotOfferARunThatWasMadeUp(t *testing.T) {
	testenv.SkipSlow(t)
	t.Run("at most once", func(t *testing.T) { testOlderPodAfterAChange(t) })
	t.Run("at least once", func(t *testing.T) { testOlderPodAfterAChange(t, election.AtLeastOnce()) })
}

// runHourlyUntilSecond50 registers the job with another schedule than the tests use afterwards, and stops all pods.
func runHourlyUntilSecond50(t *testing.T, p *pods, opts ...election.Option) {
	advanceTo(1)
	p.start((&runs{t: t}).every(time.Hour, opts...))
	advanceTo(50)
	p.stop(1, 2, 3)
}

func testOlderPodAfterAChange(t *testing.T, opts ...election.Option) {
	withPods(t, func(t *testing.T, p *pods) {
		r := &runs{t: t}
		runHourlyUntilSecond50(t, p, opts...)
		startBesideCutOffPod(p, r, time.Minute, opts...)
		require.Equal(t, api.RunSucceeded, p.mustRun(at(60)).Outcome)
		p.Heal()
		advanceTo(110)
		require.Empty(t, p.job().Missed)
		advanceTo(130)
		require.Empty(t, p.job().Missed)
		require.Equal(t, []int{60, 120}, r.seconds())
	})
}

// A request for now makes nothing up, so it must leave the run to the pod that was cut off.
func TestRequestForNowLeavesAnOlderPodItsRun(t *testing.T) {
	testenv.SkipSlow(t)
	withCluster(t, locktest.Config{Instances: 3}, func(t *testing.T, p *pods) {
		r := &runs{t: t}
		startBesideCutOffPod(p, r, time.Minute)
		p.mustRun(time.Time{})
		p.Heal()
		advanceTo(110)
		require.Contains(t, r.seconds(), 60)
	})
}

func TestRunFromBeforeTheRegistrationCanBeRequestedUntilItSucceeds(t *testing.T) {
	testenv.SkipSlow(t)
	withCluster(t, locktest.Config{Instances: 3}, func(t *testing.T, p *pods) {
		var calls atomic.Int32
		r := &runs{t: t, work: func(context.Context, time.Time) error {
			if calls.Add(1) == 1 {
				return errors.New("down")
			}
			return nil
		}}
		advanceTo(62)
		p.start(r.every(time.Minute))
		advanceTo(66)
		require.Equal(t, api.RunFailed, p.mustRun(at(60)).Outcome)
		advanceTo(75)
		require.Equal(t, api.RunSucceeded, p.mustRun(at(60)).Outcome)
		advanceTo(85)
		require.Empty(t, p.job().Missed)
		require.Empty(t, p.job().Trouble)
		advanceTo(130)
		require.Equal(t, []int{60, 60, 120}, r.seconds())
		require.Empty(t, p.job().Trouble)
	})
}

// A deploy raises the deadline, and so the new pod makes a run that was skipped.
func TestSkippedRunThatSucceedsIsNotOffered(t *testing.T) {
	testenv.SkipSlow(t)
	withPods(t, func(t *testing.T, p *pods) {
		r := &runs{t: t}
		withDeadline := func(d time.Duration) program {
			return r.every(time.Minute, election.AtLeastOnce(), election.StartingDeadline(d))
		}
		advanceTo(10)
		p.start(withDeadline(5 * time.Second))
		advanceTo(110)
		p.stop(1, 2, 3)
		advanceTo(130)
		p.start(withDeadline(5*time.Second), 1, 2)
		advanceTo(135)
		require.Equal(t, []api.Runs{{First: at(120), Last: at(120)}}, p.job().Missed)
		p.start(withDeadline(50*time.Second), 3)
		advanceTo(190)
		require.Equal(t, []int{60, 120, 180}, r.seconds())
		require.Empty(t, p.job().Missed)
	})
}

// A deploy removes AtLeastOnce, so no process records that the last old pod was killed in a retry.
func TestKilledRetryStaysOnOffer(t *testing.T) {
	testenv.SkipSlow(t)
	withPods(t, func(t *testing.T, p *pods) {
		retrier := make(chan uint64, 1)
		advanceTo(1)
		p.start(retriedAt60(retrier, nil), 3)
		<-retrier
		p.start((&runs{t: t}).every(time.Minute), 1, 2)
		pass(2 * time.Second)
		p.crash(3)
		for _, second := range []int{110, 130} {
			advanceTo(second)
			job := p.job()
			require.Equal(t, []api.Runs{{First: at(60), Last: at(60), MayHaveRun: true}}, job.Missed, "at %d", second)
			require.False(t, job.LastFailure.MadeUp)
		}
	})
}

func TestDeathInALaterRunKeepsAnOfferCertain(t *testing.T) {
	testenv.SkipSlow(t)
	withPods(t, func(t *testing.T, p *pods) {
		dying := make(chan uint64, 1)
		advanceTo(1)
		p.start(func(ctx context.Context, n *quorumlock.Node, pod uint64) error {
			return election.Cron(ctx, n, "report", election.Every(time.Minute), func(ctx context.Context, planned time.Time, _ fencing.Token) error {
				switch {
				case planned.Equal(at(60)):
					return errors.New("down")
				case planned.Equal(at(180)):
					dying <- pod
					return workFor(ctx, time.Hour)
				}
				return nil
			}, election.AtLeastOnce(), election.MaxAttempts(1))
		})
		pod := <-dying
		pass(time.Second)
		p.crash(pod)
		advanceTo(230)
		require.Equal(t, []api.Runs{{First: at(60), Last: at(60)}, {First: at(180), Last: at(180), MayHaveRun: true}}, p.job().Missed)
	})
}

// changeScheduleInAnOutage leaves an at-least-once job with the runs of seconds 60 to 180 on offer, and unclaimed. It starts
// the new schedule in pod 3, and returns its program at second 195.
func changeScheduleInAnOutage(p *pods, r *runs) program {
	runHourlyUntilSecond50(r.t, p, election.AtLeastOnce())
	advanceTo(190)
	main := r.every(time.Minute, election.AtLeastOnce())
	p.start(main, 3)
	advanceTo(195)
	return main
}

func TestFailedMakeUpOfAnUnclaimedRunGetsNoRetry(t *testing.T) {
	testenv.SkipSlow(t)
	withPods(t, func(t *testing.T, p *pods) {
		r := &runs{t: t, work: func(context.Context, time.Time) error { return errors.New("down") }}
		p.start(changeScheduleInAnOutage(p, r), 1, 2)
		require.Equal(t, api.RunFailed, p.mustRun(at(60)).Outcome)
		advanceTo(215)
		require.Equal(t, []int{60}, r.seconds())

		require.Equal(t, api.RunFailed, p.mustRun(at(60)).Outcome, "the run stays on offer")
		advanceTo(235)
		require.Equal(t, []int{60, 60}, r.seconds())
		advanceTo(250)
		require.Equal(t, []int{60, 60, 240, 240}, r.seconds()[:4], "the next scheduled run gets its retries")
	})
}

func TestInterruptedMakeUpOfAnUnclaimedRunGetsNoRetry(t *testing.T) {
	testenv.SkipSlow(t)
	withPods(t, func(t *testing.T, p *pods) {
		r := &runs{t: t, work: func(ctx context.Context, _ time.Time) error { return workFor(ctx, 5*time.Second) }}
		main := changeScheduleInAnOutage(p, r)
		act(t, p.any(), RunJob, "name", "report", "number", p.number(), "planned", at(60).Format(time.RFC3339))
		p.start(main, 1)
		pass(time.Second)
		p.crash(3)
		advanceTo(235)
		require.Equal(t, []int{60}, r.seconds())
		require.Equal(t, api.RunUnknown, p.job().Request.Outcome)
	})
}
