package dashboard

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock/dashboard/api"
)

func TestDeployInARequestedRunKeepsItsErrorAndTheMissedRuns(t *testing.T) {
	withPods(t, func(t *testing.T, p *pods) {
		r := &runs{t: t, work: func(ctx context.Context, planned time.Time) error {
			if planned.Equal(at(180)) {
				return workFor(ctx, time.Hour)
			}
			return nil
		}}
		missRuns(p, r)
		_, done, _ := act(t, p.any(), RunJob, "name", "report", "number", p.number(), "planned", at(180).Format(time.RFC3339))
		for _, id := range p.Replicas() {
			if ownerOf(id) == done.Run.Owner {
				p.stop(id)
			}
		}
		pass(5 * time.Second)
		j := p.job()
		require.Equal(t, api.RunFailed, j.Request.Outcome)
		require.Contains(t, j.Request.Error, "as in a shutdown")
		require.Equal(t, []api.Runs{{First: at(120), Last: at(240)}}, j.Missed)
	})
}

func TestHistoryOfAnEarlierRecordDoesNotReplaceTheNewOne(t *testing.T) {
	withPods(t, func(t *testing.T, p *pods) {
		r := &runs{t: t, work: func(_ context.Context, planned time.Time) error {
			if planned.Before(at(35)) || planned.Equal(at(60)) {
				return errors.New("down")
			}
			return nil
		}}
		main := r.every(10 * time.Second)
		p.start(main)
		advanceTo(35)
		p.Isolate(3)
		p.stop(1, 2)
		advanceTo(52)
		require.NoError(t, p.Node(1).Admin().ForgetJob(t.Context(), "report"))
		p.start(main, 1, 2)
		advanceTo(75)
		p.Heal()
		advanceTo(105)
		require.Contains(t, p.job().Missed, api.Runs{First: at(60), Last: at(60)})
	})
}

func TestRequestsWorkAfterTheirNumbersHaveOutrunTheClock(t *testing.T) {
	withPods(t, func(t *testing.T, p *pods) {
		advanceTo(1)
		p.start((&runs{t: t}).every(time.Minute))
		advanceTo(2)
		for range 70 {
			p.mustRun(time.Time{})
		}
		require.NoError(t, p.Node(1).Admin().ForgetJob(t.Context(), "report"))
		advanceTo(130)
		require.Equal(t, api.RunSucceeded, p.mustRun(time.Time{}).Outcome)
	})
}
