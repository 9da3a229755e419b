package simulation

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/internal/pkg/proc"
	"github.com/quorumlock/quorumlock/internal/state/wire"
)

// A worker is a goroutine that takes locks through the Go API, of a replica or a client.
type worker struct {
	*world
	life    *life
	dice    dice
	owner   string
	ttl     time.Duration
	own     bool                // it opens sessions, and does not use the node's
	session *quorumlock.Session // nil until it has
	event   feature             // the burst that it is part of
}

// A locker is a node or a session.
type locker interface {
	Acquire(context.Context, string, ...quorumlock.AcquireOption) (*quorumlock.Hold, error)
	TryAcquire(context.Context, string, ...quorumlock.AcquireOption) (*quorumlock.Hold, error)
	AcquireAll(context.Context, []string, ...quorumlock.AcquireOption) (*quorumlock.Hold, error)
	TryAcquireAll(context.Context, []string, ...quorumlock.AcquireOption) (*quorumlock.Hold, error)
}

func (w *world) newWorker(l *life, d dice) *worker {
	return &worker{world: w, life: l, dice: d, owner: l.owner(), ttl: w.TTL}
}

// workersOf is how many goroutines of one life take locks: with quotas, more than these allow.
func (w *world) workersOf(l *life) int {
	if w.has(quotas) {
		return quotaHolds + 1
	}
	return 1 + l.dice.IntN(2)
}

func (w *world) startWorkers(l *life) {
	if w.has(idleHolder) && l.Kind == kindClient && l.process.id == 1 {
		w.holdIdly(l)
		return
	}
	if w.has(spreads) && l.Kind != kindIdentity { // its next life would resume the keys' locks as a worker
		w.joinSpread(l)
	}
	for i := range w.workersOf(l) {
		k := w.newWorker(l, l.dice.fork())
		if k.own = w.has(ownSessions) && l.Kind != kindIdentity && k.dice.chance(.6); k.own {
			k.owner, k.ttl = fmt.Sprint(l.Name, "/", i), pick(k.dice, w.TTL, w.longestTTL())
		}
		w.busy.Go(k.run)
	}
}

func (k *worker) run() {
	pause(k.life.ctx, k.WarmUp-k.now())
	for name := ""; pause(k.life.ctx, k.dice.upTo(pick(k.dice, k.Election/8, 2*k.Election))) && !k.over(); {
		k.life.process.clock.Awake()
		name = k.drawName(k.dice, name)
		names, terms := []string{name}, k.drawTerms(k.dice, k.life.Kind, name)
		if other := pick(k.dice, k.Names...); k.has(sets) && k.dice.chance(.4) && other != name && inSets(name) && inSets(other) {
			names, terms.Set, terms.Linger, terms.Mode = append(names, other), true, 0, quorumlock.ModeExclusive
		}
		if k.beginsBelow(5) && !proc.IsClosed(k.upgraded) { // that release had no Linger
			terms.Linger = 0
		}
		k.lock(names, terms, k.drawKeep(k.dice))
		if k.has(naps) && k.life.Kind == kindClient && k.dice.chance(.5) {
			pause(k.life.ctx, k.TTL+k.dice.upTo(k.TTL))
		}
	}
}

func inSets(name string) bool { return !isFast(name) && !isPool(name) }

func (k *worker) locker() (locker, error) {
	if !k.own {
		return k.life.node, nil
	}
	if k.session == nil || k.session.Err() != nil {
		ctx, cancel := context.WithTimeout(k.ctx, k.TTL)
		defer cancel()
		call := APICall{Method: "OpenSession", From: k.now()}
		s, err := k.life.node.OpenSession(ctx, quorumlock.TTL(k.ttl), quorumlock.Owner(k.owner))
		k.recordCall(k.life, call, err)
		if err != nil {
			return nil, err
		}
		k.session = s
	}
	return k.session, nil
}

// lock makes one claim on each name, and keeps the hold for a while.
func (k *worker) lock(names []string, t Terms, keep time.Duration) {
	on, err := k.locker()
	if err != nil {
		k.expect(err)
		return
	}
	var claims []*Claim
	for _, name := range names {
		claims = append(claims, k.ask(k.life, k.owner, k.ttl, name, t))
	}
	h, err := k.acquire(on, names, claims[0])
	k.recordCall(k.life, APICall{Method: "Acquire", Name: names[0], From: claims[0].Asked, Event: k.event}, err)
	if err != nil {
		k.conclude(claims, refused, err)
		k.note(func() { claims[0].Busy = t.Wait == 0 && !t.Set && errors.Is(err, quorumlock.ErrHeld) })
		if meetsOutage := t.Wait == 0 && errors.Is(err, quorumlock.ErrNoQuorum); !meetsOutage { // noFalseOutage checks that one
			k.expect(err)
		}
		return
	}
	k.use(h, claims, keep)
}

func (k *worker) acquire(on locker, names []string, c *Claim) (*quorumlock.Hold, error) {
	patience := c.Wait
	if patience == 0 {
		patience = k.TTL
	}
	ctx, cancel := context.WithTimeout(k.ctx, patience)
	defer cancel()
	opts := []quorumlock.AcquireOption{quorumlock.MaxHold(c.MaxHold), quorumlock.MinHold(c.MinHold), quorumlock.LockDelay(c.LockDelay),
		quorumlock.Linger(c.Linger), quorumlock.Value(k.value(c))}
	switch c.Mode {
	case quorumlock.ModeShared:
		opts = append(opts, quorumlock.Shared())
	case quorumlock.ModeCounted:
		opts = append(opts, quorumlock.Limit(poolLimit), quorumlock.Permits(c.Permits))
	}
	switch {
	case c.Set && c.Wait == 0:
		return on.TryAcquireAll(ctx, names, opts...)
	case c.Set:
		return on.AcquireAll(ctx, names, opts...)
	case c.Wait == 0:
		return on.TryAcquire(ctx, c.Name, opts...)
	}
	return on.Acquire(ctx, c.Name, opts...)
}

// expect records an error that no caller of this simulation should get.
func (k *worker) expect(err error) {
	usual := []error{context.DeadlineExceeded, context.Canceled, quorumlock.ErrHeld, quorumlock.ErrSessionExpired,
		quorumlock.ErrSessionClosed, quorumlock.ErrRevoked}
	if read(k.world, &k.life.Ended) != 0 {
		usual = append(usual, quorumlock.ErrClosed)
	}
	if errors.Is(err, quorumlock.ErrTakenOver) && k.mayBeTakenOver(k.life) {
		usual = append(usual, quorumlock.ErrTakenOver)
	}
	if k.has(changeMembers) {
		usual = append(usual, quorumlock.ErrRemoved)
	}
	if k.has(operate) { // it resizes
		usual = append(usual, quorumlock.ErrMode, quorumlock.ErrPermits)
	}
	if k.has(sets) && k.has(groups) { // a part of a set may be lost while the next is waited for
		usual = append(usual, quorumlock.ErrLost)
	}
	if isOverload(err) { // noOverload reports it
		usual = append(usual, quorumlock.ErrBusy)
	}
	if k.has(discovery) && k.life.Kind == kindClient && k.ttl > k.TTL { // longer than the grace period
		usual = append(usual, quorumlock.ErrOptions)
	}
	if k.has(quotas) {
		usual = append(usual, quorumlock.ErrQuota)
	}
	if !slices.ContainsFunc(usual, func(u error) bool { return errors.Is(err, u) }) {
		k.surprise("%s: %v", k.life.Name, err)
	}
}

// use relies on a hold until keep is over or the hold is lost. A lost hold is not released, so its LockDelay applies.
func (k *worker) use(h *quorumlock.Hold, claims []*Claim, keep time.Duration) {
	slots, session := h.Slots(), h.Session().ID().String()
	for _, c := range claims {
		token := h.TokenFor(c.Name)
		k.note(func() { c.Granted, c.Token, c.LastToken, c.Slots, c.Session = k.now(), token, token, slots, session })
	}
	end := k.now() + keep
	isInUse := claims[0].ID%2 == 0
	if isInUse {
		_, cancel := h.Context(context.Background())
		defer cancel()
	}
	if k.has(holdCalls) && !claims[0].Idle && k.dice.chance(.4) {
		calls := k.dice.fork()
		k.busy.Go(func() { k.callAbout(h, claims, calls, keep) })
	}
	// Err reads the clock, so this sees what a frozen process would if it woke now.
	for h.Err() == nil && k.now() < end {
		if h.Remaining() == 0 && h.Err() == nil {
			k.surprise("%s: the hold on %s outlives its trust", k.life.Name, h.Name())
			break
		}
		remaining := k.life.process.clock.Truly(h.Remaining())
		k.note(func() { claims[0].Promised = k.now() + remaining })
		t := time.NewTimer(min(end-k.now(), remaining+1))
		select {
		case <-h.Done():
		case <-t.C:
		}
		t.Stop()
	}
	switch err := h.Err(); {
	case err == nil:
		k.release(h, claims)
	case read(k.world, &k.life.Ended) != 0:
		if isInUse && errors.Is(err, quorumlock.ErrClosed) {
			k.finishStep(claims[0])
		}
		k.conclude(claims, withLife, nil)
	case errors.Is(err, quorumlock.ErrMaxHold):
		k.conclude(claims, overdue, nil)
	default:
		k.conclude(claims, lost, err)
	}
}

// finishStep goes on relying on a hold that a clean stop has ended, as a function does that finishes a request. A fault may
// still cost the lock, but not within the time that Remaining has promised.
func (k *worker) finishStep(c *Claim) {
	if how := read(k.world, &k.life.Exit); how == byShutdown || how == byDetach {
		pause(k.life.ctx, min(k.Election/2, read(k.world, &c.Promised)-k.now()))
	}
}

// release ends a hold by Release, or with its session.
func (k *worker) release(h *quorumlock.Hold, claims []*Claim) {
	k.conclude(claims, released, nil)
	k.life.process.clock.Awake()
	ctx, cancel := context.WithTimeout(k.ctx, k.TTL)
	defer cancel()
	confirmed := false
	switch {
	case k.has(holdCalls) && k.dice.chance(.1) && k.handOver(ctx, h, claims):
	case k.session != nil && k.dice.chance(.1) && !(k.has(maxHolds) && k.has(lockDelays)): // it would end an overdue hold without its delay
		confirmed = k.session.Close(ctx) == nil
	default:
		confirmed = h.Release(ctx) == nil && claims[0].Linger == 0
	}
	k.note(func() {
		for _, c := range claims {
			if confirmed {
				c.Freed = k.now()
			}
		}
	})
}

// handOver gives the lock to the last waiter, and reports whether that worked.
func (k *worker) handOver(ctx context.Context, h *quorumlock.Hold, claims []*Claim) bool {
	info, err := k.life.node.Describe(ctx, h.Name())
	if err != nil || len(info.Waiters) == 0 {
		return false
	}
	k.note(func() { claims[0].Outcome = handedOut })
	return h.HandOver(ctx, info.Waiters[len(info.Waiters)-1].Session) == nil
}

// callAbout makes a call about a hold while it is in use, or just after.
func (k *worker) callAbout(h *quorumlock.Hold, claims []*Claim, d dice, keep time.Duration) {
	pause(k.ctx, d.upTo(keep))
	ctx, cancel := context.WithTimeout(k.ctx, k.TTL)
	defer cancel()
	switch c := claims[0]; {
	case d.chance(.5) && c.Mode == quorumlock.ModeExclusive:
		k.note(func() {
			for _, c := range claims {
				c.Downgraded = k.now()
			}
		})
		_ = h.Downgrade(ctx)
	case d.chance(.5):
		_ = h.SetValue(ctx, k.value(c))
	default:
		call := APICall{Method: "Validate", Name: c.Name, From: k.now()}
		k.recordCall(k.life, call, h.Validate(ctx))
	}
}

// finishResumed has a client go on with the holds of its former life.
func (w *world) finishResumed(l *life) {
	holds := l.node.Resumed()
	slices.SortFunc(holds, func(a, b *quorumlock.Hold) int { return int(a.TokenFor(a.Name()) - b.TokenFor(b.Name())) })
	for _, h := range holds {
		k := w.newWorker(l, l.dice.fork())
		var claims []*Claim
		for _, name := range h.Names() {
			c := w.ask(l, k.owner, k.ttl, name, Terms{Mode: h.Mode(), Permits: len(h.Slots()), Set: len(h.Names()) > 1, Resumed: true})
			claims = append(claims, c)
			w.note(func() { c.First = claims[0].ID })
		}
		w.busy.Go(func() { k.use(h, claims, k.drawKeep(k.dice)) })
	}
}

// hotGrants is enough to use up a slot's block of tokens.
const hotGrants = 80_000

// hotLoop takes one lingering lock as often as it can. A fast one is in a slot that others use.
func (w *world) hotLoop(d dice, number int) {
	l := w.anyLiving(d, kindReplica, kindClient)
	if l == nil || l.node.Status().Level < wire.Version { // before an upgrade nothing may linger, and so many entries take minutes
		return
	}
	ctx, cancel := context.WithTimeout(w.ctx, 2*w.TTL)
	defer cancel()
	name, terms := sameSlot(pick(d, w.Names...), fmt.Sprint("hot", number)), Terms{Mode: quorumlock.ModeExclusive, Linger: w.TTL / 2, Wait: 2 * w.TTL, Hot: true}
	c, linger := w.ask(l, l.owner(), w.TTL, name, terms), quorumlock.Linger(terms.Linger)
	for range hotGrants {
		h, err := l.node.Acquire(ctx, name, linger)
		if err != nil {
			break
		}
		if c.Granted != 0 && h.Token() != c.LastToken+1 {
			c = w.ask(l, l.owner(), w.TTL, name, terms)
		}
		w.note(func() {
			if c.Granted == 0 {
				c.Granted, c.Token = w.now(), h.Token()
			}
			c.LastToken, c.Until, c.Outcome = h.Token(), w.now(), released
		})
		_ = h.Release(ctx)
	}
	if c.Granted == 0 {
		w.conclude([]*Claim{c}, refused, nil)
	}
}
