package quorumlock

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"math"
	"os"
	"slices"
	"time"

	"github.com/quorumlock/quorumlock/fencing"
	"github.com/quorumlock/quorumlock/internal/lockfsm"
	"github.com/quorumlock/quorumlock/internal/peer"
	"github.com/quorumlock/quorumlock/internal/raft"
	"github.com/quorumlock/quorumlock/internal/replica"
	"github.com/quorumlock/quorumlock/internal/wire"
	"github.com/quorumlock/quorumlock/queue"
)

// Backup writes the state of the cluster to w while the cluster goes on: everything that
// was committed before the call, and for each Raft group a consistent snapshot. See
// Options.Restore for its use, and InspectBackup for its contents. It can be called on any
// node.
//
// The state is first written to an unnamed file in Options.Dir, and from there to w, so a
// slow w delays neither the log nor the locks. The disk needs room for one more snapshot
// until Backup returns. When ctx ends, Backup returns after the next write to w with
// ErrBackup and ctx's error; what w has then is recognised as an incomplete backup. Other
// errors are those of w, of that file and of Describe.
func (a *Admin) Backup(ctx context.Context, w io.Writer) error {
	if err := checkCtx(ctx); err != nil {
		return err
	}
	if w == nil {
		return fmt.Errorf("%w: nil writer", ErrBackup)
	}
	n := a.n
	if n.up != nil {
		return ErrNotReplica
	}
	if err := n.consult(ctx); err != nil {
		return err
	}
	spool, err := os.CreateTemp(n.opts.Dir, peer.TempPrefix+"*")
	if err != nil {
		return fmt.Errorf("quorumlock: backup: %w", err)
	}
	defer func() {
		_ = spool.Close()
		_ = os.Remove(spool.Name()) // where a file that is open keeps its name
	}()
	_ = os.Remove(spool.Name())
	if err := n.capture(ctx, spool); err != nil {
		return err
	}
	if _, err := spool.Seek(0, io.SeekStart); err != nil {
		return fmt.Errorf("quorumlock: backup: %w", err)
	}
	_, err = io.Copy(untilDone{ctx, w}, spool)
	return err
}

// capture writes a backup to w. What changes while it does is kept in memory as it was, so w
// must not be slow.
func (n *Node) capture(ctx context.Context, w io.Writer) error {
	out := wire.NewBackupWriter(w, wire.BackupHead{Cluster: n.opts.Cluster, At: n.clk.Now().UnixMilli(), Groups: len(n.groups)})
	for _, g := range n.groups {
		_, term := g.engine.Leader()
		index, save := g.fsm.mark()
		out.Group(wire.BackupGroup{Index: index, Term: term})
		switch err := save(out, ctx.Done()); {
		case errors.Is(err, raft.ErrStopped) && n.err() != nil:
			return n.err()
		case errors.Is(err, raft.ErrStopped):
			return givenUp(ctx)
		case err != nil:
			return err
		}
	}
	return out.Close()
}

func givenUp(ctx context.Context) error {
	return &ctxError{fmt.Errorf("%w: incomplete", ErrBackup), ctx.Err()}
}

// untilDone writes to w until ctx ends.
type untilDone struct {
	ctx context.Context
	w   io.Writer
}

func (u untilDone) Write(p []byte) (int, error) {
	if u.ctx.Err() != nil {
		return 0, givenUp(u.ctx)
	}
	return u.w.Write(p)
}

// A BackupInfo describes a backup.
type BackupInfo struct {
	Cluster string        `json:"cluster"`
	At      time.Time     `json:"at"`    // by the wall clock of the process that wrote it
	Level   int           `json:"level"` // the feature level that a replica needs to restore it
	Sum     string        `json:"sum"`   // SHA-256 of the backup in hex, which identifies it
	Groups  []BackupGroup `json:"groups"`
}

// A BackupGroup describes one Raft group in a backup. Of two backups of a cluster, the one
// with the higher term is newer, and of two with the same term the one with the higher
// index.
type BackupGroup struct {
	Index    uint64        `json:"index"` // of the last log entry in the backup
	Term     uint64        `json:"term"`  // of the leader at that entry
	Token    fencing.Token `json:"token"`
	Locks    int           `json:"locks"`
	Sessions int           `json:"sessions"`
	Jobs     int           `json:"jobs"` // jobs with a claimed tick
}

// InspectBackup reads a backup to its end and describes it. It returns an error matching
// ErrBackup if r has no backup, or a truncated or damaged one; ErrFormat for one of a newer
// version; or the error of r.
func InspectBackup(r io.Reader) (BackupInfo, error) {
	if r == nil {
		return BackupInfo{}, fmt.Errorf("%w: nil reader", ErrBackup)
	}
	return readBackup(r, func(wire.Head) {}, func(*queue.Queue) {})
}

// readBackup shows each group's head, and then its lines. What it shows is to be
// believed only once it has returned no error.
func readBackup(r io.Reader, head func(wire.Head), line func(*queue.Queue)) (BackupInfo, error) {
	src, h, err := wire.ReadBackup(r)
	if err != nil {
		return BackupInfo{}, badBackup(err)
	}
	info := BackupInfo{Cluster: h.Cluster, At: time.UnixMilli(h.At)}
	for range h.Groups {
		at, err := src.Group()
		if err != nil {
			return BackupInfo{}, badBackup(err)
		}
		lines, h, err := wire.ReadSnapshot(src)
		if err != nil {
			return BackupInfo{}, badBackup(err)
		}
		g := BackupGroup{Index: at.Index, Term: at.Term, Token: h.Token, Locks: h.Queues, Jobs: len(h.Jobs)}
		for p := range h.Registry.Processes() {
			g.Sessions += p.Len()
		}
		info.Level, info.Groups = max(info.Level, int(h.Level)), append(info.Groups, g)
		head(h)
		for {
			l, err := lines.Queue()
			if errors.Is(err, io.EOF) {
				break
			}
			if err != nil {
				return BackupInfo{}, badBackup(err)
			}
			line(l)
		}
	}
	if info.Sum, err = src.Close(); err != nil {
		return BackupInfo{}, badBackup(err)
	}
	return info, nil
}

// badBackup tells a backup that is at fault from one that could not be read.
func badBackup(err error) error {
	switch {
	case errors.Is(err, wire.ErrVersion):
		return fmt.Errorf("%w: backup: %w", ErrFormat, err)
	case errors.Is(err, wire.ErrMalformed):
		return fmt.Errorf("%w: %w", ErrBackup, err)
	}
	return fmt.Errorf("quorumlock: backup cannot be read: %w", err)
}

// A DirectoryInfo describes the directory of a replica.
type DirectoryInfo = replica.DirectoryInfo

// A GroupInfo describes the log of one Raft group in a directory.
type GroupInfo = replica.GroupInfo

// InspectDirectory describes the directory of a stopped replica. It verifies the log and
// the newest snapshot as a start would, and changes nothing but the lock file.
//
// It returns an error matching ErrDirectory if dir is not a replica's, is in use, or is
// damaged.
func InspectDirectory(dir string) (DirectoryInfo, error) { return replica.InspectDirectory(dir) }

// BackupDirectory writes a backup from the directory of a stopped replica, for a cluster
// that has lost its majority. It changes nothing there but the lock file.
//
// The backup has everything on the replica's disk, which may be less than the cluster had
// committed: what only the lost replicas had is missing. It also includes entries that the
// replica received and never learned to be committed. So a tick may count as claimed that
// never ran, but none runs twice. Of two replicas, take the backup with the higher term,
// then the higher index: see BackupGroup.
//
// It returns an error matching ErrDirectory if dir is not a replica's, is in use or is
// damaged; ErrFormat if a newer version wrote it; or the error of w.
func BackupDirectory(dir string, w io.Writer) error {
	s, err := replica.OpenStopped(dir)
	if err != nil {
		return err
	}
	return errors.Join(backupStopped(s, w), s.Close())
}

func backupStopped(s *replica.Stopped, w io.Writer) error {
	if s.Groups() == 0 {
		return fmt.Errorf("%w: the log is empty", ErrDirectory)
	}
	out := wire.NewBackupWriter(w, wire.BackupHead{Cluster: s.Cluster(), At: time.Now().UnixMilli(), Groups: s.Groups()})
	for i := range s.Groups() {
		m := newLockFSM(wire.Version)
		m.onEffects, m.restored = func([]lockfsm.Effect) {}, func() {}
		index, term, err := s.Replay(i, m)
		if err != nil {
			return err
		}
		if err := m.halted(); err != nil {
			return err
		}
		out.Group(wire.BackupGroup{Index: index, Term: term})
		if err := m.Snapshot()(out, nil); err != nil {
			return err
		}
	}
	return out.Close()
}

const (
	// tokenJump is by how much a restored cluster's tokens exceed those of the backup when
	// the clock is wrong, as it is before the time of the backup: twelve days of a million
	// grants a second, or years of what is likely.
	tokenJump = 1 << 40
	// maxRestoredToken leaves room for as many again in the signed columns of stores.
	maxRestoredToken = math.MaxInt64 / 2

	// partItems is how many ticks or names are restored by one entry.
	partItems = 500
)

// A restoration is what is taken from a backup.
type restoration struct {
	info   BackupInfo
	parent [16]byte      // the id of its cluster; zero if that had none
	token  fencing.Token // the last one granted
	ticks  []wire.Tick
	delays []wire.NamedDelay
	grace  time.Duration // for as long a holder of the lost cluster may believe in its lock
}

// readRestoration reads the backup at path, to its end, for a cluster of so many groups.
func readRestoration(path string, groups int) (*restoration, error) {
	f, err := os.Open(path)
	if err != nil {
		return nil, fmt.Errorf("quorumlock: backup cannot be read: %w", err)
	}
	defer func() { _ = f.Close() }()
	r := new(restoration)
	if r.info, err = readBackup(f, r.head, r.line); err != nil {
		return nil, fmt.Errorf("%s: %w", path, err)
	}
	if r.token > maxRestoredToken {
		return nil, fmt.Errorf("%w: %s: token %s is so large that there is no room for larger ones", ErrBackup, path, r.token)
	}
	if err := r.fits(groups); err != nil {
		return nil, fmt.Errorf("%s: %w", path, err)
	}
	return r, nil
}

// fits returns an error if so many groups cannot take all: a tick that was left out could be
// claimed once more, and a name that was left out be granted too soon. It takes the backup of
// more groups than there are to be, or of names that were chosen to fill one page.
func (r *restoration) fits(groups int) error {
	jobs := make([]int, groups)
	for _, t := range r.ticks {
		g := groupOf(t.Job, groups)
		if jobs[g]++; jobs[g] > MaxJobs {
			return fmt.Errorf("%w: one of %d groups would have more than %d of its %d jobs", ErrBackup, groups, MaxJobs, len(r.ticks))
		}
	}
	type place struct{ group, page int }
	bars := make(map[place]int)
	for _, b := range r.delays {
		at := place{groupOf(b.Name, groups), lockfsm.PageOf(lockfsm.Hash(b.Name))}
		if bars[at]++; bars[at] > lockfsm.MaxSlots {
			return fmt.Errorf("%w: one of %d groups would have no room for all of the %d names with a lock delay", ErrBackup, groups, len(r.delays))
		}
	}
	return nil
}

// head takes what outlives a cluster: the tokens, and which ticks were claimed.
func (r *restoration) head(h wire.Head) {
	r.parent = cmp.Or(r.parent, h.Identity.ID)
	r.token = max(r.token, h.Token)
	for _, j := range h.Jobs {
		r.ticks = append(r.ticks, wire.Tick{Job: j.Name, Tick: j.Tick, At: j.At})
	}
	r.grace = max(r.grace, h.Registry.LongestTTL())
}

// line takes of a lock only for how long it is kept from others after its holder is lost,
// as every holder is now.
func (r *restoration) line(l *queue.Queue) {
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
func (r *restoration) of(belongs func(name string) bool) *restoration {
	some := *r
	some.ticks = keep(r.ticks, func(t wire.Tick) bool { return belongs(t.Job) })
	some.delays = keep(r.delays, func(b wire.NamedDelay) bool { return belongs(b.Name) })
	return &some
}

func keep[T any](all []T, is func(T) bool) (some []T) {
	for _, x := range all {
		if is(x) {
			some = append(some, x)
		}
	}
	return some
}

// parts is in how many entries it is restored.
func (r *restoration) parts() uint64 {
	return uint64(max(1, (max(len(r.ticks), len(r.delays))+partItems-1)/partItems))
}

// part returns part i, in the words of a log entry. now is by the wall clock.
func (r *restoration) part(i uint64, now time.Time) *wire.Part {
	p := &wire.Part{Origin: wire.Origin{Sum: r.info.Sum, Done: i, Of: r.parts()}}
	p.Ticks, p.Delays = slicePart(r.ticks, i), slicePart(r.delays, i)
	if i == 0 {
		p.Token = r.beyond(now)
	}
	return p
}

// beyond returns a token that none granted before now exceeds (see tokenAt), those that were
// restored before included. It is no more than that, unless a clock was wrong once, or else the
// next restoration, from another backup, could come out below it.
func (r *restoration) beyond(now time.Time) fencing.Token {
	since := now.Sub(r.info.At)
	if since <= 0 {
		return max(tokenAt(now), r.token+tokenJump)
	}
	return max(tokenAt(now), r.token+fencing.Token(since.Microseconds()))
}

func slicePart[T any](all []T, i uint64) []T {
	from := min(i*partItems, uint64(len(all)))
	return all[from:min(from+partItems, uint64(len(all)))]
}

// awaitsLocked reports whether something is still to be restored before this node may ask
// the group for anything. The state machine's lock is held.
func (g *group) awaitsLocked() bool {
	o := g.fsm.viewLocked().Origin()
	return g.n.restored != "" && (o.Sum != g.n.restored || o.Done < o.Of)
}

// restoreLoop restores the backup part by part in the groups that this replica leads. It
// begins only when no holder of the lost cluster can believe in its lock any more, since
// that cluster has committed nothing after this process began.
func (n *Node) restoreLoop(r *restoration) {
	wait := max(r.grace, n.opts.SessionTTL)
	n.log.Info("backup will be restored after a grace period", "backup", n.restored, "ttl", wait)
	shares := make([]*restoration, len(n.groups))
	for i, g := range n.groups {
		shares[i] = r.of(func(name string) bool { return n.groupOf(name) == g })
	}
	for ok := n.later(wait); ok && !n.ready(); ok = n.later(maxBackoff) {
		for _, g := range n.leading() {
			g.restore(shares[g.index])
		}
	}
}

// restore restores what is missing, as long as that goes on.
func (g *group) restore(r *restoration) {
	var last *wire.Part
	for p := g.nextPart(r); p != nil && (last == nil || p.Done != last.Done); p = g.nextPart(r) {
		e := wire.Entry{Commands: []wire.Command{{Op: wire.Restore, More: &wire.More{Part: p}}}}
		if g.index == 0 && p.Done == 0 && r.parent != ([16]byte{}) { // before any replica is ready, and proposes an id without a parent
			e.Commands = append(e.Commands, identifyCommand(r.parent))
		}
		g.propose(g.termNow(), g.n.encodeOf(byte(r.info.Level), e))
		last = p
	}
}

// nextPart returns what is to be restored next, or nil if all is.
func (g *group) nextPart(r *restoration) (p *wire.Part) {
	g.fsm.view(func(state lockfsm.View) {
		if g.awaitsLocked() {
			p = r.part(state.Origin().Done, g.n.clk.Now())
		}
	})
	return p
}

// ready reports whether this node may ask for something in every group.
func (n *Node) ready() bool {
	return !slices.ContainsFunc(n.groups, func(g *group) bool { return !isClosed(g.ready) })
}
