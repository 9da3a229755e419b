package backup

import (
	"cmp"
	"fmt"
	"os"
	"time"

	"github.com/benbjohnson/clock"

	"github.com/quorumlock/quorumlock/fencing"
	"github.com/quorumlock/quorumlock/internal/cluster/local"
	"github.com/quorumlock/quorumlock/internal/pkg/backoff"
	"github.com/quorumlock/quorumlock/internal/pkg/errs"
	"github.com/quorumlock/quorumlock/internal/pkg/limits"
	"github.com/quorumlock/quorumlock/internal/pkg/shard"
	"github.com/quorumlock/quorumlock/internal/session"
	"github.com/quorumlock/quorumlock/internal/state/lockfsm"
	"github.com/quorumlock/quorumlock/internal/state/wire"
	"github.com/quorumlock/quorumlock/locktype"
	"github.com/quorumlock/quorumlock/queue"
)

const (
	// TokenJump is by how much a restored cluster's tokens exceed those of the backup when
	// the clock is wrong, as it is before the time of the backup: twelve days of a million
	// grants a second, or years of what is likely.
	TokenJump = 1 << 40
	// PartItems is how many ticks or names are restored by one entry.
	PartItems = 500
)

// A Restoration is what is taken from a backup.
type Restoration struct {
	info   locktype.BackupInfo
	parent [16]byte      // the id of its cluster; zero if that had none
	token  fencing.Token // the last one granted
	ticks  []wire.Tick
	delays []wire.NamedDelay
	grace  time.Duration // for as long a holder of the lost cluster may believe in its lock
}

// Read reads the backup at path, to its end, for a cluster of so many groups.
func Read(path string, groups int) (*Restoration, error) {
	f, err := os.Open(path)
	if err != nil {
		return nil, fmt.Errorf("quorumlock: backup cannot be read: %w", err)
	}
	defer func() { _ = f.Close() }()
	r := new(Restoration)
	if r.info, err = readBackup(f, r.head, r.line); err != nil {
		return nil, fmt.Errorf("%s: %w", path, err)
	}
	if r.token > limits.MaxRestoredToken {
		return nil, fmt.Errorf("%w: %s: token %s is so large that there is no room for larger ones", errs.ErrBackup, path, r.token)
	}
	if err := r.fits(groups); err != nil {
		return nil, fmt.Errorf("%s: %w", path, err)
	}
	return r, nil
}

// Sum identifies the backup.
func (r *Restoration) Sum() string { return r.info.Sum }

// fits returns an error if so many groups cannot take all: a tick that was left out could be
// claimed once more, and a name that was left out be granted too soon. It takes the backup of
// more groups than there are to be, or of names that were chosen to fill one page.
func (r *Restoration) fits(groups int) error {
	jobs := make([]int, groups)
	for _, t := range r.ticks {
		g := shard.GroupOf(t.Job, groups)
		if jobs[g]++; jobs[g] > wire.MaxJobs {
			return fmt.Errorf("%w: one of %d groups would have more than %d of its %d jobs", errs.ErrBackup, groups, wire.MaxJobs, len(r.ticks))
		}
	}
	type place struct{ group, page int }
	bars := make(map[place]int)
	for _, b := range r.delays {
		at := place{shard.GroupOf(b.Name, groups), lockfsm.PageOf(lockfsm.Hash(b.Name))}
		if bars[at]++; bars[at] > lockfsm.MaxSlots {
			return fmt.Errorf("%w: one of %d groups would have no room for all of the %d names with a lock delay",
				errs.ErrBackup, groups, len(r.delays))
		}
	}
	return nil
}

// head takes what outlives a cluster: the tokens, and which ticks were claimed.
func (r *Restoration) head(h wire.Head) {
	r.parent = cmp.Or(r.parent, h.Identity.ID)
	r.token = max(r.token, h.Token)
	for _, j := range h.Jobs {
		r.ticks = append(r.ticks, wire.Tick{Job: j.Name, Tick: j.Tick, At: j.At})
	}
	r.grace = max(r.grace, h.Registry.LongestTTL())
}

// line takes of a lock only for how long it is kept from others after its holder is lost,
// as every holder is now.
func (r *Restoration) line(l *queue.Queue) {
	var d time.Duration
	for _, b := range l.Delays() {
		d = max(d, b.For)
	}
	for c := range l.Holders() {
		if c.Terms == nil {
			continue
		}
		d = max(d, c.Terms.Delay)
		if !c.Is(queue.Matured) {
			d = max(d, c.Terms.MinHold)
		}
	}
	if d > 0 {
		r.delays = append(r.delays, wire.NamedDelay{Name: l.Name, For: d})
	}
}

// of returns what of it belongs to one group: the tokens to each of them.
func (r *Restoration) of(belongs func(name string) bool) *Restoration {
	some := *r
	some.ticks = keep(r.ticks, func(t wire.Tick) bool { return belongs(t.Job) })
	some.delays = keep(r.delays, func(b wire.NamedDelay) bool { return belongs(b.Name) })
	return &some
}

// parts is in how many entries it is restored.
func (r *Restoration) parts() uint64 {
	return uint64(max(1, (max(len(r.ticks), len(r.delays))+PartItems-1)/PartItems))
}

// part returns part i, in the words of a log entry. now is by the wall clock.
func (r *Restoration) part(i uint64, now time.Time) *wire.Part {
	p := &wire.Part{Origin: wire.Origin{Sum: r.info.Sum, Done: i, Of: r.parts()}}
	p.Ticks, p.Delays = slicePart(r.ticks, i), slicePart(r.delays, i)
	if i == 0 {
		p.Token = r.beyond(now)
	}
	return p
}

// beyond returns a token that none granted before now exceeds (see holder.TokenAt), those that were
// restored before included. It is no more than that, unless a clock was wrong once, or else the
// next restoration, from another backup, could come out below it.
func (r *Restoration) beyond(now time.Time) fencing.Token {
	since := now.Sub(r.info.At)
	if since <= 0 {
		return max(session.TokenAt(now), r.token+TokenJump)
	}
	return max(session.TokenAt(now), r.token+fencing.Token(since.Microseconds()))
}

func keep[T any](all []T, is func(T) bool) (some []T) {
	for _, x := range all {
		if is(x) {
			some = append(some, x)
		}
	}
	return some
}

func slicePart[T any](all []T, i uint64) []T {
	from := min(i*PartItems, uint64(len(all)))
	return all[from:min(from+PartItems, uint64(len(all)))]
}

// Run restores the backup part by part in the groups that this replica leads. It
// begins only when no holder of the lost cluster can believe in its lock any more, since
// that cluster has committed nothing after this process began. sum identifies the backup that the directory was
// bootstrapped with, and grace is the shortest wait.
func (r *Restoration) Run(ls *local.Replica, sum string, grace time.Duration) {
	wait := max(r.grace, ls.SessionTTL, grace)
	ls.AnnounceGrace(wait)
	ls.Log.Info("backup will be restored after a grace period", "backup", sum, "ttl", wait)
	shares := make([]*Restoration, len(ls.Groups))
	for i, g := range ls.Groups {
		shares[i] = r.of(func(name string) bool { return ls.GroupOf(name) == g })
	}
	for ok := ls.Sleep(wait); ok && !ls.Holder.IsReady(); ok = ls.Sleep(backoff.DefaultMax) {
		for _, g := range ls.Leading() {
			shares[g.Index].restore(g, ls.Clock)
		}
	}
}

// restore restores what is missing, as long as that goes on.
func (r *Restoration) restore(g *local.Group, clk clock.Clock) {
	var last *wire.Part
	for p := r.nextPart(g, clk); p != nil && (last == nil || p.Done != last.Done); p = r.nextPart(g, clk) {
		e := wire.Entry{Commands: []wire.Command{{Op: wire.Restore, More: &wire.More{Part: p}}}}
		if g.Index == 0 && p.Done == 0 && r.parent != ([16]byte{}) { // before any replica is ready, and proposes an id without a parent
			e.Commands = append(e.Commands, local.IdentifyCommand(r.parent))
		}
		g.ProposeOnce(byte(r.info.Level), e)
		last = p
	}
}

// nextPart returns what is to be restored next, or nil if all is.
func (r *Restoration) nextPart(g *local.Group, clk clock.Clock) (p *wire.Part) {
	g.Machine.View(func(state lockfsm.View) {
		if g.RestoringLocked() {
			p = r.part(state.Origin().Done, clk.Now())
		}
	})
	return p
}
