package machine

import (
	"bytes"
	"math/rand/v2"
	"reflect"
	"runtime"
	"slices"
	"strconv"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock/internal/state/lockfsm"
	"github.com/quorumlock/quorumlock/internal/state/wire"
	"github.com/quorumlock/quorumlock/internal/testing/testenv"
	"github.com/quorumlock/quorumlock/locktype"
	"github.com/quorumlock/quorumlock/queue"
	"github.com/quorumlock/quorumlock/sessions"
)

// A pool is a machine on which one resumable client takes permits of the lock "pool".
type pool struct {
	*Machine
	client              sessions.ID
	batch, hold, opened uint64
	live                []uint64 // sessions
}

func newPool() *pool {
	p := &pool{Machine: New(wire.Version)}
	key := [16]byte{1}
	p.outside(wire.Command{Op: wire.Enroll, TTL: 10_000, Extras: &wire.Extras{Key: key}})
	p.client = p.ViewLocked().Client(key)
	for range 20 {
		p.say(p.open())
	}
	return p
}

func (p *pool) outside(c wire.Command) {
	p.apply(wire.Entry{Replica: 1, Epoch: 1, Commands: []wire.Command{c}})
}

func (p *pool) apply(e wire.Entry) { p.Apply(entriesOf([][]byte{wire.AppendEntry(nil, &e)})) }

func (p *pool) say(commands ...wire.Command) {
	p.batch++
	p.apply(wire.Entry{Replica: p.client.Replica, Epoch: p.client.Epoch, Batch: p.batch, Commands: commands})
}

func (p *pool) open() wire.Command {
	p.opened++
	p.live = append(p.live, p.opened)
	return wire.Command{Op: wire.Open, Session: p.opened, TTL: 10_000, Owner: "owner " + strconv.FormatUint(p.opened, 10)}
}

func (p *pool) take(session, limit, minHold uint64) wire.Command {
	p.hold++
	return wire.Command{Op: wire.AcquireWithOptions, Session: session, RequestSeq: p.hold, Mode: uint8(queue.Counted), Wait: true, MaxWaiters: wire.MaxWaiters,
		Extras: &wire.Extras{Names: []string{"pool"}, MaxWaitsPerSession: wire.MaxWaiters, Permits: 1, Total: limit, MinHold: minHold}}
}

func about(op wire.Op, session, hold uint64, more wire.Extras) wire.Command {
	return wire.Command{Op: op, Session: session, RequestSeq: hold, NameHash: lockfsm.Hash("pool"), Extras: &more}
}

// change applies a random entry.
func (p *pool) change(rnd *rand.Rand, holders []locktype.Holder) {
	const limit = 3 * fewHolders
	var commands []wire.Command
	for range 1 + rnd.IntN(4) {
		i := rnd.IntN(len(p.live))
		h := holders[rnd.IntN(len(holders))]
		switch k := rnd.IntN(200); {
		case k < 110:
			commands = append(commands, p.take(p.live[i], limit, rnd.Uint64N(2)))
			if k < 2 {
				commands = append(commands, about(wire.Release, p.live[i], p.hold, wire.Extras{}))
			}
		case k < 145:
			commands = append(commands, about(wire.Release, h.Session.Seq, h.Hold, wire.Extras{}))
		case k < 160:
			commands = append(commands, about(wire.Publish, h.Session.Seq, h.Hold, wire.Extras{Value: strconv.Itoa(k)}))
		case k < 175:
			commands = append(commands, wire.Command{Op: wire.Revoke, Name: "pool", Extras: &wire.Extras{Token: h.Token}})
		case k < 195:
			p.outside(about(wire.FireTimer, 0, h.Hold, wire.Extras{Target: h.Session, Kind: uint8(lockfsm.MinHold)}))
		case k < 199:
			who := sessions.ID{Replica: p.client.Replica, Epoch: p.client.Epoch, Seq: p.live[i]}
			p.live = slices.Delete(p.live, i, i+1)
			commands = append(commands, about([]wire.Op{wire.Close, wire.Evict}[k%2], who.Seq, 0, wire.Extras{Target: who}), p.open())
		default:
			p.batch = (p.batch/sessions.Numbers+1)*sessions.Numbers + 1
			p.outside(wire.Command{Op: wire.Resume, Replica: p.client.Replica, Epoch: p.client.Epoch, Renewal: p.batch})
		}
	}
	p.say(commands...)
}

// A refusal is completed some entries later, and still shows the holders of its own moment.
func TestRejectionShowsTheHoldersOfItsEntry(t *testing.T) {
	testenv.SkipSlow(t)
	p, rnd := newPool(), testenv.Rand(t, 0)
	type pending struct {
		refusal *Rejection
		want    *locktype.HeldError
	}
	var late []pending
	replayed := 0
	for step := range 2000 {
		if !p.ViewLocked().InUse("pool") {
			p.say(p.take(p.live[0], 3*fewHolders, 0))
		}
		p.SetWatched(func() bool { return step/500%2 == 1 })
		want := HeldError(p.ViewLocked(), "pool", wire.MaxPermits)
		late = append(late, pending{p.RejectionLocked(nil, "pool"), want})
		if list := p.holderCache.byName["pool"]; list != nil && len(list.changes) > 0 {
			replayed++
		}
		if len(late) > 5 {
			if got := late[0].refusal.HeldError(); !reflect.DeepEqual(late[0].want, got) {
				require.Equal(t, late[0].want, got, "step %d", step)
			}
			late = late[1:]
		}
		p.change(rnd, want.Holders)
	}
	require.Greater(t, replayed, 500)
}

func fullPool(holders uint64) *pool {
	p := newPool()
	for range holders {
		p.say(p.take(1, holders, 0))
	}
	return p
}

// The holders change with each entry, so no two refusals can share a list.
func TestRejectionsCostTheSameWithManyHolders(t *testing.T) {
	allocated := func(holders uint64) uint64 {
		p := fullPool(holders)
		_ = p.RejectionLocked(nil, "pool")
		var before, after runtime.MemStats
		runtime.ReadMemStats(&before)
		for i := range uint64(200) {
			p.say(about(wire.Release, 1, i+1, wire.Extras{}), p.take(1, holders, 0))
			_ = p.RejectionLocked(nil, "pool")
		}
		runtime.ReadMemStats(&after)
		return after.TotalAlloc - before.TotalAlloc
	}
	require.Less(t, allocated(10_000), 2*allocated(200))
}

func TestRejectionOmitsTheCallersOwnHold(t *testing.T) {
	for _, holders := range []uint64{2, 2 * fewHolders} {
		p := fullPool(holders)
		all := p.RejectionLocked(nil, "pool").HeldError().Holders
		want := slices.Clone(all)
		own := p.ViewLocked().Claim(all[0].Session, "pool", all[0].Hold)
		require.Equal(t, want[1:], p.RejectionLocked(own, "pool").HeldError().Holders)
		require.Equal(t, want, all)
	}
}

func TestHolderListsAreDropped(t *testing.T) {
	const holders = 2 * fewHolders
	p := fullPool(holders)
	_ = p.RejectionLocked(nil, "pool")
	for range effectsPerHolder*holders + 1 {
		p.say()
	}
	require.Zero(t, p.holderCache, "when nobody is refused")

	_ = p.RejectionLocked(nil, "pool")
	require.NoError(t, p.Restore(1, bytes.NewReader(fullPool(holders+1).ViewLocked().Bytes()), nil))
	require.Len(t, p.RejectionLocked(nil, "pool").HeldError().Holders, holders+1, "when a snapshot replaces the state")
}
