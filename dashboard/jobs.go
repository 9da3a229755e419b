package dashboard

import (
	"context"
	"net/http"
	"slices"
	"strconv"
	"time"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/dashboard/api"
	"github.com/quorumlock/quorumlock/internal/door"
	"github.com/quorumlock/quorumlock/sessions"
)

// loadJobs lists the scheduled jobs, each with its last claimed tick.
func (h *handler) loadJobs(ctx context.Context, r *http.Request) (any, error) {
	prefix, after, limit, err := parsePaging(r, "prefix")
	if err != nil {
		return nil, err
	}
	infos, err := h.node.Jobs(ctx, prefix)
	if err != nil {
		return nil, err
	}
	v := jobsPage{Jobs: api.Jobs{Stale: usesStaleReads(ctx), Prefix: prefix, Limit: limit, After: after, Jobs: []api.Job{}}, SuccessMessage: successMessages[r.URL.Query().Get("done")]}
	infos, v.Previous, v.Next = cutPage(infos, limit, func(i quorumlock.JobInfo) (string, bool) { return i.Name, i.Name > after })
	now, names := time.Now(), h.instances(ctx).Names
	for _, i := range infos {
		job := toAPIJob(i, now)
		job.InstanceName = names[i.Replica]
		v.Jobs.Jobs = append(v.Jobs.Jobs, job)
	}
	h.describeReplicaClaimants(ctx, v.Jobs.Jobs)
	h.describeClientClaimants(ctx, v.Jobs.Jobs)
	nextRuns := &door.Jobs(h.node).NextRuns
	for i, job := range v.Jobs.Jobs {
		v.Rows = append(v.Rows, jobRow{Job: job, LastSuccess: infos[i].LastSuccess, NextRun: nextRuns.Get(job.Name)})
	}
	return v, nil
}

// A jobRow is a job as the page shows it.
type jobRow struct {
	api.Job
	LastSuccess time.Time
	NextRun     time.Time // zero unless this process calls election.Cron for the job
}

// HasRun reports whether a run of the job has been claimed.
func (j jobRow) HasRun() bool { return hasRun(j.Job) }

// IsDue reports whether the next run waits, for example for the end of an earlier one.
func (j jobRow) IsDue() bool { return j.NextRun.Before(time.Now()) }

// Forgettable returns the jobs for which the page offers ForgetJob. Forgetting any other job could repeat its last run.
func (p jobsPage) Forgettable() []jobRow {
	return slices.DeleteFunc(slices.Clone(p.Rows), func(j jobRow) bool { return j.HasRun() && j.Ahead == 0 })
}

func toAPIJob(i quorumlock.JobInfo, now time.Time) api.Job {
	job := api.Job{
		Name: i.Name, Tick: strconv.FormatInt(i.Tick, 10), Replica: i.Replica, Client: sessions.IsClient(i.Replica), ClaimedAt: i.ClaimedAt,
		Skipped: i.Skipped, Failed: i.Failed, Running: i.Running, Restored: i.Restored,
	}
	// Every tick that looks like a time is after this date, by less than the longest Duration.
	base := time.Date(2001, 1, 1, 0, 0, 0, 0, time.UTC)
	if d := i.Ahead(base); d > 0 {
		job.Planned = base.Add(d)
	}
	// A tick that is a timestamp far in the future comes from a wrong clock, and blocks the job until then.
	if ahead := i.Ahead(now); ahead > quorumlock.MaxTickAhead {
		job.Ahead = ahead
	}
	return job
}

func hasRun(j api.Job) bool           { return j.Replica != 0 }
func claimedByReplica(j api.Job) bool { return hasRun(j) && !j.Restored && !j.Client }
func claimedByClient(j api.Job) bool  { return !j.Restored && j.Client }

// describeReplicaClaimants sets Address or Departed. A replica's sessions could name a wrong host, since it may have only
// those of "quorumlock run".
func (h *handler) describeReplicaClaimants(ctx context.Context, jobs []api.Job) {
	if !slices.ContainsFunc(jobs, claimedByReplica) {
		return
	}
	members, err := h.node.Admin().Members(ctx)
	if err != nil || len(members) == 0 {
		return // the jobs are worth showing without hosts
	}
	for i, j := range jobs {
		if !claimedByReplica(j) {
			continue
		}
		if at := slices.IndexFunc(members, func(m quorumlock.Member) bool { return m.ID == j.Replica }); at >= 0 {
			jobs[i].Address = members[at].Address
		} else {
			jobs[i].Departed = true
		}
	}
}

// describeClientClaimants sets Owner or Departed.
func (h *handler) describeClientClaimants(ctx context.Context, jobs []api.Job) {
	if !slices.ContainsFunc(jobs, claimedByClient) {
		return
	}
	clients, err := h.node.Clients(ctx)
	if err != nil {
		return // a client may be allowed to read only jobs
	}
	openSessions, err := h.node.Sessions(ctx)
	if err != nil {
		return
	}
	byClient := make(map[uint64][]quorumlock.SessionInfo, len(clients))
	for _, c := range clients {
		byClient[c.ID] = nil
	}
	for _, s := range openSessions {
		byClient[s.Replica] = append(byClient[s.Replica], s)
	}
	for i, j := range jobs {
		if claimedByClient(j) {
			own, known := byClient[j.Replica]
			jobs[i].Owner, jobs[i].Departed = ownerAt(own, j.ClaimedAt), !known
		}
	}
}

// sessionOpenDelay is the time allowed for an instance to open its default session after it has won a claim.
const sessionOpenDelay = 5 * time.Second

// ownerAt returns the owner of the sessions that a client had at a claim. A later session may be of another process that
// has resumed the client. If the owners differ it returns "", since any of them may name another host.
func ownerAt(own []quorumlock.SessionInfo, claimedAt time.Time) (owner string) {
	for _, s := range own {
		if s.OpenedAt.Sub(claimedAt) > sessionOpenDelay {
			continue
		}
		if owner != "" && s.Owner != owner {
			return ""
		}
		owner = s.Owner
	}
	return owner
}
