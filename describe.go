package quorumlock

import (
	"cmp"
	"context"
	"iter"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/quorumlock/quorumlock/fencing"
	"github.com/quorumlock/quorumlock/internal/lockfsm"
	"github.com/quorumlock/quorumlock/queue"
	"github.com/quorumlock/quorumlock/sessions"
)

// describeLocked shows a lock as the state has it, with the times as this replica counts
// them. The state machine's lock is held.
func (g *group) describeLocked(state lockfsm.View, l *queue.Queue) LockInfo {
	info := describe(state, l)
	g.n.mu.Lock()
	defer g.n.mu.Unlock()
	at := func(id lockfsm.TimeID) (until time.Time) {
		if until, ok := g.timers.when(id); ok {
			return until.Round(0)
		}
		return time.Time{}
	}
	for _, b := range l.Delays() {
		if until := at(lockfsm.TimeID{Hold: b.ID, What: lockfsm.LockDelay}); until.After(info.DelayedUntil) {
			info.DelayedUntil = until
		}
	}
	i := 0
	for c := range l.Holders() {
		h := &info.Holders[i]
		i++
		h.HeldUntil = at(lockfsm.TimeID{Who: c.Session, Hold: c.Seq, What: lockfsm.MaxHold})
		h.KeptUntil = at(lockfsm.TimeID{Who: c.Session, Hold: c.Seq, What: lockfsm.MinHold})
		if s := state.Registry().Session(c.Session); s != nil {
			if renewed, ok := g.monitor.RenewedAt(c.Session.Replica, c.Session.Epoch); ok {
				h.LeaseUntil = renewed.Add(sessions.Lease(s.TTL)).Round(0)
			}
		}
	}
	return info
}

func describe(state lockfsm.View, l *queue.Queue) LockInfo {
	info := LockInfo{Name: strings.Clone(l.Name), Mode: modeOf(l), Limit: int(l.Limit()), Taken: int(l.Taken()), Holders: holders(state, l)}
	for c := range l.Waiters() {
		info.Waiters = append(info.Waiters, Waiter{
			Session: c.Session, Hold: c.Seq, Owner: state.Owner(c.Session), Replica: c.Session.Replica, Mode: c.Mode,
			Permits: int(c.Permits), Value: strings.Clone(c.Value), Names: namesOf(c), Since: time.UnixMilli(c.At),
		})
	}
	return info
}

func holders(state lockfsm.View, l *queue.Queue) (all []Holder) {
	for c := range l.Holders() {
		h := Holder{
			Session: c.Session, Hold: c.Seq, Owner: state.Owner(c.Session), Replica: c.Session.Replica, Mode: c.Mode,
			Token: c.Token, Value: strings.Clone(c.Value), Names: namesOf(c), AcquiredAt: time.UnixMilli(c.At), Released: c.Is(queue.Leaving), Lingers: c.Is(queue.Lingers),
		}
		h.Slots = intsOf(c.Slots)
		if t := c.Terms; t != nil {
			h.MaxHold, h.MinHold, h.LockDelay = t.MaxHold, t.MinHold, t.Delay
		}
		all = append(all, h)
	}
	return all
}

// modeOf returns the mode of a line's holders, or of who waits first.
func modeOf(l *queue.Queue) (m Mode) {
	for c := range l.Holders() {
		return c.Mode
	}
	for c := range l.Waiters() {
		return c.Mode
	}
	return 0
}

// namesOf returns the names of an acquisition that has several.
func namesOf(c *queue.Claim) (names []string) {
	if !c.Joint() {
		return nil
	}
	for _, p := range c.Parts() {
		names = append(names, strings.Clone(p.Queue().Name))
	}
	return names
}

// publicOf returns the permits that a claim has, and its value.
func publicOf(state lockfsm.View, id sessions.ID, name string, hold uint64) ([]int, string) {
	if c := state.Claim(id, name, hold); c != nil {
		return intsOf(c.Slots), strings.Clone(c.Value)
	}
	return nil, ""
}

func intsOf(slots []uint32) (ints []int) {
	for _, slot := range slots {
		ints = append(ints, int(slot))
	}
	return ints
}

// A LockInfo describes one lock.
type LockInfo struct {
	Name         string
	Mode         Mode      // of the holders, or of the first waiter; zero if there is neither
	Holders      []Holder  // in the order of their grants
	Waiters      []Waiter  // in the order of the queue
	Limit        int       // of a counted lock: its number of permits
	Taken        int       // of a counted lock: how many permits are taken
	DelayedUntil time.Time // until when a LockDelay keeps it from being granted, as seen here; zero if none does
}

// A Waiter is a waiter in the queue of a lock.
type Waiter struct {
	Session sessions.ID
	Hold    uint64 // identifies the wait, together with Session; the hold keeps it
	Owner   string
	Replica uint64 // as in Holder
	Mode    Mode
	Permits int       // of a counted lock: how many it asks for
	Value   string    // the value that the waiter publishes
	Names   []string  // all names of the wait, if there are several
	Since   time.Time // by the waiter's wall clock; for display
}

// Describe returns the holders and waiters of a lock. It is linearizable: it shows the
// effect of every call that returned before, on any replica. What a call left behind when
// its ctx ended, such as a place in the queue, is already gone from reads on the replica
// where it was called, and from reads on others once they have applied that. For a free
// name, Holders and Waiters are empty. Errors match ErrInvalid, ErrClosed, or ctx's error
// if ctx ended first: see ErrNoQuorum.
func (n *Node) Describe(ctx context.Context, name string) (info LockInfo, err error) {
	if err := checkCall(ctx, name); err != nil {
		return LockInfo{}, err
	}
	if n.fast != nil && isFast(name) {
		return n.fast.describe(ctx, name)
	}
	g := n.groupOf(name)
	if n.up != nil {
		return fetch[LockInfo](ctx, n, question{What: askLock, Name: name}, g)
	}
	if !stale(ctx) {
		err = g.consult(ctx)
	}
	if err != nil {
		return LockInfo{}, err
	}
	info = LockInfo{Name: name}
	g.fsm.view(func(state lockfsm.View) {
		if l := state.Queue(name); l != nil {
			info = g.describeLocked(state, l)
		}
	})
	return info, nil
}

// listChunk is how many locks of a list are described at a time.
const listChunk = 100

// List yields the locks in use whose names begin with prefix, in the order of their names.
// A lock is in use while it is held, waited for or kept back by a LockDelay. An empty
// prefix matches all names.
//
// Each lock is shown as it was at some moment after List began, if it was still in use
// then. Different locks may be shown at different moments, since List never holds up the
// log. A lock that is in use all the while is always shown; one that is taken or freed
// meanwhile may be missing. The sequence can be used again, which begins a new list, and by
// several goroutines at once.
//
// The first list of a prefix reads the names of all locks, and sorts those that match. The
// replica keeps them for about 30 seconds after their last use, and later lists cost only
// as much as they yield.
//
// A list that may contain fast names waits for the owners of their slots: after the death of
// one, for up to eight election timeouts.
//
// An error ends the sequence, as its last pair, with a zero LockInfo. Errors are those of
// Describe.
func (n *Node) List(ctx context.Context, prefix string) iter.Seq2[LockInfo, error] {
	return n.ListAfter(ctx, prefix, "")
}

// ListAfter is List for the names that sort after a name, which need not be in use. To read
// a list in pages, stop after each page and pass its last name to the next call. Each call
// is a list of its own, and skips the earlier names at no cost.
func (n *Node) ListAfter(ctx context.Context, prefix, after string) iter.Seq2[LockInfo, error] {
	switch {
	case n.fast != nil && !stale(ctx) && (isFast(prefix) || strings.HasPrefix(FastPrefix, prefix)):
		return n.fast.list(ctx, prefix, after)
	case n.up != nil:
		return n.up.list(ctx, prefix, after)
	}
	return n.listHere(ctx, prefix, after)
}

// listSlot is ListAfter for one slot. If the slot's client is retired for idleness just then, the next one goes on.
func (t *fastTier) listSlot(ctx context.Context, slot int, prefix, after string) iter.Seq2[LockInfo, error] {
	return func(yield func(LockInfo, error) bool) {
		last := after
		err := t.ask(ctx, slot, func(c *Node) error {
			for l, err := range c.ListAfter(ctx, prefix, last) {
				if err != nil || !yield(l, nil) {
					return err
				}
				last = l.Name
			}
			return nil
		})
		if err != nil {
			yield(LockInfo{}, err)
		}
	}
}

// merge yields the locks of several lists in the order of their names.
func merge(sources []iter.Seq2[LockInfo, error], yield func(LockInfo, error) bool) {
	type source struct {
		first LockInfo
		next  func() (LockInfo, error, bool)
	}
	var all []source
	pull := func(s source) (err error) {
		var ok bool
		if s.first, err, ok = s.next(); ok && err == nil {
			all = append(all, s)
		}
		return err
	}
	var err error
	for _, list := range sources {
		next, stop := iter.Pull2(list)
		defer stop()
		err = cmp.Or(err, pull(source{next: next}))
	}
	for err == nil && len(all) > 0 {
		i := 0
		for k := range all {
			if all[k].first.Name < all[i].first.Name {
				i = k
			}
		}
		least := all[i]
		all = slices.Delete(all, i, i+1)
		if !yield(least.first, nil) {
			return
		}
		err = pull(least)
	}
	if err != nil {
		yield(LockInfo{}, err)
	}
}

// listHere is ListAfter for the locks that this replica has.
func (n *Node) listHere(ctx context.Context, prefix, after string) iter.Seq2[LockInfo, error] {
	return func(yield func(LockInfo, error) bool) {
		if err := n.consultFor(ctx); err != nil {
			yield(LockInfo{}, err)
			return
		}
		if len(prefix) > MaxNameLen { // no name has it, and an index would keep it
			return
		}
		// The trackers of an index identify it without keeping its names in memory.
		var refreshed *lockfsm.Tracker
		for start := max(prefix, successor(after)); start != ""; {
			if n.ctx.Err() != nil {
				yield(LockInfo{}, n.err())
				return
			}
			if ctx.Err() != nil {
				yield(LockInfo{}, ctx.Err())
				return
			}
			// One refresh for each index is enough. With more, a list might chase new names for ever.
			x := n.indexes.acquire(n, prefix)
			infos, next, err := x.read(ctx, prefix, start, x.trackers[0] != refreshed)
			n.indexes.release(x, prefix, err == errIndexOutdated)
			if err == errIndexOutdated {
				continue
			}
			if err != nil {
				yield(LockInfo{}, err)
				return
			}
			refreshed, start = x.trackers[0], next
			for _, info := range infos {
				if !yield(info, nil) {
					return
				}
			}
		}
	}
}

// describeChunk describes those of some names that are in use, in order.
func (n *Node) describeChunk(names []string) []LockInfo {
	infos := make([]LockInfo, 0, len(names))
	for _, g := range n.groups {
		infos = g.describeAll(infos, names)
	}
	slices.SortFunc(infos, func(a, b LockInfo) int { return strings.Compare(a.Name, b.Name) })
	return infos
}

// describeAll appends those of some names that are the group's and in use.
func (g *group) describeAll(infos []LockInfo, names []string) []LockInfo {
	g.fsm.view(func(state lockfsm.View) {
		for _, name := range names {
			if g.n.groupOf(name) != g {
				continue
			}
			if l := state.Queue(name); l != nil {
				infos = append(infos, g.describeLocked(state, l))
			}
		}
	})
	return infos
}

// names returns the names in use that begin with prefix, in order.
func (n *Node) names(ctx context.Context, prefix string) ([]string, error) {
	return new(nameScan).finish(ctx, n, prefix)
}

// A nameScan is a scan of the tables of all groups, which can be interrupted and resumed.
type nameScan struct {
	pages int // that were read
	names []string
}

// finish reads the remaining pages, taking the lock once for each, and returns the names with the prefix in order.
func (s *nameScan) finish(ctx context.Context, n *Node, prefix string) ([]string, error) {
	for ; s.pages < len(n.groups)*lockfsm.Pages; s.pages++ {
		if err := ctx.Err(); err != nil {
			return nil, err
		}
		n.groups[s.pages/lockfsm.Pages].fsm.view(func(state lockfsm.View) {
			for _, name := range state.Names(s.pages % lockfsm.Pages) {
				if strings.HasPrefix(name, prefix) {
					s.names = append(s.names, strings.Clone(name))
				}
			}
		})
	}
	slices.Sort(s.names)
	return s.names, nil
}

// A SessionInfo describes a session.
type SessionInfo struct {
	ID         sessions.ID
	Owner      string
	Replica    uint64 // or the number of a client: see sessions.IsClient
	TTL        time.Duration
	OpenedAt   time.Time // by its process's wall clock; for display
	RenewedAt  time.Time // when this replica applied its process's last renewal; zero if unknown
	LeaseUntil time.Time // when it may expire unless it is renewed, as seen here; zero if unknown
	Holds      int       // names that it holds
	Waits      int       // places that it has in wait queues
}

// Sessions returns the live sessions in the order of their ids. It is linearizable, and its
// errors are those of Describe. Holds that MinHold keeps after the end of their session
// belong to none.
//
// A process has a session of its own in each slot of the fast tier that it uses. Of these, Sessions shows those that hold or wait for
// something, unless the owner of the slot does not answer within an election timeout: see Node.Slots.
func (n *Node) Sessions(ctx context.Context) ([]SessionInfo, error) {
	if n.up != nil {
		return fetch[[]SessionInfo](ctx, n, question{What: askSessions}, n.groups...)
	}
	if err := n.consultFor(ctx); err != nil {
		return nil, err
	}
	byID := make(map[sessions.ID]SessionInfo)
	for _, g := range n.groups {
		for _, i := range g.describeSessions() {
			byID[i.ID] = i.with(byID[i.ID])
		}
	}
	if n.fast != nil && !stale(ctx) {
		for _, i := range n.fast.sessions(ctx) {
			byID[i.ID] = i
		}
	}
	return slices.SortedFunc(maps.Values(byID), func(a, b SessionInfo) int { return a.ID.Compare(b.ID) }), nil
}

// with adds what another group says of the session, if it knows it: the session lasts
// as long as it does where it ends first.
func (i SessionInfo) with(other SessionInfo) SessionInfo {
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

// describeSessions tells which sessions are alive in the group.
func (g *group) describeSessions() (infos []SessionInfo) {
	g.fsm.view(func(state lockfsm.View) {
		g.n.mu.Lock()
		defer g.n.mu.Unlock()
		for p := range state.Registry().Processes() {
			renewed, ok := g.monitor.RenewedAt(p.Replica, p.Epoch)
			for s := range p.Sessions() {
				i := SessionInfo{ID: s.ID, Owner: s.Owner, Replica: s.ID.Replica, TTL: s.TTL, OpenedAt: time.UnixMilli(s.OpenedAt)}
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

// heldError tells why a name that is asked for cannot be had now. It does not look at
// those who wait: whoever is refused a long line would cost as much as the line is long.
// own is the claim that asks, if the log has it.
func heldError(state lockfsm.View, own *queue.Claim, name string) *HeldError {
	e := &HeldError{Name: strings.Clone(name)}
	if l := state.Queue(name); l != nil {
		e.Holders, e.Limit, e.Taken, e.Delayed = holders(state, l), int(l.Limit()), int(l.Taken()), len(l.Delays()) > 0
		e.Ahead = l.Waiting()
		if len(e.Holders) > 0 {
			e.Mode = e.Holders[0].Mode
		}
	}
	if own != nil {
		e.Ahead = 0
		for _, p := range own.Parts() {
			if l := p.Queue(); l != nil && l.Name == name {
				e.Ahead = p.Ahead()
			}
		}
		// It may have been granted since its caller gave up: that is no other's hold.
		e.Holders = slices.DeleteFunc(e.Holders, func(x Holder) bool { return x.Session == own.Session && x.Hold == own.Seq })
	}
	return e
}

// modeError tells in which mode a name is in use.
func modeError(c *claim, name string, mode Mode, limit int) error {
	e := &ModeError{Name: strings.Clone(name), Mode: mode, Limit: limit, AskedMode: ModeExclusive}
	if m := c.more.Load(); m != nil {
		e.AskedMode, e.AskedLimit = m.mode, m.limit
	}
	return e
}

// firstBusy returns which of a wait's names is in its way: the first one that
// another session holds, or that others wait for before it.
func firstBusy(state lockfsm.View, c *claim) string {
	own := state.Claim(c.session.id, c.name, c.seq)
	if own == nil || !own.Joint() || own.Holds() {
		return c.name
	}
	for _, p := range own.Parts() {
		if l := p.Queue(); l.Holding() > 0 || len(l.Delays()) > 0 || p.Ahead() > 0 {
			return l.Name
		}
	}
	return c.name
}

// when tells when a time is over.
func (a *timers) when(id lockfsm.TimeID) (at time.Time, ok bool) {
	if x := a.at[id]; x != nil {
		return x.at, true
	}
	return time.Time{}, false
}

// A Holder is a holder of a lock. Its times are for display: they come from the wall clocks
// of two machines, and nothing is decided by them. Of a lock that lingers, Token and
// AcquiredAt are those of the first grant; the Token of the present Hold may be larger.
type Holder struct {
	Session    sessions.ID
	Hold       uint64 // identifies the hold, together with Session
	Owner      string // empty if the session has ended and MinHold keeps the hold
	Replica    uint64 // or the number of a client: see sessions.IsClient
	Mode       Mode
	Token      fencing.Token
	Value      string    // the value that the holder publishes
	Slots      []int     // of a counted lock: its permits, in order
	Names      []string  // all names of the hold, if there are several
	AcquiredAt time.Time // by the wall clock of the process whose call freed the lock
	LeaseUntil time.Time // when its session may expire unless it is renewed, as seen here; zero if unknown
	MaxHold    time.Duration
	HeldUntil  time.Time // when MaxHold ends the hold, as seen here; zero if there is no MaxHold, or the grant has not reached the holder yet
	MinHold    time.Duration
	Released   bool      // its holder released it, and MinHold keeps it
	KeptUntil  time.Time // until when MinHold keeps a released hold, as seen here; zero if it does not
	LockDelay  time.Duration
	Lingers    bool // its process may keep it idle, and gives it up when another caller asks: see Linger
}
