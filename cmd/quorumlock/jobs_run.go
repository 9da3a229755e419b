package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"strconv"
	"time"

	"github.com/quorumlock/quorumlock/dashboard/api"
	"github.com/quorumlock/quorumlock/internal/typed"
)

// runPollInterval is the pause before "jobs run" asks again, when it follows a run or has got no answer.
const runPollInterval = time.Second

// unknownRunAdvice explains the outcome api.RunUnknown.
const unknownRunAdvice = "Its process was shut down, died or lost the lock during the run.\n" +
	"Check in your data how much of the work was done, before you run it again."

// A runRequest is one invocation of "quorumlock jobs run".
type runRequest struct {
	t       *tool
	name    string
	planned time.Time // the missed time to make up; zero for a run now

	mayHappen   bool   // a process may have the request
	lastProblem string // printed already
}

// runJob implements "quorumlock jobs run". fields are those that the flags and the arguments give.
func (t *tool) runJob(ctx context.Context, fields map[string]string, planned string, wait time.Duration) error {
	r := &runRequest{t: t, name: fields["name"]}
	if isGiven(t.flags, "planned") { // even if it is empty: a script's unset variable must not start a run for now
		var err error
		if r.planned, err = time.Parse(time.RFC3339, typed.Value(planned)); err != nil || r.planned.IsZero() {
			return fmt.Errorf("%w: -planned must be a time such as 2027-01-31T02:00:00Z; quorumlock job %s lists the missed times",
				errUsage, asArgument(r.name))
		}
		fields["planned"] = formatTime(r.planned)
	}
	if err := checkWait(wait); err != nil {
		return err
	}
	if wait > 0 {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeoutCause(ctx, wait, fmt.Errorf("there is no outcome after %v", wait))
		defer cancel()
	}
	run, err := r.obtain(ctx, fields)
	if err != nil && ctx.Err() != nil {
		err = context.Cause(ctx)
	}
	switch {
	case err == nil:
		return r.report(run)
	case r.mayHappen:
		return fmt.Errorf("%w. The run may still happen, or may have happened. Before you request another, check with: quorumlock job %s",
			err, asArgument(r.name))
	}
	return fmt.Errorf("no run was started: %w", err)
}

// obtain starts a run or finds an equal one, and returns it with its outcome.
func (r *runRequest) obtain(ctx context.Context, fields map[string]string) (*api.RequestedRun, error) {
	j, err := r.readJob(ctx)
	if err != nil {
		return nil, adviseOnJob(r.name, err, err)
	}
	if r.matches(j.Request) && j.Request.Outcome == api.RunRunning {
		return r.follow(ctx, j.Request)
	}
	fields["number"] = strconv.Itoa(j.NextRequest)
	run, err := r.submit(ctx, fields)
	if responseStatus(err) == http.StatusConflict {
		// Another operator may have asked for the same run at the same moment.
		if now, readErr := r.readJob(ctx); readErr == nil && r.matches(now.Request) && now.Request.Number == j.NextRequest {
			return r.follow(ctx, now.Request)
		}
	}
	return run, err
}

func (r *runRequest) readJob(ctx context.Context) (api.Job, error) {
	return readCurrent[api.Job](ctx, r.t, "job.json", r.name)
}

// matches reports whether run does the work that this request asks for.
func (r *runRequest) matches(run *api.RequestedRun) bool {
	if r.planned.IsZero() {
		return run != nil && !run.MakesUp
	}
	return run != nil && run.MakesUp && run.Planned.Equal(r.planned)
}

// submit repeats the request until it has an outcome. That is safe after any failure, because a number starts at most one run.
func (r *runRequest) submit(ctx context.Context, fields map[string]string) (*api.RequestedRun, error) {
	for {
		result, err := r.t.performAction(ctx, runJobAction, fields)
		// Only a bare rejection is certain. An error that wraps one also tells of progress, or of a pod that gave no answer.
		_, isRejected := err.(permanentError)
		r.mayHappen = r.mayHappen || !isRejected
		switch {
		case err == nil && result.Run == nil:
			return nil, errors.New("the dashboard has reported no outcome")
		case err == nil:
			return result.Run, nil
		}
		if err := r.outlast(ctx, err); err != nil {
			return nil, err
		}
	}
}

// follow waits for the outcome of a run that another request has started.
func (r *runRequest) follow(ctx context.Context, run *api.RequestedRun) (*api.RequestedRun, error) {
	r.mayHappen = true
	fmt.Fprintf(r.t.errOut, "%s has requested such a run already. Following it, and starting no second run.\n", api.Printable(cmp.Or(run.By, "Somebody")))
	for run.Outcome == api.RunRunning {
		j, err := r.readJob(ctx)
		if err == nil {
			if j.Request == nil || j.Request.Number != run.Number {
				return nil, errors.New("the job no longer has the record of that run")
			}
			if run = j.Request; run.Outcome != api.RunRunning {
				break
			}
		}
		if err := r.outlast(ctx, err); err != nil {
			return nil, err
		}
	}
	return run, nil
}

// outlast pauses before the next try, so that the command survives the restart of a pod. It returns an error if trying
// again is of no use. problem may be nil.
func (r *runRequest) outlast(ctx context.Context, problem error) error {
	if isPermanent(problem) {
		return problem
	}
	if problem != nil && ctx.Err() == nil && problem.Error() != r.lastProblem {
		r.lastProblem = problem.Error()
		fmt.Fprintln(r.t.errOut, "trying again:", api.Printable(r.lastProblem))
	}
	return pause(ctx, runPollInterval)
}

// report prints the outcome, and returns an error unless the run has succeeded.
func (r *runRequest) report(run *api.RequestedRun) error {
	text := api.Printable(joinKnown(", ", run.Outcome+": the run of "+shellQuote(r.name), formatRun(run))) + "\n"
	if run.Error != "" {
		text += "error: " + api.Printable(truncate(run.Error)) + "\n"
	}
	switch run.Outcome {
	case api.RunRefused:
		text += "The job's function was not called.\n"
	case api.RunFailed:
		text += "The run gets no retry.\n"
	case api.RunUnknown:
		text += unknownRunAdvice + "\n"
	}
	err := r.t.printResult(api.Done{Done: runJobAction.path, Run: run}, text)
	if err == nil && run.Outcome != api.RunSucceeded {
		return &exitError{exitFailed, nil}
	}
	return err
}
