package local

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/quorumlock/quorumlock/internal/pkg/check"
	"github.com/quorumlock/quorumlock/internal/pkg/errs"
	"github.com/quorumlock/quorumlock/internal/pkg/limits"
	"github.com/quorumlock/quorumlock/internal/pkg/proc"
	"github.com/quorumlock/quorumlock/internal/protocol"
	"github.com/quorumlock/quorumlock/internal/state/cronmark"
	"github.com/quorumlock/quorumlock/internal/state/lockfsm"
	"github.com/quorumlock/quorumlock/internal/state/machine"
	"github.com/quorumlock/quorumlock/locktype"
	"github.com/quorumlock/quorumlock/queue"
	"github.com/quorumlock/quorumlock/sessions"
)

// ReadBarrier makes a following read linearizable. It waits until this replica has applied all committed entries of
// every group. It first waits for this process's pending commands: those that are still in flight although their caller
// has returned, for example because its context ended.
func (ls *State) ReadBarrier(ctx context.Context) error {
	if err := check.Context(ctx); err != nil {
		return err
	}
	return proc.Parallel(ls.Groups, func(g *Group) error { return g.ReadBarrier(ctx) })
}

// barrierUnlessStaleAllowed calls ReadBarrier, unless ctx allows a stale read, as protocol.StaleAllowed reports.
func (ls *State) barrierUnlessStaleAllowed(ctx context.Context) error {
	if err := check.Context(ctx); err != nil || protocol.StaleAllowed(ctx) {
		return cmp.Or(err, ls.Err())
	}
	return ls.ReadBarrier(ctx)
}

// ReadBarrier is State.ReadBarrier for a single group. Flush waits for this process's pending commands, and Barrier for
// the committed entries.
func (g *Group) ReadBarrier(ctx context.Context) error {
	if err := g.Flush(ctx); err != nil {
		return err
	}
	return g.Barrier(ctx)
}

// Describe returns the state of a lock. The read is linearizable unless ctx allows a stale one.
func (ls *State) Describe(ctx context.Context, name string) (locktype.LockInfo, error) {
	if err := check.ContextAndName(ctx, name); err != nil {
		return locktype.LockInfo{}, err
	}
	g := ls.GroupOf(name)
	if !protocol.StaleAllowed(ctx) {
		if err := g.ReadBarrier(ctx); err != nil {
			return locktype.LockInfo{}, err
		}
	}
	info := locktype.LockInfo{Name: name}
	g.Machine.View(func(state lockfsm.View) {
		if lock := state.Queue(name); lock != nil { // the lock's holders and waiters; nil if it is not in use
			info = g.describeLock(state, lock)
		}
	})
	return info, nil
}

// Sessions lists the open sessions of all groups, sorted by ID.
func (ls *State) Sessions(ctx context.Context) ([]locktype.SessionInfo, error) {
	if err := ls.barrierUnlessStaleAllowed(ctx); err != nil {
		return nil, err
	}
	byID := make(map[sessions.ID]locktype.SessionInfo)
	for _, g := range ls.Groups {
		for _, i := range g.describeSessions() {
			byID[i.ID] = mergeSession(i, byID[i.ID])
		}
	}
	return slices.SortedFunc(maps.Values(byID), func(a, b locktype.SessionInfo) int { return a.ID.Compare(b.ID) }), nil
}

// Jobs lists the scheduled jobs whose names have the prefix, sorted by name. It follows the hint of protocol.PreferOneJob.
func (ls *State) Jobs(ctx context.Context, prefix string) ([]locktype.JobInfo, error) {
	if err := ls.barrierUnlessStaleAllowed(ctx); err != nil {
		return nil, err
	}
	isOneJob := protocol.OneJobPreferred(ctx)
	var infos []locktype.JobInfo
	for _, g := range ls.Groups {
		g.Machine.View(func(state lockfsm.View) {
			wanted := prefix
			if isOneJob {
				if j := state.Job(prefix); j != nil {
					infos = append(infos, machine.JobInfo(j, ls.ClaimsFrom))
				}
				wanted = prefix + cronmark.Prefix
			}
			for j := range state.JobsWithPrefix(wanted) {
				infos = append(infos, machine.JobInfo(j, ls.ClaimsFrom))
			}
		})
	}
	slices.SortFunc(infos, func(a, b locktype.JobInfo) int { return strings.Compare(a.Name, b.Name) })
	return infos, nil
}

// appendLocks appends the result of describeLock for each of the names that is in use.
func (g *Group) appendLocks(infos []locktype.LockInfo, state lockfsm.View, names []string) []locktype.LockInfo {
	infos = slices.Grow(infos, len(names))
	for _, lock := range state.Queues(names) {
		infos = append(infos, g.describeLock(state, lock))
	}
	return infos
}

// describeLock describes a lock, held or not, with deadlines according to this replica's clock. The caller must hold
// the state machine's mutex, and must not hold g.local.Mu.
func (g *Group) describeLock(state lockfsm.View, lock *queue.Queue) locktype.LockInfo {
	info := machine.Describe(state, lock)
	g.local.Mu.Lock()
	defer g.local.Mu.Unlock()
	deadline := func(id lockfsm.TimerID) time.Time {
		until, _ := g.timers.deadline(id) // zero unless the timer runs
		return until.Round(0)
	}
	// A lock delay blocks grants for a while after a holder was lost. Its timer belongs to no request, so RequestSeq
	// holds the delay's ID.
	for _, delay := range lock.Delays() {
		if until := deadline(lockfsm.TimerID{RequestSeq: delay.ID, Kind: lockfsm.LockDelay}); until.After(info.DelayedUntil) {
			info.DelayedUntil = until
		}
	}
	i := 0
	for c := range lock.Holders() {
		h := &info.Holders[i]
		i++
		// HeldUntil is the end of the maximum hold time, and KeptUntil is the end of the minimum hold time.
		h.HeldUntil = deadline(lockfsm.TimerID{Session: c.Session, RequestSeq: c.Seq, Kind: lockfsm.MaxHold})
		h.KeptUntil = deadline(lockfsm.TimerID{Session: c.Session, RequestSeq: c.Seq, Kind: lockfsm.MinHold})
		if s := state.Registry().Session(c.Session); s != nil {
			if renewed, ok := g.leaseMonitor.RenewedAt(c.Session.Replica, c.Session.Epoch); ok {
				h.LeaseUntil = renewed.Add(sessions.Lease(s.TTL)).Round(0) // the lease is 80% of the TTL
			}
		}
	}
	return info
}

// mergeSession merges two groups' views of a session; other may be zero. The merged lease is the one that expires
// first.
func mergeSession(i, other locktype.SessionInfo) locktype.SessionInfo {
	if other.ID.IsZero() {
		return i
	}
	i.Holds, i.Waits = i.Holds+other.Holds, i.Waits+other.Waits
	if other.OpenedAt.Before(i.OpenedAt) {
		i.OpenedAt = other.OpenedAt
	}
	if i.LeaseUntil.IsZero() || !other.LeaseUntil.IsZero() && other.LeaseUntil.Before(i.LeaseUntil) {
		i.RenewedAt, i.LeaseUntil = other.RenewedAt, other.LeaseUntil
	}
	return i
}

// describeSessions lists the group's open sessions.
func (g *Group) describeSessions() (infos []locktype.SessionInfo) {
	g.Machine.View(func(state lockfsm.View) {
		g.local.Mu.Lock()
		defer g.local.Mu.Unlock()
		for p := range state.Registry().Processes() {
			renewed, ok := g.leaseMonitor.RenewedAt(p.Replica, p.Epoch)
			for s := range p.Sessions() {
				i := locktype.SessionInfo{ID: s.ID, Owner: s.Owner, Replica: s.ID.Replica, TTL: s.TTL, OpenedAt: time.UnixMilli(s.OpenedAt)}
				if ok {
					i.RenewedAt, i.LeaseUntil = renewed.Round(0), renewed.Add(sessions.Lease(s.TTL)).Round(0)
				}
				i.Holds, i.Waits = state.Counts(s.ID)
				infos = append(infos, i)
			}
		}
	})
	return infos
}

// JobWarnings returns warnings, for Status, about jobs whose last claimed tick (scheduled run) is too far in the
// future. A tick is a number, which is interpreted here as a Unix timestamp.
func (ls *State) JobWarnings() (warnings []string) {
	now, maxWarnings, omitted := ls.Clock.Now(), 3, 0
	isTooFarAhead := func(tick int64) bool { return locktype.JobInfo{Tick: tick}.Ahead(now) > limits.MaxTickAhead }
	for _, g := range ls.Groups {
		g.Machine.View(func(state lockfsm.View) {
			// The leader and every probe call Status, so a healthy cluster must not pay for a scan.
			if !slices.ContainsFunc(state.TickBounds(), isTooFarAhead) {
				return
			}
			for j := range state.Jobs() {
				ahead := machine.JobInfo(j, ls.ClaimsFrom).Ahead(now)
				name, mark := cronmark.Cut(j.Name)
				if ahead <= limits.MaxTickAhead || mark != "" && state.Job(name) != nil {
					continue
				}
				if len(warnings) == maxWarnings {
					omitted++
					continue
				}
				warnings = append(warnings, fmt.Sprintf("job %q: its last run has tick %d and was claimed by %s. As a Unix timestamp, that tick reads as %s, "+
					"which is %v ahead of the clock. "+
					"No run can be claimed until then: correct the clocks, then delete the job's record (Admin.ForgetJob, quorumlock jobs forget)",
					name, j.Tick, errs.ProcessName(j.By.Replica), now.Add(ahead).UTC().Format(time.RFC3339), ahead.Round(time.Second)))
			}
		})
	}
	slices.Sort(warnings)
	if omitted > 0 {
		warnings = append(warnings, fmt.Sprintf("%d more jobs have their last run in the future", omitted))
	}
	return warnings
}
