package lockfsm

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock/fencing"
	"github.com/quorumlock/quorumlock/internal/state/wire"
	"github.com/quorumlock/quorumlock/internal/testing/testenv"
	"github.com/quorumlock/quorumlock/queue"
	"github.com/quorumlock/quorumlock/sessions"
)

// twins apply one log: one FSM with its indexes, and one that loses them before each command and so always scans.
type twins struct {
	t                *testing.T
	indexed, scanned *FSM // scanned may be nil
	batch, hold      uint64
	hosted           []sessions.ID
}

const twinSessions = 8

func newTwins(t *testing.T, scanned *FSM) *twins {
	w := &twins{t: t, indexed: New(wire.Version), scanned: scanned}
	w.apply(wire.Entry{Replica: 1, Epoch: 1, Commands: []wire.Command{{Op: wire.Boot}}})
	for s := range uint64(twinSessions) {
		w.say(wire.Command{Op: wire.Open, Session: s + 1, TTL: 10_000})
	}
	for i := range byte(2) {
		key := [16]byte{i + 1}
		w.say(wire.Command{Op: wire.OpenServiceSession, TTL: 10_000, Extras: &wire.Extras{Key: key}})
		w.hosted = append(w.hosted, serviceSessionID(w.indexed.View().Client(key).Replica))
	}
	return w
}

func (w *twins) apply(e wire.Entry) []Effect {
	effects := w.indexed.ApplyDecoded(&e)
	if w.scanned != nil {
		w.scanned.table.indexes = nil
		if want := w.scanned.ApplyDecoded(&e); !slices.Equal(want, effects) {
			w.t.Fatalf("%v: %v, and a scan gives %v", e.Commands[0].Op, effects, want)
		}
	}
	return effects
}

func (w *twins) say(c wire.Command) []Effect {
	w.batch++
	return w.apply(wire.Entry{Replica: 1, Epoch: 1, Batch: w.batch, Commands: []wire.Command{c}})
}

func (w *twins) take(session uint64, mode queue.Mode, permits, of uint64, names ...string) {
	w.hold++
	w.say(wire.Command{Op: wire.AcquireWithOptions, Session: session, RequestSeq: w.hold, Mode: uint8(mode), Wait: true, MaxWaiters: wire.MaxWaiters,
		Extras: &wire.Extras{Names: names, MaxWaitsPerSession: wire.MaxWaiters, Permits: permits, Total: of}})
}

func (w *twins) takeHosted(id sessions.ID, mode queue.Mode, name string) []Effect {
	return w.say(wire.Command{Op: wire.ForServiceSession, Name: name, Mode: uint8(mode), Wait: true, MaxWaiters: wire.MaxWaiters,
		Extras: &wire.Extras{Target: id, Kind: uint8(wire.AcquireWithOptions)}})
}

func (w *twins) revoke(name string, token fencing.Token) []Effect {
	return w.say(wire.Command{Op: wire.Revoke, Name: name, Extras: &wire.Extras{Token: token}})
}

func (w *twins) resize(name string, permits uint64) []Effect {
	return w.say(wire.Command{Op: wire.Resize, Name: name, Extras: &wire.Extras{Total: permits}})
}

func (w *twins) handOver(name string, to uint64) []Effect {
	h := w.claims(name)[0]
	return w.say(wire.Command{Op: wire.HandOver, Session: h.Session.Seq, RequestSeq: h.Seq, NameHash: Hash(name),
		Extras: &wire.Extras{Target: sessions.ID{Replica: 1, Epoch: 1, Seq: to}}})
}

func (w *twins) release(c *queue.Claim, name string) {
	if wire.IsServiceSession(c.Session) {
		w.say(wire.Command{Op: wire.ForServiceSession, Name: name, RequestSeq: c.Seq, Extras: &wire.Extras{Target: c.Session, Kind: uint8(wire.Release)}})
		return
	}
	w.say(wire.Command{Op: wire.Release, Session: c.Session.Seq, RequestSeq: c.Seq, NameHash: Hash(c.Parts()[0].Queue().Name)})
}

func (w *twins) claims(name string) []*queue.Claim {
	q := w.indexed.View().Queue(name)
	if q == nil {
		return nil
	}
	return slices.AppendSeq(slices.Collect(q.Holders()), q.Waiters())
}

func (w *twins) step(rnd *rand.Rand, length int) {
	session, name := 1+rnd.Uint64N(twinSessions), []string{"counted", "exclusive"}[rnd.IntN(2)]
	claims, counted := w.claims(name), name == "counted"
	limit := uint64(200)
	if counted && len(claims) > 0 {
		limit = uint64(claims[0].Queue().Limit())
	}
	switch k := rnd.IntN(10); {
	case len(claims) < length && k < 6 || len(claims) < 2:
		switch {
		case counted && k == 0:
			w.take(session, queue.Counted, 150+rnd.Uint64N(50), limit, name)
		case counted:
			w.take(session, queue.Counted, 1, limit, name)
		case k == 0:
			w.take(session, queue.Exclusive, 0, 0, name, "other")
		case k == 1:
			w.takeHosted(w.hosted[rnd.IntN(2)], queue.Exclusive, name)
		default:
			w.take(session, queue.Exclusive, 0, 0, name)
		}
	case k < 7:
		w.release(claims[rnd.IntN(len(claims))], name)
	case k < 9 && counted:
		w.revoke(name, claims[rnd.IntN(len(claims))].Token-fencing.Token(rnd.IntN(2)))
	case counted:
		w.resize(name, 140+rnd.Uint64N(70))
	case wire.IsServiceSession(claims[0].Session):
		w.release(claims[0], name)
	default:
		w.handOver(name, 1+rnd.Uint64N(twinSessions+1))
	}
}

func TestIndexGivesWhatAScanGives(t *testing.T) {
	w, rnd := newTwins(t, New(wire.Version)), testenv.Rand(t, 0)
	for _, id := range w.hosted {
		for i := range 2 * longQueue {
			w.takeHosted(id, queue.Shared, fmt.Sprint("read ", i))
		}
	}
	indexed := map[string]int{}
	for step := range 12_000 {
		w.step(rnd, []int{300, 300, 10}[step/2000%3])
		for q, x := range w.indexed.table.indexes {
			require.True(t, w.indexed.table.has(q) && x.size <= 2*claimsIn(q), "an index is kept too long")
			if x.size > 0 {
				indexed[q.Name]++
			}
		}
	}
	require.Greater(t, min(indexed["counted"], indexed["exclusive"]), 1000)
	require.Equal(t, w.scanned.View().Bytes(), w.indexed.View().Bytes())
}

// Each case disguises a bystander, behind the back of the rules, as what the command looks for. A scan would find it.
func TestLookupsSkipBystanders(t *testing.T) {
	const n = 1000
	warm := func(f func()) {
		for range scansPerIndex + 1 {
			f()
		}
	}
	t.Run("force on a counted lock", func(t *testing.T) {
		w := newTwins(t, nil)
		for range n {
			w.take(1, queue.Counted, 1, n, "a")
		}
		warm(func() { w.revoke("a", 2*n) })
		w.claims("a")[n/2].Token = n
		w.revoke("a", n)
		require.Equal(t, n-1, len(w.claims("a")))
	})
	t.Run("force on readers", func(t *testing.T) {
		w := newTwins(t, nil)
		for range n {
			w.take(1, queue.Shared, 0, 0, "a")
		}
		w.claims("a")[n/2].Token = 7
		w.revoke("a", 7)
		require.Equal(t, n, len(w.claims("a")))
	})
	t.Run("resize", func(t *testing.T) {
		w := newTwins(t, nil)
		for range n {
			w.take(1, queue.Counted, 1, 2, "a")
		}
		warm(func() { w.resize("a", 2) })
		w.claims("a")[n/2].Permits = 2
		w.resize("a", 1)
		require.Equal(t, n, len(w.claims("a")))
	})
	t.Run("hand-over", func(t *testing.T) {
		w := newTwins(t, nil)
		for range n {
			w.take(1, queue.Exclusive, 0, 0, "a")
		}
		w.take(2, queue.Exclusive, 0, 0, "a")
		warm(func() { w.handOver("a", 3) })
		w.claims("a")[n/2].Session.Seq = 2
		w.handOver("a", 2)
		require.Equal(t, w.hold, w.claims("a")[0].Seq)
	})
	t.Run("hosted session", func(t *testing.T) {
		w := newTwins(t, nil)
		id := w.hosted[0]
		for i := range n {
			w.take(1, queue.Shared, 0, 0, "long")
			w.takeHosted(id, queue.Shared, fmt.Sprint(i))
		}
		w.take(1, queue.Shared, 0, 0, "short")
		warm(func() { w.indexed.table.claimByName(id, "long") })
		for _, name := range []string{"long", "short"} {
			w.indexed.table.sessions[w.indexed.table.sessionIndex(id)].claims[1] = w.claims(name)[0]
			require.Nil(t, w.indexed.table.claimByName(id, name))
			require.Nil(t, w.indexed.View().ServiceClaim(id, name))
		}
	})
}
