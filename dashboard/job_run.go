package dashboard

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/dashboard/api"
	"github.com/quorumlock/quorumlock/internal/work"
)

// runTimeout is how long one request for a run waits for the outcome. A program then repeats its request.
const runTimeout = 3 * time.Second

// runFields are the fields that the action RunJob accepts.
var runFields = []string{"name", "number", "planned", "by", "reason", csrfField}

// parseRun parses the fields of the action RunJob.
func parseRun(fields map[string]string) (number int, planned time.Time, err error) {
	for key := range fields { // a misspelt "planned" must not run the job for now
		if !slices.Contains(runFields, key) {
			return 0, planned, badRequest("The field %.64q is unknown. A run takes name, number, by, reason and optionally planned.", key)
		}
	}
	number, err = strconv.Atoi(fields["number"])
	if err != nil || number < 1 {
		return 0, planned, badRequest("number must be the job's nextRequest from job.json, not %.64q. It keeps a repeated request from starting a second run.", fields["number"])
	}
	text, isGiven := fields["planned"]
	if isGiven {
		planned, err = parsePlanned(text)
	}
	return number, planned, err
}

// parsePlanned parses a planned time, as the JSON or the pages show it.
func parsePlanned(text string) (time.Time, error) {
	text = strings.TrimSpace(text)
	for _, layout := range []string{time.RFC3339, dateTimeLayout} {
		if planned, err := time.Parse(layout, text); err == nil && planned.UnixMilli() > 0 {
			return planned.UTC(), nil
		}
	}
	return time.Time{}, badRequest("planned must be a time with its zone, such as 2027-01-09T04:00:00Z, not %.64q.", text)
}

func conflict(format string, args ...any) error {
	return &httpError{http.StatusConflict, fmt.Sprintf(format, args...)}
}

// runJob requests a run unless a process has claimed the request already, and waits a little for the outcome.
func (h *handler) runJob(ctx context.Context, a Action) (done api.Done, err error) {
	number := a.number
	j, err := h.readJob(ctx, a.Name)
	if err != nil {
		h.logAction(a, err)
		return done, err
	}
	if isRepeat := j.Request != nil && j.Request.Number == number; !isRepeat {
		err = h.requestRun(ctx, a.shortened(), &j)
		h.logAction(a, err)
	}
	if err == nil {
		err = poll(ctx, runTimeout, func(ctx context.Context) (_ bool, err error) {
			j, err = h.readJob(ctx, a.Name)
			return j.Request != nil && j.Request.Number >= number && j.Request.Outcome != api.RunRunning, err
		})
	}
	switch run := j.Request; {
	case err != nil:
		return done, err
	case run == nil || run.Number < number:
		return api.Done{Waiting: "no process has taken the request yet: it waits for the job's lock"}, nil
	case run.Number > number:
		return done, errLaterRequest(number)
	case !run.Planned.IsZero() && (run.MakesUp != !a.Planned.IsZero() || run.MakesUp && !run.Planned.Equal(a.Planned)):
		return done, conflict("Another request came first, by %q, so this one has started no run. Read the job again.", run.By)
	case run.Outcome == api.RunRunning:
		return api.Done{Waiting: "the run is in progress", Run: run}, nil
	default:
		return api.Done{Done: string(RunJob), Run: run}, nil
	}
}

func errLaterRequest(number int) error {
	return conflict("The request %d is out of date, and starts no run now. A later request has followed it, or the job was registered again. "+
		"If it has started a run before, the log has the outcome.", number)
}

// requestRun sends a request to the processes of a job. The one that claims it checks it again.
func (h *handler) requestRun(ctx context.Context, a Action, j *job) error {
	number := a.number
	errUnscheduled := conflict("No process takes requests for this job. That needs a call of election.Cron, in this release of quorumlock.")
	switch {
	case j.Processes == 0:
		return errUnscheduled
	case number < j.NextRequest:
		return errLaterRequest(number)
	case number > j.NextRequest:
		return conflict("The job's next request has the number %d, not %d. Read the job again.", j.NextRequest, number)
	case !a.Planned.IsZero() && !j.offers(a.Planned):
		return conflict("%s is not among the job's missed runs. %s", a.Planned.Format(time.RFC3339Nano), j.whyNotOffered(a.Planned))
	}
	request := work.RunRequest{Number: number, Planned: max(a.Planned.UnixMilli(), 0), Reason: a.Reason}
	err := h.node.Admin().RequestYield(ctx, work.OfSchedule.Lock(a.Name), quorumlock.Audit{By: a.By, Reason: request.Encode()})
	if errors.Is(err, quorumlock.ErrNotHeld) {
		return errUnscheduled
	}
	return err
}

// whyNotOffered explains why an operator may not request the run of a planned time.
func (j *job) whyNotOffered(planned time.Time) string {
	switch last := j.Request; {
	case planned.After(time.Now()):
		return "It is in the future. Check the time zone."
	case last != nil && last.MakesUp && last.Planned.Equal(planned) && last.Outcome != api.RunRefused:
		return fmt.Sprintf("The last request was for this time, and its outcome is: %s.", last.Outcome)
	default:
		return "It has run, was never planned, or is no longer remembered. Compare it with the times that the job lists."
	}
}
