package robfigcron

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/robfig/cron/v3"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/adapters/internal/once"
)

const (
	// DefaultPatience is the default of Options.Patience, the timeout for claiming a run.
	DefaultPatience = 10 * time.Second
	// maxLateness limits catching up when the Cron fires late and several planned times are due. The most recent of
	// them runs however late it is. The earlier ones run only if they are less than maxLateness in the past.
	maxLateness = 2 * time.Second
)

// Options configure Add and Once. The zero value selects the defaults.
type Options struct {
	// Clock is the replica's clock. Default: time.Now, which is the Cron's.
	Clock func() time.Time
	// Location is the Cron's location (cron.WithLocation), for schedules without a
	// time zone of their own. Add uses the Cron's. Default: time.Local, like the
	// Cron's.
	Location *time.Location
	// Patience is the timeout for claiming a run (reserving it for this replica in the cluster), after which the run is
	// abandoned. With Singleton, it also bounds acquiring and releasing the run's lock. It should be long enough for
	// the election of a new Raft leader. Default: 10 s.
	Patience time.Duration
	// OnError is called when a run is abandoned although no other replica is known to have claimed it, for example
	// without a quorum, or because it was planned before a new cluster began. With or without OnError, a lost run is logged,
	// and counted in quorumlock.Stats.Jobs.
	//
	// With Singleton, it is also called when a run loses its lock and continues: the error matches quorumlock.ErrLost.
	OnError func(job string, err error)
	// Singleton skips a run while another run of the job is in progress on any replica, whereas cron.SkipIfStillRunning
	// sees only local runs. Set it on every replica. Default: runs may overlap.
	Singleton bool
}

// Add adds a job to a Cron, to run once per planned time in the whole cluster. The
// name identifies the job in the cluster. It has at most quorumlock.MaxNameLen bytes,
// and must not be used for another job. Add panics if the schedule or the job is nil,
// if an interval is not positive, or if the schedule depends on time.Local and would
// plan other times in UTC.
//
// For cron.Every and "@every", the entry gets a schedule of the interval's multiples since 1970.
func Add(c *cron.Cron, node *quorumlock.Node, name string, schedule cron.Schedule, job cron.Job, o Options) cron.EntryID {
	o.Location = c.Location()
	job = wrapper(node, name, schedule, o)(job)
	if every, ok := multiplesOf(schedule); ok {
		schedule = every.On(o.Clock)
	}
	return c.Schedule(schedule, job)
}

// Once returns a wrapper for one job, for use in a cron.Chain with other wrappers.
// Put it first: an outer wrapper could skip or delay a run before a replica has
// claimed it. The schedule must be that of the job. Once panics for the same
// schedules as Add, and the wrapper panics if the job is nil.
//
// Use Add for cron.Every and "@every", and give it the job inside your other wrappers. A wrapper cannot change when
// the Cron fires, so such a job never runs if every process lives shorter than the interval. Once logs a warning about
// that to the node's logger.
func Once(node *quorumlock.Node, name string, schedule cron.Schedule, o Options) cron.JobWrapper {
	if every, ok := multiplesOf(schedule); ok && node != nil {
		once.Logger(node).Warn("robfigcron.Once runs this job only in a process that outlives its interval: use robfigcron.Add",
			"job", name, "interval", time.Duration(every))
	}
	return wrapper(node, name, schedule, o)
}

// multiplesOf returns the times that all replicas share, if schedule is an interval.
func multiplesOf(schedule cron.Schedule) (once.Every, bool) {
	if p, ok := schedule.(*cron.ConstantDelaySchedule); ok {
		schedule = *p
	}
	every, ok := schedule.(cron.ConstantDelaySchedule)
	if ok && every.Delay <= 0 {
		panic(fmt.Sprintf("robfigcron: the interval is %v, and must be positive", every.Delay))
	}
	return once.Every(every.Delay), ok
}

func wrapper(node *quorumlock.Node, name string, schedule cron.Schedule, o Options) cron.JobWrapper {
	claim := claimWrapper(node, name, schedule, o)
	if !o.Singleton {
		return claim
	}
	return func(j cron.Job) cron.Job { return claim(singletonJob(node, name, j, o)) }
}

// singletonJob returns a job that runs j unless j is already running somewhere in the cluster.
func singletonJob(node *quorumlock.Node, name string, j cron.Job, o Options) cron.Job {
	if j == nil {
		panic("robfigcron: nil job")
	}
	if o.Patience <= 0 {
		o.Patience = DefaultPatience
	}
	singleton := once.NewSingleton(node, name, o.Patience, func(err error) {
		if o.OnError != nil {
			o.OnError(name, err)
		}
	})
	return cron.FuncJob(func() {
		end, err := singleton.TryBegin(context.Background())
		if err != nil {
			if once.IsRefusal(err) {
				singleton.Abandon(err)
			}
			if o.OnError != nil && !errors.Is(err, quorumlock.ErrHeld) {
				o.OnError(name, err)
			}
			return
		}
		defer end(context.Background())
		j.Run()
	})
}

// claimWrapper returns a wrapper that runs a job once for each due planned time that this replica claims. claimStore is
// the cluster's record of claimed runs: a *quorumlock.Node, or a fake in tests.
func claimWrapper(claimStore once.Register, name string, schedule cron.Schedule, o Options) cron.JobWrapper {
	if schedule == nil {
		panic("robfigcron: nil schedule")
	}
	if o.Clock == nil {
		o.Clock = time.Now
	}
	if o.Location == nil {
		o.Location = time.Local
	}
	if o.Patience <= 0 {
		o.Patience = DefaultPatience
	}
	var times once.Schedule = schedule
	if every, ok := multiplesOf(schedule); ok {
		times = every
	}
	if once.DependsOnProcessZone(times, o.Location, o.Clock()) {
		panic(fmt.Sprintf("robfigcron: job %s: the schedule depends on the time zone of this process, so a process in another zone would repeat each run. "+
			`Name the zone, as in "CRON_TZ=Europe/Berlin 0 4 * * *", or with cron.WithLocation (for Once, also in Options.Location)`, once.Quote(name)))
	}
	report := func(err error) {
		if o.OnError != nil {
			o.OnError(name, err)
		}
	}
	now := func() time.Time { return o.Clock().In(o.Location) }
	claimer := once.NewClaims(claimStore, name, o.Patience)
	return func(j cron.Job) cron.Job {
		if j == nil {
			panic("robfigcron: nil job")
		}
		dueTimes := once.NewDiary(times, now(), maxLateness) // yields each planned time once, when it is due
		return cron.FuncJob(func() {
			due, passed := dueTimes.Advance(now())
			for _, planned := range due {
				won, err := claimer.ClaimAfter(context.Background(), planned, passed, report)
				passed = nil
				if err != nil {
					report(err)
				}
				if won {
					j.Run()
				}
			}
		})
	}
}
