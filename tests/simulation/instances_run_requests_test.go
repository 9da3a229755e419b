package simulation

import (
	"context"
	"errors"
	"log/slog"
	"net/url"
	"slices"
	"strconv"
	"time"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/dashboard/api"
	"github.com/quorumlock/quorumlock/internal/work"
)

// This file has the operator's requests for runs of the jobs, and the runs that come of them.

// briefPeriod is the shortest time between two planned times of a brief job.
const briefPeriod = 3 * time.Second

// A RunRequest is what the operator has asked for, after one look at a job. Its index in the job is its reason.
type RunRequest struct {
	At         moment // of the look
	Number     int
	Planned    moment // 0 for a run now
	IsOffered  bool   // the look has shown Planned as missed
	MayHaveRun bool   // and with that mark
	Copies     int    // that a pod has accepted
	IsRefused  bool   // by the process that has claimed it
}

// A RequestedRun is a call of a job's function for a request.
type RequestedRun struct {
	CronAttempt
	Request int // an index of CronJob.Requests
}

// planBriefJobs adds jobs whose scheduled runs end long before the next planned time. Only a requested run can delay those.
func (w *fleet) planBriefJobs(whole func(moment) moment) {
	d := newDice(w.Seed, "brief jobs")
	for _, j := range []*CronJob{
		{Name: "brief/false"},
		{Name: "brief/true", AtLeastOnce: true},
		{Name: "brief/limited", AtLeastOnce: true, MaxAttempts: 1, Deadline: w.TTL},
	} {
		j.IsBrief, j.TakesRequests = true, true
		for at := w.TTL; at < w.Span; at += briefPeriod + d.upTo(briefPeriod) {
			j.Planned = append(j.Planned, whole(at))
		}
		w.history.CronJobs = append(w.history.CronJobs, j)
	}
}

// requestRuns looks at a job now and then, and requests a run. It does not wait for the outcome.
func (w *fleet) requestRuns(j *CronJob) {
	d := newDice(w.Seed, "requests for "+j.Name)
	for pause(w.ctx, d.upTo(pick(d, w.Election, w.TTL, w.TTL))) && !w.over() {
		var shown api.Job
		lookedAt, l := w.now(), w.anyLiving(d, kindInstance)
		if l == nil || !w.askDashboard(l, "job.json?name="+url.QueryEscape(j.Name), nil, &shown) || shown.NextRequest == 0 {
			continue
		}
		request := w.drawRequest(d.fork(), j, &shown)
		request.At = lookedAt
		var index int
		w.note(func() { index, j.Requests = len(j.Requests), append(j.Requests, request) })
		for repeat := range 1 + d.IntN(4) {
			own := d.fork()
			w.background.Go(func() {
				if repeat == 0 || pause(w.ctx, own.upTo(pick(own, 10*time.Millisecond, w.Election, 3*w.TTL))) {
					w.sendRequest(own, j, index, request)
				}
			})
		}
	}
}

// drawRequest chooses a run now, a missed run, or any past run, which may have succeeded.
func (w *fleet) drawRequest(d dice, j *CronJob, shown *api.Job) *RunRequest {
	var past, offered []*RunRequest
	lastClaimed, _ := strconv.ParseInt(shown.Tick, 10, 64) // the dashboard takes no tick of the simulated year for a time
	for _, planned := range j.Planned {
		request, at := &RunRequest{Number: shown.NextRequest, Planned: planned}, w.start.Add(planned)
		if i := slices.IndexFunc(shown.Missed, func(r api.Runs) bool { return !at.Before(r.First) && !at.After(r.Last) }); i >= 0 {
			request.IsOffered, request.MayHaveRun = true, shown.Missed[i].MayHaveRun
			offered = append(offered, request)
		} else if at.UnixMilli() < lastClaimed && !w.isRequested(j, planned, shown) { // the outcome of these cannot change
			past = append(past, request)
		}
	}
	if choice := pick(d, nil, offered, past); len(choice) > 0 {
		return pick(d, choice...)
	}
	return &RunRequest{Number: shown.NextRequest}
}

// isRequested reports whether the run in progress may be for a planned time. Its end may offer that time again.
func (w *fleet) isRequested(j *CronJob, planned moment, shown *api.Job) bool {
	return shown.Request != nil && shown.Request.Outcome == api.RunRunning && slices.ContainsFunc(read(w.world, &j.Requests), func(r *RunRequest) bool {
		return r.Number == shown.Request.Number && r.Planned == planned
	})
}

// sendRequest sends one copy to any pod. Some copies skip the checks of the dashboard, as if its pod had stalled after them.
// The process that claims a request must check it again.
func (w *fleet) sendRequest(d dice, j *CronJob, index int, r *RunRequest) {
	l := w.anyLiving(d, kindInstance)
	if l == nil {
		return
	}
	sent := work.RunRequest{Number: r.Number, Reason: strconv.Itoa(index)}
	fields := map[string]string{"name": j.Name, "number": strconv.Itoa(r.Number), "by": "operator", "reason": sent.Reason}
	if planned := w.start.Add(r.Planned); r.Planned != 0 {
		sent.Planned, fields["planned"] = planned.UnixMilli(), planned.Format(time.RFC3339Nano)
	}
	var isAccepted bool
	if d.chance(.5) {
		isAccepted = w.askDashboard(l, "run-job", fields, new(api.Done))
	} else {
		ctx, cancel := context.WithTimeout(l.ctx, w.TTL)
		defer cancel()
		isAccepted = l.node.Admin().RequestYield(ctx, work.OfSchedule.Lock(j.Name), quorumlock.Audit{By: "operator", Reason: sent.Encode()}) == nil
	}
	if isAccepted {
		w.note(func() { r.Copies++ })
	}
}

// A requestLog is the log handler for one request in one process. Only the log tells a job for which request it is called.
type requestLog struct {
	*cronCaller
	request int
}

func (c *cronCaller) WithAttrs(attrs []slog.Attr) slog.Handler {
	i := slices.IndexFunc(attrs, func(a slog.Attr) bool { return a.Key == "reason" })
	if i < 0 {
		return c
	}
	request, err := strconv.Atoi(attrs[i].Value.String())
	if err != nil {
		c.surprise("%s: %s has a request that nobody has sent: %v", c.life.Name, c.job.Name, attrs)
	}
	return requestLog{c, request}
}

func (l requestLog) Handle(_ context.Context, record slog.Record) error {
	l.note(func() {
		switch l.serving = nil; record.Message {
		case "requested run began":
			l.serving = &l.request
		case "requested run refused":
			l.job.Requests[l.request].IsRefused = true
		}
	})
	return nil
}

// servedRequest returns the request for which the job is being called, or nil.
func (c *cronCaller) servedRequest() *int {
	if c.has(onCall) {
		pause(c.ctx, time.Nanosecond) // the log has a goroutine of its own, which is idle once simulated time has passed
	}
	return read(c.world, &c.serving)
}

// runOnRequest is short or outlasts several planned times, and may fail.
func (c *cronCaller) runOnRequest(ctx context.Context, run *RequestedRun) error {
	var asked moment
	c.note(func() {
		c.job.RequestedRuns = append(c.job.RequestedRuns, run)
		asked = c.job.Requests[run.Request].Planned
	})
	if isPlanned := slices.Contains(c.job.Planned, run.Planned); asked == 0 && isPlanned || asked != 0 && asked != run.Planned {
		c.surprise("%s: %s has the wrong time in %+v", c.life.Name, c.job.Name, *run)
	}
	c.work(ctx, &run.CronAttempt, c.dice.upTo(pick(c.dice, time.Second, time.Second, 5*briefPeriod)))
	if ctx.Err() != nil || c.dice.chance(.25) {
		return errors.New("the requested run has failed")
	}
	c.note(func() { run.Succeeded = true })
	return nil
}
