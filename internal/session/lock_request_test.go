package session

import (
	"errors"
	"log/slog"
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

// requestSteps are the methods that may change a claim's state, and the arrows of the diagram.
// What has no arrow leaves the state as it is.
var requestSteps = []struct {
	name   string
	do     func(c *lockRequest)
	arrows map[requestState]requestState
}{
	{"enqueue", (*lockRequest).enqueueLocked, map[requestState]requestState{requestNew: requestUnsent, requestSent: requestUnsent, requestQueued: requestUnsent}},
	{"markSent", func(c *lockRequest) { c.markSentLocked(7) }, map[requestState]requestState{requestUnsent: requestSent}},
	{"markQueued", (*lockRequest).markQueuedLocked, map[requestState]requestState{requestSent: requestQueued}},
	{"grant", func(c *lockRequest) { c.grantLocked(c.name, 42, false, nil) }, map[requestState]requestState{requestSent: requestGranted, requestQueued: requestGranted}},
	{"reject", func(c *lockRequest) { c.rejectLocked(errs.ErrHeld) }, map[requestState]requestState{requestSent: requestDone, requestQueued: requestDone}},
	{"abandon", func(c *lockRequest) { c.abandon() }, map[requestState]requestState{requestUnsent: requestDone, requestSent: requestAbandoned, requestQueued: requestAbandoned}},
	{"terminate", func(c *lockRequest) { c.endLocallyLocked(errEnded) },
		map[requestState]requestState{requestUnsent: requestDone, requestSent: requestAbandoned, requestQueued: requestAbandoned, requestGranted: requestLost}},
	{"lose", func(c *lockRequest) { c.markLostLocked(errEnded) }, map[requestState]requestState{requestGranted: requestLost}},
	{"release", func(c *lockRequest) { _ = c.releaseLocked() }, map[requestState]requestState{requestGranted: requestReleasing}},
	{"hand over", (*lockRequest).handOverLocked, map[requestState]requestState{requestGranted: requestReleasing}},
	{"finish", (*lockRequest).markDoneLocked, map[requestState]requestState{requestUnsent: requestDone, requestSent: requestDone, requestQueued: requestDone,
		requestGranted: requestDone, requestLost: requestDone, requestReleasing: requestDone, requestAbandoned: requestDone}},
}

// newTestManager returns a manager without groups, whose lease clock stands still.
func newTestManager(clk clock.Clock) *Manager {
	return New(proc.New(proc.Config{Log: slog.New(slog.DiscardHandler), Clock: clk, LeaseClock: func() time.Duration { return 0 }}), Config{}, acceptsAll{})
}

// acceptsAll is a backend that is only asked whether a command may be proposed.
type acceptsAll struct{ Backend }

func (acceptsAll) MayPropose(sessions.ID, wire.Command) bool { return true }

// newTestRequest returns a lock request of a process that sends nothing.
func newTestRequest() (c *lockRequest, wake chan struct{}) {
	m := newTestManager(clock.NewMock())
	g := &Group{manager: m}
	m.groups = []*Group{g}
	g.proposer.init(func() {}, func(*wire.Command) bool { return false })
	wake = m.newWakeChan()
	return &lockRequest{session: &groupSession{Session: &Session{manager: m, state: sessionOpen}, group: g}, name: "job", wake: wake}, wake
}

// Every method leads from every state to where the diagram says, in walks at random that
// meet all of them; and the call that acquires is told once, of the right thing.
func TestRequestDiagram(t *testing.T) {
	seed := testenv.Seed(t)
	rng := rand.New(rand.NewPCG(seed, 14))
	type visit struct {
		state requestState
		step  int
	}
	visits := make(map[visit]int)
	for len(visits) < int(requestDone+1)*len(requestSteps)-1 || visits[visit{requestDone, 0}] < 100 {
		c, wake := newTestRequest()
		stream := &c.session.group.proposer
		answered, gaveUp, partQueued := false, false, false
		var freed chan struct{}
		for range 30 {
			i, was := rng.IntN(len(requestSteps)), c.state()
			step := requestSteps[i]
			if was == requestNew && step.name == "finish" {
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

			known := c.session.requests.get(c.seq) != nil
			require.Equal(t, want != requestNew && want != requestDone, known, about...)
			require.LessOrEqual(t, c.session.requests.len(), 1, about...)
			wantUngranted := 0
			if known && !c.wasGranted() {
				wantUngranted = 1
			}
			require.Equal(t, wantUngranted, c.session.ungranted, about...)
			if want > requestGranted && !gaveUp && step.name != "abandon" {
				require.Error(t, c.recordedEndErr(), about...)
			}

			var say []wire.Op
			for _, x := range stream.urgent[said:] {
				say = append(say, x.Op)
			}
			switch {
			case step.name == "abandon" && want == requestAbandoned && moves:
				require.Equal(t, []wire.Op{wire.Cancel}, say, about...)
			case step.name == "release" && moves:
				require.Equal(t, []wire.Op{wire.Release}, say, about...)
			default:
				require.Empty(t, say, about...)
			}

			gaveUp = gaveUp || step.name == "abandon" && moves
			waits := was >= requestUnsent && was <= requestQueued
			if tells := moves && waits && want >= requestGranted && !gaveUp; tells {
				require.Len(t, wake, 1, about...)
				<-wake
				require.False(t, answered, about...)
				answered = true
				queued, rejection := c.result()
				require.Equal(t, partQueued, queued, about...)
				require.Equal(t, step.name != "grant", rejection != nil, about...)
			}
			require.Empty(t, wake, about...)
			partQueued = c.wasQueued

			if want == requestReleasing && freed == nil {
				freed = c.freedChanLocked()
			}
			if freed != nil {
				require.Equal(t, want == requestDone, len(freed) == 1, about...)
			}
		}
		left := slices.DeleteFunc(slices.Clone(stream.acquires), func(x *lockRequest) bool { return x.state() != requestUnsent })
		require.Equal(t, c.state() == requestUnsent, len(left) > 0)
	}
}

// A hold that is over since MaxHold is released once more, and a hold that is lost for another
// reason is not.
func TestRequestReleaseAfterMaxHold(t *testing.T) {
	for cause, want := range map[error]requestState{errs.ErrMaxHold: requestReleasing, errs.ErrRevoked: requestLost} {
		c, _ := newTestRequest()
		for _, step := range []func(){c.enqueueLocked, func() { c.markSentLocked(1) }, func() { c.grantLocked("job", 1, false, nil) }} {
			step()
		}
		c.session.manager.LeaseClock = func() time.Duration { return 2 * time.Second }
		c.ensureDetailsLocked().maxHoldDeadline = time.Second
		c.markLostLocked(cause)
		require.ErrorIs(t, c.releaseLocked(), cause)
		require.ErrorIs(t, c.releaseLocked(), cause, "again")
		require.Equal(t, want, c.state())
		require.Len(t, c.session.group.proposer.urgent, int(want-requestLost), "released once, or not at all")
	}
}

// Two million holds are two million of these, and 96 bytes is a size that memory comes in.
func TestRequestIsSmall(t *testing.T) { require.LessOrEqual(t, unsafe.Sizeof(Hold{}), uintptr(96)) }

// Whoever hears that the hold is over may close its session. That must not come before the word of who is to have the lock.
func TestHandOverComesBeforeTheEndOfItsSession(t *testing.T) {
	h := newTestHold()
	g := h.session.group
	var over []error
	g.proposer.wakeSender = func() { // the node's mutex is held
		over = append(over, h.recordedEndErr())
		g.calls.complete(g.proposer.urgent[0].Extras.CallID, Reply{})
	}
	require.NoError(t, h.HandOverUnchecked(t.Context(), sessions.ID{Replica: 2, Epoch: 1, Seq: 1}))
	require.Equal(t, []error{nil}, over, "it was over before that was said")
	require.Equal(t, wire.HandOver, g.proposer.urgent[0].Op)
	require.ErrorIs(t, h.Err(), errs.ErrNotHeld)
}

// Sessions that the cluster closed before Shutdown began to watch them are no sign of a lost quorum, after which
// Shutdown would skip the leadership transfer.
func TestClosedSessionsAreNoLostQuorum(t *testing.T) {
	c, _ := newTestRequest()
	s, m := c.session.Session, c.session.manager
	s.groupSessions = []*groupSession{c.session}
	m.LeaseClock = func() time.Duration { return time.Hour }
	require.True(t, m.wouldHaveExpired([]*Session{s}, time.Second), "while the cluster has still to close it")
	c.session.removed = true
	require.False(t, m.wouldHaveExpired([]*Session{s}, time.Second))
}

// The call reads its claim without the lock once it was told, so news of the queue that come later change nothing.
func TestRequestOfAnEndedSessionDoesNotQueue(t *testing.T) {
	c, wake := newTestRequest()
	c.enqueueLocked()
	c.markSentLocked(1)
	c.endLocallyLocked(errs.ErrSessionClosed)
	require.Len(t, wake, 1)
	c.markQueuedLocked()
	c.markDoneLocked()
	require.Equal(t, requestDone, c.state())
	require.False(t, c.wasQueued)
}

// A call that found no session of the node's own, and comes to open one only after another
// call has, opens no second one.
func TestDefaultSessionOpenedMeanwhileIsUsed(t *testing.T) {
	own := newTestHold().Session()
	own.manager.defaultSession.Store(own)
	o := own.manager.openDefaultSession()
	require.True(t, proc.IsClosed(o.done))
	require.NoError(t, o.err)
	require.Same(t, own, o.s)
}

// newTestHold returns a hold in a trusted session of a process that sends nothing.
func newTestHold() *Hold {
	c, wake := newTestRequest()
	c.session.leaseExpiry.Store(int64(time.Hour))
	h := &Hold{lockRequest: lockRequest{session: c.session, name: c.name, wake: wake}}
	h.enqueueLocked()
	h.markSentLocked(1)
	h.grantLocked(h.name, 1, false, nil)
	return h
}
