package session

import (
	"errors"
	"math/rand/v2"
	"slices"
	"testing"
	"time"
	"unsafe"

	"github.com/benbjohnson/clock"
	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock/internal/pkg/errs"
	"github.com/quorumlock/quorumlock/internal/pkg/proc"
	"github.com/quorumlock/quorumlock/internal/state/wire"
	"github.com/quorumlock/quorumlock/internal/testing/testenv"
	"github.com/quorumlock/quorumlock/sessions"
)

var errEnded = errors.New("ended")

// claimSteps are the methods that may change a claim's state, and the arrows of the diagram.
// What has no arrow leaves the state as it is.
var claimSteps = []struct {
	name   string
	do     func(c *claim)
	arrows map[claimState]claimState
}{
	{"ask", (*claim).askLocked, map[claimState]claimState{claimNew: claimAsked, claimSent: claimAsked, claimQueued: claimAsked}},
	{"send", func(c *claim) { c.sendLocked(7) }, map[claimState]claimState{claimAsked: claimSent}},
	{"stand", (*claim).standLocked, map[claimState]claimState{claimSent: claimQueued}},
	{"grant", func(c *claim) { c.grantLocked(c.name, 42, false, nil) }, map[claimState]claimState{claimSent: claimGranted, claimQueued: claimGranted}},
	{"refuse", func(c *claim) { c.refuseLocked(errs.ErrHeld) }, map[claimState]claimState{claimSent: claimGone, claimQueued: claimGone}},
	{"abandon", func(c *claim) { c.abandon() }, map[claimState]claimState{claimAsked: claimGone, claimSent: claimAbandoned, claimQueued: claimAbandoned}},
	{"end", func(c *claim) { c.endLocked(errEnded) },
		map[claimState]claimState{claimAsked: claimGone, claimSent: claimAbandoned, claimQueued: claimAbandoned, claimGranted: claimLost}},
	{"lose", func(c *claim) { c.loseLocked(errEnded) }, map[claimState]claimState{claimGranted: claimLost}},
	{"release", func(c *claim) { _ = c.releaseLocked() }, map[claimState]claimState{claimGranted: claimReleasing}},
	{"hand over", (*claim).handOverLocked, map[claimState]claimState{claimGranted: claimReleasing}},
	{"gone", (*claim).goneLocked, map[claimState]claimState{claimAsked: claimGone, claimSent: claimGone, claimQueued: claimGone,
		claimGranted: claimGone, claimLost: claimGone, claimReleasing: claimGone, claimAbandoned: claimGone}},
}

// newTestHolder returns a holder without groups, whose trust clock stands still.
func newTestHolder(clk clock.Clock) *Manager {
	return New(proc.New(proc.Config{Clock: clk, LeaseClock: func() time.Duration { return 0 }}), Config{}, acceptsAll{})
}

// acceptsAll is a backend that is only asked whether a command may be proposed.
type acceptsAll struct{ Backend }

func (acceptsAll) Accepts(sessions.ID, wire.Command) bool { return true }

// newTestClaim returns a claim of a process that sends nothing.
func newTestClaim() (c *claim, told chan struct{}) {
	hr := newTestHolder(clock.NewMock())
	g := &Group{holder: hr}
	hr.groups = []*Group{g}
	g.proposer.prepare(func() {}, func(*wire.Command) bool { return false })
	told = hr.newAnswer()
	return &claim{session: &groupSession{Session: &Session{holder: hr, state: sessionOpen}, g: g}, name: "job", told: told}, told
}

// Every method leads from every state to where the diagram says, in walks at random that
// meet all of them; and the call that acquires is told once, of the right thing.
func TestClaimDiagram(t *testing.T) {
	seed := testenv.Seed(t)
	rng := rand.New(rand.NewPCG(seed, 14))
	type visit struct {
		state claimState
		step  int
	}
	visits := make(map[visit]int)
	for len(visits) < int(claimGone+1)*len(claimSteps)-1 || visits[visit{claimGone, 0}] < 100 {
		c, told := newTestClaim()
		stream := &c.session.g.proposer
		answered, gaveUp, stood := false, false, false
		var freed chan struct{}
		for range 30 {
			i, was := rng.IntN(len(claimSteps)), c.state()
			step := claimSteps[i]
			if was == claimNew && step.name == "gone" {
				continue // nobody knows of it
			}
			visits[visit{was, i}]++
			want, moves := step.arrows[was]
			if !moves {
				want = was
			}
			said := len(stream.urgent)
			step.do(c)
			about := []any{"seed %d: %s in state %d", seed, step.name, was}
			require.Equal(t, want, c.state(), about...)

			known := c.session.claims.get(c.seq) != nil
			require.Equal(t, want != claimNew && want != claimGone, known, about...)
			require.LessOrEqual(t, c.session.claims.len(), 1, about...)
			if want > claimGranted && !gaveUp && step.name != "abandon" {
				require.Error(t, c.over(), about...)
			}

			var say []wire.Op
			for _, x := range stream.urgent[said:] {
				say = append(say, x.Op)
			}
			switch {
			case step.name == "abandon" && want == claimAbandoned && moves:
				require.Equal(t, []wire.Op{wire.Cancel}, say, about...)
			case step.name == "release" && moves:
				require.Equal(t, []wire.Op{wire.Release}, say, about...)
			default:
				require.Empty(t, say, about...)
			}

			gaveUp = gaveUp || step.name == "abandon" && moves
			waits := was >= claimAsked && was <= claimQueued
			if tells := moves && waits && want >= claimGranted && !gaveUp; tells {
				require.Len(t, told, 1, about...)
				<-told
				require.False(t, answered, about...)
				answered = true
				queued, refusal := c.answer()
				require.Equal(t, stood, queued, about...)
				require.Equal(t, step.name != "grant", refusal != nil, about...)
			}
			require.Empty(t, told, about...)
			stood = c.waited

			if want == claimReleasing && freed == nil {
				freed = c.freedLocked()
			}
			if freed != nil {
				require.Equal(t, want == claimGone, len(freed) == 1, about...)
			}
		}
		left := slices.DeleteFunc(slices.Clone(stream.acquires), func(x *claim) bool { return x.state() != claimAsked })
		require.Equal(t, c.state() == claimAsked, len(left) > 0)
	}
}

// A hold that is over since MaxHold is released once more, and a hold that is lost for another
// reason is not.
func TestClaimReleaseAfterMaxHold(t *testing.T) {
	for cause, want := range map[error]claimState{errs.ErrMaxHold: claimReleasing, errs.ErrRevoked: claimLost} {
		c, _ := newTestClaim()
		for _, step := range []func(){c.askLocked, func() { c.sendLocked(1) }, func() { c.grantLocked("job", 1, false, nil) }} {
			step()
		}
		c.session.holder.LeaseClock = func() time.Duration { return 2 * time.Second }
		c.moreLocked().until = time.Second
		c.loseLocked(cause)
		require.ErrorIs(t, c.releaseLocked(), cause)
		require.ErrorIs(t, c.releaseLocked(), cause, "again")
		require.Equal(t, want, c.state())
		require.Len(t, c.session.g.proposer.urgent, int(want-claimLost), "released once, or not at all")
	}
}

// Two million holds are two million of these, and 96 bytes is a size that memory comes in.
func TestClaimIsSmall(t *testing.T) { require.LessOrEqual(t, unsafe.Sizeof(Hold{}), uintptr(96)) }

// Whoever hears that the hold is over may close its session. That must not come before the word of who is to have the lock.
func TestHandOverComesBeforeTheEndOfItsSession(t *testing.T) {
	h := newTestHold()
	g := h.session.g
	var over []error
	g.proposer.wake = func() { // the node's mutex is held
		over = append(over, h.over())
		g.calls.answer(g.proposer.urgent[0].Extras.Call, Reply{})
	}
	require.NoError(t, h.HandOverTo(t.Context(), sessions.ID{Replica: 2, Epoch: 1, Seq: 1}))
	require.Equal(t, []error{nil}, over, "it was over before that was said")
	require.Equal(t, wire.HandOver, g.proposer.urgent[0].Op)
	require.ErrorIs(t, h.Err(), errs.ErrNotHeld)
}

// Sessions that the cluster closed before Shutdown began to watch them are no sign of a lost quorum, after which
// Shutdown would skip the leadership transfer.
func TestClosedSessionsAreNoLostQuorum(t *testing.T) {
	c, _ := newTestClaim()
	s, hr := c.session.Session, c.session.holder
	s.inGroups = []*groupSession{c.session}
	hr.LeaseClock = func() time.Duration { return time.Hour }
	require.True(t, hr.lapsed([]*Session{s}, time.Second), "while the cluster has still to close it")
	c.session.gone = true
	require.False(t, hr.lapsed([]*Session{s}, time.Second))
}

// The call reads its claim without the lock once it was told, so news of the queue that come later change nothing.
func TestClaimOfAnEndedSessionDoesNotQueue(t *testing.T) {
	c, told := newTestClaim()
	c.askLocked()
	c.sendLocked(1)
	c.endLocked(errs.ErrSessionClosed)
	require.Len(t, told, 1)
	c.standLocked()
	c.goneLocked()
	require.Equal(t, claimGone, c.state())
	require.False(t, c.waited)
}

// A call that found no session of the node's own, and comes to open one only after another
// call has, opens no second one.
func TestOwnSessionOpenedMeanwhileIsUsed(t *testing.T) {
	own := newTestHold().Session()
	own.holder.own.Store(own)
	o := own.holder.openOwn()
	require.True(t, proc.IsClosed(o.done))
	require.NoError(t, o.err)
	require.Same(t, own, o.s)
}

// newTestHold returns a hold in a trusted session of a process that sends nothing.
func newTestHold() *Hold {
	c, told := newTestClaim()
	c.session.trusted.Store(int64(time.Hour))
	h := &Hold{claim: claim{session: c.session, name: c.name, told: told}}
	h.askLocked()
	h.sendLocked(1)
	h.grantLocked(h.name, 1, false, nil)
	return h
}
