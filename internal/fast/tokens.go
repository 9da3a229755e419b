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

// The tokens of a slot continue from that of its owner's hold, without gaps. Before the owner uses a token, it raises the
// counter of the group to a ceiling above it. The argument is in docs/design/fast-tier.md, "Tokens".
const (
	// EntryTokens is what one entry may need beside two tokens for each claim in a queue: two for each command, three blocks
	// of lingering holds that end, and the block of one that begins.
	EntryTokens = 2*limits.MaxBatchCommands + 4*wire.LingerBlock
	// MinTokenBlock is how many tokens an owner reserves at first, and if the clock has not passed them.
	MinTokenBlock = 1 << 13
)

// A tokenSupply is what the owner of a slot knows of its tokens.
type tokenSupply struct {
	first   fencing.Token // the sequence begins after it
	clients uint64        // the last number of a client at that time

	ceiling  fencing.Token // the last one that it reserved; guarded by the state machine's lock
	low      fencing.Token // the ceiling is raised when fewer are to spare; guarded by the state machine's lock
	refilled chan struct{} // closed once it was raised; guarded by the slot's log
}

// needed returns the ceiling that the next entry needs. It can grant whatever waits, and each hold that is lost may begin a
// lock delay, which has a number too. The numbers of clients count as well: those of the next table begin at the ceiling.
func (s *tokenSupply) needed(state lockfsm.View) fencing.Token {
	used := max(state.Token(), s.first+fencing.Token(state.Clients().Last-s.clients))
	return used + EntryTokens + 2*fencing.Token(state.Queued())
}

var errTokens = errors.New("quorumlock: one entry of a slot needed more tokens than were reserved")

// guard returns an error if a grant in the slot could use a token that was not reserved.
func (s *tokenSupply) guard(state lockfsm.View) error {
	if state.Token()+wire.LingerBlock > s.ceiling {
		return errTokens
	}
	return nil
}

// blockAfter returns how many tokens to reserve beyond those that are needed, when the clock shows now.
func blockAfter(needed, now fencing.Token) fencing.Token {
	if needed > now+session.TokensIn(session.TokenHorizon) {
		return limits.TokenBlock
	}
	return min(max(now, needed+MinTokenBlock)-needed, limits.TokenBlock)
}

// reserve raises the counter of the slot's group to at least ceiling.
func (o *ownedSlot) reserve(ctx context.Context, ceiling fencing.Token) error {
	name := shard.SlotName(o.slot)
	g := o.t.local.GroupOf(name)
	for {
		var counter fencing.Token
		if g.Machine.View(func(state lockfsm.View) { counter = state.Token() }); counter >= ceiling {
			return nil
		}
		c := wire.Command{Op: wire.Advance, Extras: &wire.Extras{Token: ceiling}}
		if g.Level() < wire.AdvanceLevel {
			c = wire.Command{Op: wire.Reserve, Extras: &wire.Extras{Total: uint64(min(ceiling-counter, wire.MaxReserve))}}
		}
		if _, err := g.Exchange(ctx, name, c); err != nil {
			return err
		}
	}
}

// reserveFirst reserves the tokens with which a new owner begins.
func (o *ownedSlot) reserveFirst(ctx context.Context) error {
	o.supply.first, o.supply.low = o.hold.Token(), MinTokenBlock/2
	o.supply.ceiling = o.supply.first + EntryTokens + MinTokenBlock
	return o.reserve(ctx, o.supply.ceiling)
}

// provide has the table of a new owner go on with these tokens.
func (o *ownedSlot) provide(fsm *machine.Machine) {
	fsm.Update(func() {
		fsm.InitSlotLocked(o.slot, o.supply.first)
		o.supply.clients = fsm.ViewLocked().Clients().Last
	})
}

// admit is called before an entry is applied, one at a time. It returns why none may be, or what to wait for first. That is
// an entry of the strict tier, and never the clock: renewals would wait too.
func (o *ownedSlot) admit(fsm *machine.Machine) (later <-chan struct{}, err error) {
	if o.hold.Err() != nil {
		return nil, errNotOwner
	}
	s := &o.supply
	var needed, ceiling, low fencing.Token
	fsm.View(func(state lockfsm.View) { needed, ceiling, low = s.needed(state), o.supply.ceiling, s.low })
	if needed+low > ceiling && (s.refilled == nil || proc.IsClosed(s.refilled)) {
		refilled := make(chan struct{})
		if s.refilled = refilled; !o.t.local.Go(func() {
			defer close(refilled)
			o.refill(fsm)
		}) {
			return nil, errs.ErrClosed
		}
	}
	if needed > ceiling {
		later = s.refilled
	}
	return later, nil
}

// refill raises the ceiling to a block beyond what is needed.
func (o *ownedSlot) refill(fsm *machine.Machine) {
	ctx, cancel := o.hold.Context(o.t.local.Ctx)
	defer cancel()
	var needed fencing.Token
	fsm.View(func(state lockfsm.View) { needed = o.supply.needed(state) })
	block := blockAfter(needed, session.TokenAt(o.t.local.Clock.Now()))
	if o.reserve(ctx, needed+block) == nil {
		fsm.Update(func() { o.supply.ceiling, o.supply.low = max(o.supply.ceiling, needed+block), block/2 })
	}
}
