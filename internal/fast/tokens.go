package fast

import (
	"context"
	"errors"

	"github.com/quorumlock/quorumlock/fencing"
	"github.com/quorumlock/quorumlock/internal/pkg/errs"
	"github.com/quorumlock/quorumlock/internal/pkg/limits"
	"github.com/quorumlock/quorumlock/internal/pkg/proc"
	"github.com/quorumlock/quorumlock/internal/pkg/shard"
	"github.com/quorumlock/quorumlock/internal/session"
	"github.com/quorumlock/quorumlock/internal/state/lockfsm"
	"github.com/quorumlock/quorumlock/internal/state/machine"
	"github.com/quorumlock/quorumlock/internal/state/wire"
)

// The fast tier grants locks from memory, and its names are partitioned into slots. A replica owns a slot by holding an
// ownership lock in a group of the strict (Raft-replicated) tier, here called the strict group. The slot's fencing
// tokens start right after the token with which the ownership lock was granted. The owner reserves tokens before it
// uses them, by raising the strict group's counter to a ceiling, so a later owner's tokens are higher.
//
// Tokens are also tied to the wall clock: session.TokenAt converts a time to a token. Reservations avoid running ahead
// of the token for the current time. See docs/design/fast-tier.md, "Tokens".
const (
	// EntryTokens bounds the tokens that the commands of one entry in the slot's own in-memory log need. Each command
	// may need two. Cached locks need more. A process that caches a lock keeps it after a release, and reacquires it
	// locally with tokens from a range of TokensPerCachedLock. If the process loses the lock, the slot's token counter
	// skips that whole range. The state machine lets one entry skip at most three ranges. A fourth range is for a
	// cached lock that the entry grants.
	EntryTokens = 2*limits.MaxBatchCommands + 4*wire.TokensPerCachedLock
	// MinTokenBlock is how many tokens an owner reserves initially, and while its tokens are ahead of the clock.
	MinTokenBlock = 1 << 13
)

// A tokenReservation tracks the tokens that the owner of a slot has reserved.
type tokenReservation struct {
	base         fencing.Token // the slot's tokens start after this one
	baseClientID uint64        // the highest client ID when this owner started

	ceiling  fencing.Token // highest reserved token; guarded by the state machine's lock
	lowWater fencing.Token // refill when fewer unused tokens remain; guarded by the state machine's lock
	refilled chan struct{} // closed when the latest refill has finished; used only by ensureTokensForEntry, which is serialized
}

// requiredCeiling returns the ceiling that the next entry needs. Beyond EntryTokens, each queued request may need two
// tokens: the entry may grant it, and the new hold may be lost at once. The loss starts a lock delay (a timer that
// blocks grants), whose ID is a token too.
//
// The ceiling must also cover the IDs that the slot has assigned to its clients. A later owner that starts with an
// empty lock table derives its client IDs from its own base token, which lies above this owner's ceiling. So counting
// each client ID as one token ensures that no ID is repeated.
func (r *tokenReservation) requiredCeiling(state lockfsm.View) fencing.Token {
	used := max(state.Token(), r.base+fencing.Token(state.ClientAllocator().Last-r.baseClientID))
	return used + EntryTokens + 2*fencing.Token(state.RequestsInQueues())
}

var errTokensExhausted = errors.New("quorumlock: one entry of a slot needed more tokens than were reserved")

// checkWithinReservation returns an error if a grant in the slot could use a token that was not reserved.
func (r *tokenReservation) checkWithinReservation(state lockfsm.View) error {
	if state.Token()+wire.TokensPerCachedLock > r.ceiling {
		return errTokensExhausted
	}
	return nil
}

// blockSize returns how many tokens to reserve beyond needed. now is the current time as a token (see session.TokenAt).
// The block has between MinTokenBlock and limits.MaxTokenBlock tokens. It exceeds the minimum only as far as needed+block
// stays at or below now. If needed is so far ahead that some clock must be wrong, the clock is ignored.
func blockSize(needed, now fencing.Token) fencing.Token {
	if needed > now+session.TokensIn(session.MaxPlausibleTokenAhead) {
		return limits.MaxTokenBlock
	}
	return min(max(now, needed+MinTokenBlock)-needed, limits.MaxTokenBlock)
}

// reserve raises the token counter of the slot's strict group to at least ceiling.
func (o *ownedSlot) reserve(ctx context.Context, ceiling fencing.Token) error {
	name := shard.SlotName(o.slot)
	g := o.tier.replica.GroupOf(name)
	var counter fencing.Token
	if g.Machine.View(func(state lockfsm.View) { counter = state.Token() }); counter >= ceiling {
		return nil
	}
	return g.Call(ctx, name, wire.Command{Op: wire.AdvanceTokens, Extras: &wire.Extras{Token: ceiling}})
}

// reserveInitialTokens reserves a new owner's first tokens.
func (o *ownedSlot) reserveInitialTokens(ctx context.Context) error {
	o.tokens.base, o.tokens.lowWater = o.ownership.Token(), MinTokenBlock/2
	o.tokens.ceiling = o.tokens.base + EntryTokens + MinTokenBlock
	return o.reserve(ctx, o.tokens.ceiling)
}

// LowestBaseToken returns the lowest token of any ownership lock in this replica's copy of the log, or zero if no slot
// has an owner. The slots grant only higher tokens. The strict counters give no such bound, since they are at the ceilings.
func (rt *ReplicaTier) LowestBaseToken() (lowest fencing.Token) {
	for slot := range shard.Slots {
		name := shard.SlotName(slot)
		rt.replica.GroupOf(name).Machine.View(func(state lockfsm.View) {
			l := state.Queue(name)
			if l == nil {
				return
			}
			for c := range l.Holders() {
				if lowest.IsZero() || c.Token < lowest {
					lowest = c.Token
				}
			}
		})
	}
	return lowest
}

// initTokens makes a new owner's table continue from the first reserved token.
func (o *ownedSlot) initTokens(fsm *machine.Machine) {
	fsm.Update(func() {
		fsm.InitSlotLocked(o.slot, o.tokens.base)
		o.tokens.baseClientID = fsm.ViewLocked().ClientAllocator().Last
	})
}

// ensureTokensForEntry is called before each entry is applied, never concurrently. It returns an error if no entry may
// be applied, or a channel to wait on if the entry needs more tokens. The wait lasts until the strict group has
// committed a new reservation. It never waits for the wall clock to catch up with the tokens, because a waiting entry
// also blocks the lease renewals of the slot's clients.
func (o *ownedSlot) ensureTokensForEntry(fsm *machine.Machine) (wait <-chan struct{}, err error) {
	if o.ownership.Err() != nil {
		return nil, errNotOwner
	}
	r := &o.tokens
	var needed, ceiling, low fencing.Token
	fsm.View(func(state lockfsm.View) {
		needed, ceiling, low = r.requiredCeiling(state), o.tokens.ceiling, r.lowWater
	})
	if needed+low > ceiling && (r.refilled == nil || proc.IsClosed(r.refilled)) {
		refilled := make(chan struct{})
		if r.refilled = refilled; !o.tier.replica.Go(func() {
			defer close(refilled)
			o.refill(fsm)
		}) {
			return nil, errs.ErrClosed
		}
	}
	if needed > ceiling {
		wait = r.refilled
	}
	return wait, nil
}

// refill raises the ceiling to one block beyond what the next entry needs.
func (o *ownedSlot) refill(fsm *machine.Machine) {
	ctx, cancel := o.ownership.Context(o.tier.replica.Ctx)
	defer cancel()
	var needed fencing.Token
	fsm.View(func(state lockfsm.View) { needed = o.tokens.requiredCeiling(state) })
	block := blockSize(needed, session.TokenAt(o.tier.replica.Clock.Now().Add(-o.tier.replica.TokenLag)))
	if o.reserve(ctx, needed+block) == nil {
		fsm.Update(func() { o.tokens.ceiling, o.tokens.lowWater = max(o.tokens.ceiling, needed+block), block/2 })
	}
}
