package lockfsm

import (
	"strings"

	"github.com/quorumlock/quorumlock/internal/state/wire"
	"github.com/quorumlock/quorumlock/sessions"
)

// claimTick awards a tick (one scheduled run) of a job to the first call that claims it, and returns the cause if it
// rejects the call. The state keeps only the last claimed tick, which never decreases, so no clock or lease is needed.
// It also keeps the winning call, so that a retry of that call succeeds again.
func (f *FSM) claimTick(id sessions.ID, at int64, c *wire.Command) Cause {
	by := sessions.ID{Replica: id.Replica, Epoch: id.Epoch} // the caller's process: the session ID without its Seq
	j := f.jobs[c.Name]
	switch {
	case j == nil && len(f.jobs) >= wire.MaxJobs:
		return CauseTooManyJobs
	case j == nil:
		j = &wire.Job{Name: strings.Clone(c.Name)}
		f.addJob(j)
	case j.Tick == c.Extras.Tick && j.By == by && j.Call == c.Extras.CallID:
		return NoCause
	case j.Tick >= c.Extras.Tick:
		return CauseTickTaken
	}
	if sessions.IsClient(by.Replica) {
		f.wins.add(win{client: by, batch: f.entry.Batch, call: c.Extras.CallID})
	}
	j.Tick, j.By, j.Call, j.At = c.Extras.Tick, by, c.Extras.CallID, at
	f.tickBounds.raise(j.Tick)
	f.emit(Effect{Kind: tickClaimed, Session: by, Name: j.Name, N: uint64(j.Tick)})
	return NoCause
}

// addJob stores the record of a job, and indexes it.
func (f *FSM) addJob(j *wire.Job) {
	f.jobs[j.Name] = j
	f.jobNames.Add(j.Name)
	f.tickBounds.raise(j.Tick)
}

// forgetJob deletes the record of a job, including its last claimed tick.
func (f *FSM) forgetJob(c *wire.Command) Cause {
	if f.jobs[c.Name] == nil {
		return CauseNotFound
	}
	delete(f.jobs, c.Name)
	f.jobNames.Remove(c.Name)
	f.emit(Effect{Kind: jobForgotten, Name: c.Name})
	return NoCause
}

func (f *FSM) jobList() []wire.Job {
	jobs := make([]wire.Job, 0, len(f.jobs))
	for name := range f.jobNames.From("") {
		jobs = append(jobs, *f.jobs[name])
	}
	return jobs
}
