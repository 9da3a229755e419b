package simulation

import (
	"bytes"
	"context"
	"encoding/json"
	"net/http"
	"net/http/httptest"
	"slices"
	"testing"
	"time"

	"github.com/quorumlock/quorumlock/dashboard"
	"github.com/quorumlock/quorumlock/internal/testing/testenv"
)

// onCall is on if an operator requests runs of the jobs and moves of the keys, for as long as the events last.
const onCall feature = "on call"

// onCallEvents has what the seeds play. The first has no fault, so nothing excuses a skipped run or a key that stays.
var onCallEvents = [][]feature{
	{},
	{shutdownInClaim, cutInClaim, shutdownInClaim},
	{rollingUpdate, crashSome, cut, freeze},
	{cut, crashVoters, rollingUpdate},
}

func TestInstancesWithAnOperatorOnCall(t *testing.T) {
	besideSimulatedLogs(t)
	simulate(t, testenv.Sized(t, len(onCallEvents), 1), playInstances, newOnCallPlan,
		ranNow, madeUpRun, requestRepeated, requestRefused, caughtUp, movedOnRequest, string(cutInClaim), string(shutdownInClaim))
}

func newOnCallPlan(seed uint64) *Plan {
	d := newDice(seed, "plan of an operator on call")
	p := &Plan{Seed: seed, Replicas: pick(d, 3, 3, 4), Groups: 1, Election: time.Second, TTL: 10 * time.Second,
		Features: []feature{discovery, strictTier, onCall}}
	p.chooseNames(d)
	next := 30 * time.Second
	for _, kind := range onCallEvents[(seed-1)%uint64(len(onCallEvents))] {
		e := Event{Kind: kind, At: next, For: d.upTo(2 * p.TTL), Seed: d.Uint64()}
		p.Features, p.Events = append(p.Features, kind), append(p.Events, e)
		next += e.For + d.upTo(p.TTL)
		if slices.Contains(claimFaults, kind) { // they share a trap, and each needs a cluster that claims requests
			next += 2 * p.TTL
		}
	}
	if len(p.Events) == 0 { // after a fault, the wait until the balance is due would take long
		p.Features = append(p.Features, fullMinute)
	}
	p.Span = max(next+25*time.Second, 90*time.Second)
	return p
}

// addOperator adds an operator to some plans. It has dice of its own, so the rest of a seed's plan stays the same.
func (p *Plan) addOperator() *Plan {
	if newDice(p.Seed, "on call").chance(.5) {
		p.Features = append(p.Features, onCall)
	}
	return p
}

// startRequests starts the operator. A frozen pod may keep a request waiting, so the run does not wait for the operator.
func (w *fleet) startRequests() {
	w.background.Go(w.requestMoves)
	for _, j := range w.history.CronJobs {
		if j.TakesRequests {
			w.background.Go(func() { w.requestRuns(j) })
		}
	}
}

// askDashboard sends a request to the dashboard of a pod, and reports whether that has accepted it. Without fields, it is a GET.
func (w *fleet) askDashboard(l *life, route string, fields map[string]string, response any) bool {
	l.dashboardOnce.Do(func() {
		l.dashboard = dashboard.New(l.node, dashboard.Options{Authorize: func(*http.Request, dashboard.Action) error { return nil }})
	})
	ctx, cancel := context.WithTimeout(l.ctx, w.TTL)
	defer cancel()
	request := httptest.NewRequestWithContext(ctx, http.MethodGet, "http://localhost/"+route, nil)
	if fields != nil {
		body, _ := json.Marshal(fields) // strings cannot fail
		request = httptest.NewRequestWithContext(ctx, http.MethodPost, "http://localhost/"+route, bytes.NewReader(body))
		request.Header.Set("Content-Type", "application/json")
	}
	recorder := httptest.NewRecorder()
	l.dashboard.ServeHTTP(recorder, request)
	if recorder.Code != http.StatusOK && recorder.Code != http.StatusAccepted {
		w.logf("%s responds to %s %v with %d: %s", l.Name, route, fields, recorder.Code, recorder.Body)
		return false
	}
	if err := json.Unmarshal(recorder.Body.Bytes(), response); err != nil {
		w.surprise("%s responds to %s with %q: %v", l.Name, route, recorder.Body, err)
		return false
	}
	return true
}
