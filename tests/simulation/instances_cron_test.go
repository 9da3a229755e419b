package simulation

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"time"

	"github.com/quorumlock/quorumlock/election"
	"github.com/quorumlock/quorumlock/fencing"
)

// A CronJob is a job for which every process calls election.Cron.
type CronJob struct {
	Name         string
	AtLeastOnce  bool
	MaxAttempts  int // 0 unless the job has the options MaxAttempts, StartingDeadline and Drain
	Deadline     time.Duration
	IsNotAwaited bool   // a process calls Shutdown while its call of election.Cron goes on
	DelayedUntil moment // the end of the longest backoff after deaths that a process has logged
	Planned      []moment
	Final        moment // the last run that was due when the events had ended
	Attempts     []*CronAttempt
	Reports      []CronReport
	Stuck        []string // the lives whose call of election.Cron has neither planned nor returned after the events

	IsBrief       bool // its scheduled runs end long before the next planned time
	TakesRequests bool // from an operator on call
	Requests      []*RunRequest
	RequestedRuns []*RequestedRun // Attempts has only the scheduled ones

	calls []*cronCaller // of election.Cron, until they return
}

// A CronAttempt is a call of a job's function, which relied on the lock from From until Until.
type CronAttempt struct {
	Life                 string
	Planned, From, Until moment
	Token                fencing.Token
	Succeeded            bool
	Order                int           // among the scheduled and the requested runs of its job
	Late                 time.Duration // at From, by the true time or the process's clock, whichever is earlier
}

// A CronReport is a log record of failed or skipped runs.
type CronReport struct {
	Began           moment // of the call of election.Cron
	Life            string
	At, First, Last moment
	Attempt         int64 // the number of a failed attempt
	IsDeath         bool  // another process has found the attempt without an outcome
	IsShutdown      bool  // the attempt's own process has ended its hold with Shutdown or Close
	IsSkip          bool
	IsUnknown       bool          // a skip that raises no alert
	Lead            time.Duration // by which its clock is ahead, if it is the only voter and knows no better time
}

func (j *CronJob) hasSucceeded(planned moment) bool {
	return slices.ContainsFunc(j.Attempts, func(a *CronAttempt) bool { return a.Planned == planned && a.Succeeded })
}

func (j *CronJob) isReported(planned moment) bool {
	return slices.ContainsFunc(j.Reports, func(r CronReport) bool { return r.First <= planned && planned <= r.Last })
}

// isFinished reports whether the final run, or a later one, has had what its job promises.
func (j *CronJob) isFinished() bool {
	mayGiveUp := !j.AtLeastOnce || j.MaxAttempts > 0
	return slices.ContainsFunc(j.Planned, func(planned moment) bool {
		return planned >= j.Final && (j.hasSucceeded(planned) || mayGiveUp && j.isReported(planned))
	})
}

// silentSince returns the running lives whose call of election.Cron has not asked its schedule since a moment.
func (j *CronJob) silentSince(m moment) (lives []string) {
	for _, c := range j.calls {
		if c.askedAt < m && c.life.Ended == 0 && c.life.ctx.Err() == nil {
			lives = append(lives, c.life.Name)
		}
	}
	return lives
}

// planCronJobs gives each promise a job that runs throughout, and one whose only run falls into an event.
func (w *fleet) planCronJobs() {
	d := newDice(w.Seed, "cron")
	whole := func(m moment) moment { return w.start.Add(m).Truncate(time.Millisecond).Sub(w.start) }
	for _, atLeastOnce := range []bool{false, true} {
		periodic := &CronJob{Name: fmt.Sprint("periodic/", atLeastOnce), AtLeastOnce: atLeastOnce, TakesRequests: true}
		for at := w.TTL/2 + d.upTo(w.TTL); at < min(w.Span, time.Hour); at += w.TTL/2 + d.upTo(2*w.TTL) {
			periodic.Planned = append(periodic.Planned, whole(at))
		}
		w.history.CronJobs = append(w.history.CronJobs, periodic)
		if len(w.Events) > 0 && !w.has(kubernetes) { // a Deployment's events have no fixed times
			at := max(pick(d, w.Events...).At+pick(d, -d.upTo(2*time.Second), d.upTo(2*w.TTL)), w.TTL/2)
			w.history.CronJobs = append(w.history.CronJobs, &CronJob{Name: fmt.Sprint("single/", atLeastOnce), AtLeastOnce: atLeastOnce, Planned: []moment{whole(at)}})
		}
	}
	limited := &CronJob{Name: "limited", AtLeastOnce: true, MaxAttempts: 2, Deadline: max(w.TTL, time.Second), Planned: w.history.CronJobs[0].Planned}
	w.history.CronJobs = append(w.history.CronJobs, limited)
	if w.has(onCall) {
		w.planBriefJobs(whole)
	}
	for _, j := range w.history.CronJobs {
		j.IsNotAwaited = j.AtLeastOnce && d.chance(.5)
	}
}

// awaitCronJobs leaves time for the longest backoff, after a dead holder's session has expired.
func (w *fleet) awaitCronJobs() {
	for _, j := range w.history.CronJobs {
		if due, _ := slices.BinarySearch(j.Planned, w.now()); due > 0 {
			j.Final = j.Planned[due-1]
		}
	}
	start := w.now()
	isAwaited := func(j *CronJob) bool {
		isPending := !j.isFinished() || len(j.silentSince(start)) > 0
		return isPending && w.now() < max(start, j.DelayedUntil)+3*time.Minute
	}
	w.await(time.Hour+3*time.Minute, func() (done bool) {
		w.note(func() {
			done = !slices.ContainsFunc(w.history.CronJobs, isAwaited)
		})
		return done
	})
	w.note(func() {
		for _, j := range w.history.CronJobs {
			j.Stuck = j.silentSince(start)
		}
	})
}

func (w *fleet) startCronJobs(l *life) {
	for _, j := range w.history.CronJobs {
		c := &cronCaller{worker: w.newWorker(l, newDice(w.Seed, l.Name+j.Name)), onNext: func() { w.watchForClaim(l, j) }, job: j, began: w.now()}
		if j.IsNotAwaited {
			w.background.Go(func() { c.call(w.ctx) })
		} else {
			l.jobs.Go(func() { c.call(l.ctx) })
		}
	}
}

// A cronCaller is the schedule, the function and the log handler of one call of election.Cron.
type cronCaller struct {
	*worker
	onNext  func()
	job     *CronJob
	began   moment
	askedAt moment // of the latest call of Next
	serving *int   // the request for which the job is called, or nil
}

func (c *cronCaller) call(ctx context.Context) {
	opts := []election.Option{election.Logger(slog.New(c))}
	if c.job.AtLeastOnce {
		opts = append(opts, election.AtLeastOnce())
	}
	if c.job.MaxAttempts > 0 {
		opts = append(opts, election.MaxAttempts(c.job.MaxAttempts), election.StartingDeadline(c.job.Deadline), election.Drain(c.Election/2))
	}
	c.note(func() { c.job.calls = append(c.job.calls, c) })
	err := election.Cron(ctx, c.life.node, c.job.Name, c, c.attempt, opts...)
	c.note(func() {
		c.job.calls = slices.DeleteFunc(c.job.calls, func(other *cronCaller) bool { return other == c })
	})
	if err != nil && c.life.ctx.Err() == nil && read(c.world, &c.life.Ended) == 0 {
		c.surprise("%s: election.Cron has returned %v", c.life.Name, err)
	}
}

func (c *cronCaller) Next(t time.Time) time.Time {
	c.note(func() { c.askedAt = c.now() })
	c.onNext()
	if i, _ := slices.BinarySearch(c.job.Planned, t.Sub(c.start)+1); i < len(c.job.Planned) {
		return c.start.Add(c.job.Planned[i])
	}
	return time.Time{}
}

// attempt is short or outlasts the next planned time, and may fail if it is the run's first, or if attempts are limited.
func (c *cronCaller) attempt(ctx context.Context, planned time.Time, token fencing.Token) error {
	a := &CronAttempt{Life: c.life.Name, Planned: planned.Sub(c.start), From: c.now(), Until: c.now(), Token: token}
	a.Late = min(a.From-a.Planned, c.life.process.clock.Now().Sub(planned))
	request := c.servedRequest()
	c.note(func() { a.Order = len(c.job.Attempts) + len(c.job.RequestedRuns) })
	if request != nil {
		return c.runOnRequest(ctx, &RequestedRun{*a, *request})
	}
	var isRetry bool
	c.note(func() {
		isRetry = slices.ContainsFunc(c.job.Attempts, func(b *CronAttempt) bool { return b.Planned == a.Planned })
		c.job.Attempts = append(c.job.Attempts, a)
	})
	if c.job.IsBrief {
		c.work(ctx, a, c.Election/2)
	} else {
		c.work(ctx, a, c.dice.upTo(pick(c.dice, time.Second, 5*time.Second, 2*c.TTL)))
	}
	fails := !isRetry && c.dice.chance(.25) || c.job.MaxAttempts > 0 && c.dice.chance(.6)
	if ctx.Err() != nil || fails {
		return errors.New("the job has failed")
	}
	c.note(func() { a.Succeeded = true })
	return nil
}

// work relies on the job's lock for about span.
func (c *cronCaller) work(ctx context.Context, a *CronAttempt, span time.Duration) {
	for end := min(c.now()+span, c.Span); ctx.Err() == nil && c.now() < end; pause(ctx, c.Election/2) {
		c.note(func() { a.Until = c.now() })
	}
	c.life.process.clock.Awake()
	if c.hasCrashed() {
		pause(c.ctx, c.Election) // until its node is closed, so that no outcome is recorded
	}
}

func (c *cronCaller) hasCrashed() (crashed bool) {
	c.note(func() { crashed = c.life.Ended != 0 && c.life.Exit != byShutdown })
	return crashed
}

func (c *cronCaller) Enabled(_ context.Context, l slog.Level) bool { return l >= slog.LevelInfo }
func (c *cronCaller) WithGroup(string) slog.Handler                { return c }

func (c *cronCaller) Handle(_ context.Context, record slog.Record) error {
	r := CronReport{Life: c.life.Name, At: c.now(), Began: c.began, IsUnknown: record.Message == "no record of earlier runs"}
	r.IsSkip = r.IsUnknown || record.Message == "runs skipped"
	if lead := time.Until(c.life.process.clock.Now()); r.IsSkip && lead > 0 {
		if s := c.life.node.Status(); s.Health.Voters == 1 && !strings.Contains(strings.Join(s.Warnings, "\n"), "most instances'") {
			r.Lead = lead
		}
	}
	for attr := range record.Attrs {
		if attr.Key == "until" {
			c.note(func() { c.job.DelayedUntil = max(c.job.DelayedUntil, attr.Value.Time().Sub(c.start)) })
		}
		if attr.Key == "attempt" {
			r.Attempt = attr.Value.Int64()
		}
		if attr.Key == "err" {
			r.IsDeath = strings.Contains(attr.Value.String(), "its process died")
			r.IsShutdown = strings.HasSuffix(attr.Value.String(), ": closed")
		}
		if attr.Key == "planned" || attr.Key == "first" {
			r.First = attr.Value.Time().Sub(c.start)
		}
		if attr.Key == "planned" || attr.Key == "last" {
			r.Last = attr.Value.Time().Sub(c.start)
		}
	}
	if (r.IsSkip || record.Message == "run failed") && !c.hasCrashed() {
		c.note(func() { c.job.Reports = append(c.job.Reports, r) })
	}
	return nil
}
