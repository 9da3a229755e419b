package backup

import (
	"cmp"
	"fmt"
	"os"
	"slices"
	"time"

	"github.com/benbjohnson/clock"

	"github.com/quorumlock/quorumlock/fencing"
	"github.com/quorumlock/quorumlock/internal/cluster/local"
	"github.com/quorumlock/quorumlock/internal/pkg/backoff"
	"github.com/quorumlock/quorumlock/internal/pkg/errs"
	"github.com/quorumlock/quorumlock/internal/pkg/limits"
	"github.com/quorumlock/quorumlock/internal/pkg/shard"
	"github.com/quorumlock/quorumlock/internal/session"
	"github.com/quorumlock/quorumlock/internal/state/cronmark"
	"github.com/quorumlock/quorumlock/internal/state/lockfsm"
	"github.com/quorumlock/quorumlock/internal/state/wire"
	"github.com/quorumlock/quorumlock/locktype"
	"github.com/quorumlock/quorumlock/queue"
)

const (
	// TokenJump is added to the backup's last fencing token if the clock is evidently wrong, that is, not later than
	// the time of the backup. It covers twelve days at a million grants per second, or years at a realistic rate.
	TokenJump = 1 << 40
	// ItemsPerPart is the maximum number of job ticks, and of lock delays, that one log entry restores. It is even, so
	// that a delay and its marker share an entry.
	ItemsPerPart = 500
)

// A Restoration holds the state that a new cluster takes over from a backup: the last fencing token, the last claimed
// tick (scheduled run) of each job, and the lock delays (how long a lock stays unavailable after its holder is lost).
// Sessions and held locks are not restored.
type Restoration struct {
	// ClockOffset returns the correction of a time that was just read from this process's wall clock. It is a function,
	// because the clock may be set during the grace period. It may take only a leaf lock, and may be nil.
	ClockOffset func(wall time.Time) time.Duration
	tokenLag    time.Duration // see proc.Config.TokenLag

	info              locktype.BackupInfo
	backedUpClusterID [16]byte      // ID of the backed-up cluster; zero if it had none
	token             fencing.Token // the last fencing token granted
	ticks             []wire.JobRecord
	delays            []wire.NamedDelay
	marked            []markedDelay // filter adds them to delays
	longestTTL        time.Duration // of all sessions; bounds how long a holder in the lost cluster may use its lock
}

// Read reads and verifies the backup at path, and checks that it fits a cluster with the given number of Raft groups.
func Read(path string, groups int) (*Restoration, error) {
	f, err := os.Open(path)
	if err != nil {
		return nil, fmt.Errorf("quorumlock: backup cannot be read: %w", err)
	}
	defer func() { _ = f.Close() }()
	r := new(Restoration)
	if r.info, err = readBackup(f, r.addSnapshotHeader, r.addLockDelay); err != nil {
		return nil, fmt.Errorf("%s: %w", path, err)
	}
	if r.token > limits.MaxRestoredToken {
		return nil, fmt.Errorf("%w: %s: token %s is so large that there is no room for larger ones", errs.ErrBackup, path, r.token)
	}
	err = r.checkCapacity(groups)
	if err != nil {
		r.dropOptionalMarks()
		err = r.checkCapacity(groups)
	}
	if err != nil {
		return nil, fmt.Errorf("%s: %w", path, err)
	}
	return r, nil
}

// Checksum returns the checksum that identifies the backup.
func (r *Restoration) Checksum() string { return r.info.Sum }

// dropOptionalMarks leaves out the registers that a job can do without. They must not take the room of a claimed tick.
func (r *Restoration) dropOptionalMarks() {
	r.ticks = slices.DeleteFunc(r.ticks, func(t wire.JobRecord) bool { return cronmark.IsOptional(t.Job) })
}

// checkCapacity returns an error if the given number of groups cannot hold all ticks and lock delays. None of them may be
// dropped: a missing tick could be claimed again, and a lock without its delay could be granted too early. The check
// fails only if the backup has more groups than the new cluster, or if names were chosen to fill one page (hash
// partition) of the lock table.
func (r *Restoration) checkCapacity(groups int) error {
	jobs := make([]int, groups)
	for _, t := range r.ticks {
		g := shard.GroupOf(t.Job, groups)
		if jobs[g]++; jobs[g] > wire.MaxJobs {
			return fmt.Errorf("%w: one of %d groups would exceed the limit of %d jobs (the backup has %d in total)",
				errs.ErrBackup, groups, wire.MaxJobs, len(r.ticks))
		}
	}
	type pageKey struct{ group, page int }
	delays := make(map[pageKey]int)
	for _, delay := range r.delays {
		key := pageKey{shard.GroupOf(delay.Name, groups), lockfsm.PageOf(lockfsm.Hash(delay.Name))}
		if delays[key]++; delays[key] > lockfsm.MaxSlots { // the most locks that one page can store
			return fmt.Errorf("%w: one of %d groups would have no room for all of the %d names with a lock delay",
				errs.ErrBackup, groups, len(r.delays))
		}
	}
	return nil
}

// addSnapshotHeader collects the state in a snapshot header that outlives a cluster: its ID, the last token, the
// claimed ticks and the longest session TTL.
func (r *Restoration) addSnapshotHeader(h wire.SnapshotHead) {
	r.backedUpClusterID = cmp.Or(r.backedUpClusterID, h.Identity.ID)
	r.token = max(r.token, h.Token)
	for _, j := range h.Jobs {
		r.ticks = append(r.ticks, wire.JobRecord{Job: j.Name, Tick: j.Tick, At: j.At})
	}
	r.longestTTL = max(r.longestTTL, h.Registry.LongestTTL())
}

// addLockDelay records the lock's delay. Nothing else of the lock is kept.
func (r *Restoration) addLockDelay(lock *queue.Queue) {
	if delay := lockDelay(lock); delay > 0 {
		r.delays = append(r.delays, wire.NamedDelay{Name: lock.Name, For: delay})
	}
}

// lockDelay returns how long a lock stays unavailable after a restore, in which all its holders are lost. That time is
// the longest of the lock's running delays, its holders' delays, and their minimum hold times that have not elapsed.
func lockDelay(lock *queue.Queue) (longest time.Duration) {
	for _, delay := range lock.Delays() {
		longest = max(longest, delay.For)
	}
	for holder := range lock.Holders() {
		longest = max(longest, holderDelay(holder))
	}
	return longest
}

func holderDelay(holder *queue.Claim) time.Duration {
	switch {
	case holder.Terms == nil:
		return 0
	case holder.Is(queue.Matured): // its MinHold has elapsed
		return holder.Terms.Delay
	}
	return max(holder.Terms.Delay, holder.Terms.MinHold)
}

// filter returns a copy of r with only the ticks and lock delays of one group. Every group gets the same token.
func (r *Restoration) filter(belongs func(name string) bool) *Restoration {
	subset := *r
	subset.ticks = filterSlice(r.ticks, func(t wire.JobRecord) bool { return belongs(t.Job) })
	subset.delays = filterSlice(r.delays, func(d wire.NamedDelay) bool { return belongs(d.Name) })
	subset.delays, subset.marked = append(withMarkers(r.marked, belongs), subset.delays...), nil
	return &subset
}

// numParts returns the number of log entries needed to restore r.
func (r *Restoration) numParts() uint64 {
	return uint64(max(1, (max(len(r.ticks), len(r.delays))+ItemsPerPart-1)/ItemsPerPart))
}

// part returns the payload of the i-th restore entry. now is the wall clock time. The payload's Origin holds the
// backup's checksum, the number of earlier parts and the total number of parts.
func (r *Restoration) part(i uint64, now time.Time) *wire.RestorePart {
	p := &wire.RestorePart{Origin: wire.Origin{Checksum: r.info.Sum, PartsDone: i, PartsTotal: r.numParts()}}
	p.Ticks, p.Delays = slicePart(r.ticks, i), slicePart(r.delays, i)
	if i == 0 {
		p.Token = r.tokenUpperBound(now)
	}
	return p
}

// tokenUpperBound returns a token that is at least as large as every token granted before now, including those of
// earlier restores. Tokens grow by at most one per microsecond on average (see session.TokenAt), so the wall clock
// yields such a bound. So does the backup's token plus the microseconds since the backup. TokenJump is used only if a
// clock has been wrong, because it puts the tokens ahead of the clock, and a later restore from another backup could
// then start below them.
func (r *Restoration) tokenUpperBound(now time.Time) fencing.Token {
	corrected := now
	if r.ClockOffset != nil {
		corrected = now.Add(r.ClockOffset(now))
	}
	byClock, since := session.TokenAt(corrected.Add(-r.tokenLag)), now.Sub(r.info.At)
	if since <= 0 {
		return max(byClock, r.token+TokenJump)
	}
	return max(byClock, r.token+fencing.Token(since.Microseconds()))
}

func filterSlice[T any](all []T, match func(T) bool) (matching []T) {
	for _, x := range all {
		if match(x) {
			matching = append(matching, x)
		}
	}
	return matching
}

// slicePart returns the items that belong to the i-th restore entry.
func slicePart[T any](all []T, i uint64) []T {
	from := min(i*ItemsPerPart, uint64(len(all)))
	return all[from:min(from+ItemsPerPart, uint64(len(all)))]
}

// Run restores the backup, one part at a time, in the groups that this replica leads. It first waits until every lease
// of the lost cluster must have expired, assuming that the lost cluster has committed nothing since this process
// started. The wait lasts for minWait, or for a longer TTL that the backup or this replica has.
func (r *Restoration) Run(lr *local.Replica, minWait time.Duration) {
	grace := max(r.longestTTL, lr.SessionTTL, minWait)
	if !lr.Discovery.NeedsGrace() {
		grace = session.MaxTokenAhead
	}
	lr.RecordGracePeriod(grace)
	if r.info.Sum == carryoverChecksum {
		lr.Log.Debug("new cluster: locks are granted after a grace period", "ttl", grace)
	} else {
		lr.Log.Info("backup will be restored after a grace period", "backup", r.info.Sum, "ttl", grace)
	}
	perGroup := make([]*Restoration, len(lr.Groups))
	for i, g := range lr.Groups {
		perGroup[i] = r.filter(func(name string) bool { return lr.GroupOf(name) == g })
		perGroup[i].tokenLag = lr.TokenLag
	}
	for ok := lr.Sleep(grace); ok && !lr.Manager.IsReady(); ok = lr.Sleep(backoff.DefaultMax) {
		for _, g := range lr.Leading() {
			perGroup[g.Index].proposeParts(g, lr.Clock)
		}
	}
}

// proposeParts proposes the remaining parts, until all are applied or a proposal makes no progress.
func (r *Restoration) proposeParts(g *local.Group, clk clock.Clock) {
	var last *wire.RestorePart
	for p := r.nextPart(g, clk); p != nil && (last == nil || p.PartsDone != last.PartsDone); p = r.nextPart(g, clk) {
		e := wire.Entry{Commands: []wire.Command{{Op: wire.Restore, Extras: &wire.Extras{Part: p}}}}
		// Give the new cluster its ID now, with the backed-up cluster as its parent. Otherwise the leader may assign an
		// ID without a parent once the restore is complete.
		if g.Index == 0 && p.PartsDone == 0 && r.backedUpClusterID != ([16]byte{}) {
			e.Commands = append(e.Commands, local.NewClusterIDCommand(r.backedUpClusterID))
		}
		formatVersion := byte(r.info.Level) // the log format that the backed-up cluster used
		g.ProposeAtVersion(formatVersion, e)
		last = p
	}
}

// nextPart returns the next part to restore, or nil if the group's restore is complete.
func (r *Restoration) nextPart(g *local.Group, clk clock.Clock) (p *wire.RestorePart) {
	g.Machine.View(func(state lockfsm.View) { // View holds the state machine's mutex
		if g.RestoringLocked() {
			p = r.part(state.Origin().PartsDone, clk.Now()) // PartsDone counts the parts that are already applied
		}
	})
	return p
}
