package main

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/quorumlock/quorumlock/election"
	"github.com/quorumlock/quorumlock/fencing"
)

// cronJob measures the log entries that one run of election.Cron costs, in pods with Discover and default timeouts.
const cronJob = "cron"

// cronName is the system of this job.
const cronName = "quorumlock-cron"

// A period has three equal phases. A job with default options runs in the first, and one with AtLeastOnce in the second.
// The third shows what the cluster writes without a run.
var cronPhases = []string{"default", atLeastOncePhase, idlePhase}

const (
	atLeastOncePhase = "AtLeastOnce"
	idlePhase        = "idle"
)

type cronPlan struct {
	pods    []int // the goal compares the last with the first
	period  time.Duration
	periods int
}

// A phaseSchedule plans a run at the start of one phase in each period.
type phaseSchedule struct {
	period time.Duration
	phase  int
}

func (s phaseSchedule) Next(t time.Time) time.Time {
	offset := s.period * time.Duration(s.phase) / time.Duration(len(cronPhases))
	return t.Add(-offset).Truncate(s.period).Add(s.period + offset)
}

// cronJobs returns the jobs of a pod. A run takes half its phase, so every other pod wakes while the run is unfinished.
func (p *podSystem) cronJobs(period time.Duration) (jobs []func(context.Context) error) {
	for phase, name := range cronPhases {
		if name == idlePhase {
			continue
		}
		var options []election.Option
		if name == atLeastOncePhase {
			options = append(options, election.AtLeastOnce())
		}
		work := func(ctx context.Context, _ time.Time, _ fencing.Token) error {
			p.record(name, true /* began */)
			defer p.record(name, false /* began */)
			wait(ctx, period/time.Duration(2*len(cronPhases)))
			return ctx.Err()
		}
		jobs = append(jobs, func(ctx context.Context) error {
			return election.Cron(ctx, p.node, name, phaseSchedule{period, phase}, work, options...)
		})
	}
	return jobs
}

// cron runs all sizes at once, since they leave the machine nearly idle.
func (b *bench) cron(ctx context.Context) {
	if !b.has(quorumlockName) {
		return
	}
	sizes := b.plan.cron.pods
	found, errs := make([][]row, len(sizes)), make([]error, len(sizes))
	var running sync.WaitGroup
	for i, pods := range sizes {
		running.Go(func() { found[i], errs[i] = b.cronRuns(ctx, pods) })
	}
	running.Wait()
	for i, pods := range sizes {
		if errs[i] != nil {
			b.miss(cronJob, cronName, fmt.Errorf("%d pods: %w", pods, errs[i]))
		}
		for _, r := range found[i] {
			b.note(r, nil)
		}
	}
}

func (b *bench) cronRuns(ctx context.Context, size int) ([]row, error) {
	p := b.plan.cron
	pods, err := b.newPodSet(cronName, spreadSize{pods: size})
	if err != nil {
		return nil, err
	}
	defer pods.end()
	pods.period = p.period
	if err := pods.add(ctx, size); err != nil {
		return nil, err
	}
	// The first period registers the jobs, and gives the cluster its voters.
	first := phaseSchedule{period: p.period}.Next(time.Now()).Add(p.period)
	written, err := writtenInPhases(ctx, pods, first, p)
	if err != nil {
		return nil, err
	}
	var found []row
	for phase, name := range cronPhases {
		if name == idlePhase {
			continue
		}
		values, err := runValues(pods.history.byKey[name], phaseSchedule{p.period, phase}, first)
		if err != nil {
			return nil, fmt.Errorf("%s: %w", name, err)
		}
		values["entries_per_run"] = growth(written[idlePhase], written[name], "applied") / values["runs"]
		values["commands_per_run"] = written[name]["commands"] / values["runs"]
		found = append(found, row{Job: cronJob, System: cronName, Callers: size, Where: name, Values: values})
	}
	return found, nil
}

// writtenInPhases adds up the log entries and the commands of each phase, over all periods from the given time.
func writtenInPhases(ctx context.Context, pods *podSet, first time.Time, p cronPlan) (map[string]map[string]float64, error) {
	length := p.period / time.Duration(len(cronPhases))
	next := first.Add(-length / 20) // read the counters just before a run is due
	read := func() (map[string]float64, error) {
		wait(ctx, time.Until(next))
		next = next.Add(length)
		err := pods.collect(ctx)
		return pods.totals(), err
	}
	written := make(map[string]map[string]float64)
	for _, name := range cronPhases {
		written[name] = make(map[string]float64)
	}
	before, err := read()
	for i := 0; i < p.periods*len(cronPhases) && err == nil; i++ {
		var after map[string]float64
		after, err = read()
		for counter := range after {
			written[cronPhases[i%len(cronPhases)]][counter] += growth(before, after, counter)
		}
		before = after
	}
	return written, err
}

// runValues describes the runs that began after a time: how many there were, on how many pods, and how late they began.
func runValues(spans []termSpan, schedule phaseSchedule, after time.Time) (map[string]float64, error) {
	var delays []time.Duration
	pods := make(map[uint64]bool)
	for _, run := range spans {
		if run.from.After(after) {
			planned := schedule.Next(run.from).Add(-schedule.period)
			delays = append(delays, run.from.Sub(planned))
			pods[run.pod] = true
		}
	}
	if len(delays) == 0 {
		return nil, errors.New("the job did not run")
	}
	values := map[string]float64{"runs": float64(len(delays)), "pods_with_a_run": float64(len(pods))}
	extremes(values, delays)
	return values, nil
}

func (rs *rows) cronFigures() (fs []figure) {
	smallest := make(map[string]*row)
	for _, r := range rs.of(cronJob) {
		small := smallest[r.Where]
		if small == nil {
			smallest[r.Where] = r
			continue
		}
		for _, cost := range []string{"entries", "commands"} {
			name := fmt.Sprintf("cron_%s_%s_%d_vs_%d", r.Where, cost, r.Callers, small.Callers)
			what := fmt.Sprintf("%s of a cron run (%s) on %d pods, to %d pods", cost, r.Where, r.Callers, small.Callers)
			rs.over(&fs, name, what, r.key(), cost+"_per_run", small.key(), cost+"_per_run", most(2))
		}
	}
	return fs
}
