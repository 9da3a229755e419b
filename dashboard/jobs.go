package dashboard

import (
	"context"
	"fmt"
	"net/http"
	"slices"
	"strconv"
	"time"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/dashboard/api"
	"github.com/quorumlock/quorumlock/internal/door"
	"github.com/quorumlock/quorumlock/internal/jobs/cron"
	"github.com/quorumlock/quorumlock/internal/protocol"
	"github.com/quorumlock/quorumlock/internal/state/cronmark"
	"github.com/quorumlock/quorumlock/sessions"
)

// loadJobs lists the scheduled jobs.
func (h *handler) loadJobs(ctx context.Context, r *http.Request) (any, error) {
	prefix, after, limit, err := parsePaging(r, "prefix")
	if err != nil {
		return nil, err
	}
	jobs, err := h.readRecords(ctx, prefix)
	if err != nil {
		return nil, err
	}
	v := jobsPage{Jobs: api.Jobs{Stale: usesStaleReads(ctx), Prefix: prefix, Limit: limit, After: after}, SuccessMessage: successMessages[r.URL.Query().Get("done")]}
	jobs, v.Previous, v.Next = cutPage(jobs, limit, func(j job) (string, bool) { return j.Name, j.Name > after })
	if v.Jobs.Jobs, err = h.addStates(ctx, jobs); err != nil {
		return nil, err
	}
	h.describeClaimants(ctx, v.Jobs.Jobs)
	return v, nil
}

// loadJob loads the page of one job.
func (h *handler) loadJob(ctx context.Context, r *http.Request) (any, error) {
	q, err := parseQuery(r)
	if err != nil {
		return nil, err
	}
	j, err := h.readJob(ctx, q.Get("name"))
	if err != nil {
		return nil, err
	}
	jobs := []api.Job{j.Job}
	h.describeClaimants(ctx, jobs)
	v := jobPage{Job: jobs[0]}
	if isUnclaimed := q.Get("number") == strconv.Itoa(v.NextRequest); isUnclaimed { // afterwards the page shows the run itself
		v.SuccessMessage = successMessages[q.Get("done")]
	}
	return v, nil
}

// readRecords returns the jobs with a prefix by name, with only what their records say.
func (h *handler) readRecords(ctx context.Context, prefix string) ([]job, error) {
	registers, err := door.Core(h.node).Reader().Jobs(ctx, prefix)
	if err != nil {
		return nil, err
	}
	byJob := make(map[string][]quorumlock.JobInfo)
	for _, register := range registers {
		name, _ := cronmark.Cut(register.Name)
		byJob[name] = append(byJob[name], register)
	}
	var jobs []job
	now := time.Now()
	for _, info := range cron.FoldMarks(registers, prefix) {
		jobs = append(jobs, job{Job: toAPIJob(info, now), record: cron.RecordOf(info.Name, byJob[info.Name], now.UnixMilli())})
	}
	return jobs, nil
}

// readJob returns one job with its state.
func (h *handler) readJob(ctx context.Context, name string) (job, error) {
	if name == "" || len(name) > quorumlock.MaxNameLen {
		return job{}, badRequest("name must have 1 to %d bytes.", quorumlock.MaxNameLen)
	}
	jobs, err := h.readRecords(protocol.PreferOneJob(ctx), name)
	switch {
	case err != nil:
		return job{}, err
	case len(jobs) == 0 || jobs[0].Name != name:
		return job{}, &httpError{http.StatusNotFound, fmt.Sprintf("No job named %.64q is recorded.", name)}
	}
	err = h.addState(ctx, &jobs[0])
	return jobs[0], err
}

func (h *handler) addStates(ctx context.Context, jobs []job) ([]api.Job, error) {
	rows := make([]api.Job, len(jobs))
	return rows, forEachConcurrently(ctx, len(jobs), func(ctx context.Context, i int) error {
		err := h.addState(ctx, &jobs[i])
		rows[i] = jobs[i].Job
		return err
	})
}

// firstTroubledJobs returns the first few jobs that have trouble, and the number of all. Of very many, it counts some by their
// records alone.
func (h *handler) firstTroubledJobs(ctx context.Context) (first []api.Job, count int, err error) {
	jobs, err := h.readRecords(ctx, "" /* prefix */)
	if err != nil {
		return nil, 0, err
	}
	now := time.Now()
	jobs = slices.DeleteFunc(jobs, func(j job) bool { return !j.mayHaveTrouble(now) })
	read := min(len(jobs), defaultLimit)
	rows, err := h.addStates(ctx, jobs[:read])
	if err != nil {
		return nil, 0, err
	}
	rows = slices.DeleteFunc(rows, func(j api.Job) bool { return j.Trouble == "" })
	return rows[:min(len(rows), failingRows)], len(rows) + len(jobs) - read, nil
}

// describeClaimants names the processes that have claimed the last runs.
func (h *handler) describeClaimants(ctx context.Context, jobs []api.Job) {
	names := h.instances(ctx).Names
	for i, j := range jobs {
		jobs[i].InstanceName = names[j.Replica]
	}
	h.describeReplicaClaimants(ctx, jobs)
	h.describeClientClaimants(ctx, jobs)
}

func toAPIJob(i quorumlock.JobInfo, now time.Time) api.Job {
	v := api.Job{
		Name: i.Name, Tick: strconv.FormatInt(i.Tick, 10), Replica: i.Replica, Client: sessions.IsClient(i.Replica), ClaimedAt: i.ClaimedAt,
		Skipped: i.Skipped, Failed: i.Failed, Running: i.Running, Restored: i.Restored, LastSuccess: i.LastSuccess,
	}
	// Every tick that looks like a time is after this date, by less than the longest Duration.
	base := time.Date(2001, 1, 1, 0, 0, 0, 0, time.UTC)
	if d := i.Ahead(base); d > 0 {
		v.Planned = base.Add(d)
	}
	// A tick that is a timestamp far in the future comes from a wrong clock, and blocks the job until then.
	if ahead := i.Ahead(now); ahead > quorumlock.MaxTickAhead {
		v.Ahead = ahead
	}
	return v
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
