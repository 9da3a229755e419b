package scenarios

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/fencing"
	"github.com/quorumlock/quorumlock/internal/lab"
	"github.com/quorumlock/quorumlock/internal/link"
	"github.com/quorumlock/quorumlock/internal/lockfsm"
	"github.com/quorumlock/quorumlock/internal/simlog"
	"github.com/quorumlock/quorumlock/internal/simtest"
	"github.com/quorumlock/quorumlock/sessions"
)

const serviceTTL = 10 * time.Second

// A service is five simulated replicas that serve hosted sessions, at the newest feature level.
type service struct {
	*simtest.Sim
	t     *testing.T
	ctx   context.Context
	nodes map[uint64]*quorumlock.Node
}

func inService(t *testing.T, groups int, test func(s *service)) {
	simtest.RunWith(t, func(o *quorumlock.Options, _ func() time.Duration) { o.Groups = groups }, func(t *testing.T, s *simtest.Sim, nodes map[uint64]*quorumlock.Node, _ func(time.Duration)) {
		simtest.AwaitFeatureLevel(t, nodes, lockfsm.NumberedLevel)
		synctest.Wait()
		ctx, cancel := context.WithTimeout(t.Context(), time.Hour)
		defer cancel()
		test(&service{s, t, ctx, nodes})
	})
}

// inBothTiers runs a test with a strict name, in one of two groups, and with a fast one.
func inBothTiers(t *testing.T, test func(s *service, name string)) {
	for _, name := range []string{"job", "fast/job"} {
		t.Run(name, func(t *testing.T) { inService(t, 2, func(s *service) { test(s, name) }) })
	}
}

func (s *service) at(id uint64) link.NumberedHosting {
	return link.HostNumbered(s.nodes[id], &link.Caller{MaxClients: 1000})
}

func (s *service) session(owner string, numbered bool) string {
	open := s.at(1).Open
	if numbered {
		open = s.at(1).OpenNumbered
	}
	id, _, err := open(s.ctx, owner, serviceTTL)
	require.NoError(s.t, err)
	synctest.Wait()
	return id
}

func (s *service) grant(id, name string, number uint64, options ...quorumlock.AcquireOption) link.Grant {
	s.t.Helper()
	g, err := s.at(1).AcquireClaim(s.ctx, id, link.Claim{Name: name, Number: number}, 0, options)
	require.NoError(s.t, err)
	synctest.Wait()
	return g
}

func (s *service) hold(name string) *quorumlock.Hold {
	s.t.Helper()
	h, err := s.nodes[1].Acquire(s.ctx, name)
	require.NoError(s.t, err)
	return h
}

type hostedResult struct {
	link.Grant
	err error
}

// aside begins an Acquire, and returns once it has its answer or waits.
func (s *service) aside(at uint64, id, name string, number uint64, wait time.Duration) (answer <-chan hostedResult, hangUp func()) {
	ctx, cancel := context.WithCancel(s.ctx)
	c := make(chan hostedResult, 1)
	go func() {
		g, err := s.at(at).AcquireClaim(ctx, id, link.Claim{Name: name, Number: number}, wait, plain)
		c <- hostedResult{g, err}
	}()
	simtest.Elapse(10 * time.Millisecond)
	return c, func() { cancel(); synctest.Wait() }
}

// claims returns who holds a name, and then who waits for it.
func (s *service) claims(name string) (owners []string) {
	info, err := s.nodes[1].Describe(s.ctx, name)
	require.NoError(s.t, err)
	for _, h := range info.Holders {
		owners = append(owners, h.Owner)
	}
	for _, w := range info.Waiters {
		owners = append(owners, w.Owner)
	}
	return owners
}

func (s *service) force(name string, token fencing.Token) {
	require.NoError(s.t, s.nodes[1].Admin().ForceRelease(s.ctx, name, token, quorumlock.Audit{By: "operator", Reason: "stuck"}))
}

// bystander returns a replica other than 1 that does not own the slot of a fast name, and the owner.
func (s *service) bystander(name string) (id, owner uint64) {
	if owner = slotOwner(s.nodes[1], lab.SlotOf(name)); owner == 2 {
		return 3, owner
	}
	return 2, owner
}

func TestNumberedLateCopiesHaveNoEffect(t *testing.T) {
	inBothTiers(t, func(s *service, name string) {
		t, id, reader := s.t, s.session("worker", true), s.session("reader", true)
		claim := func(number uint64) link.Claim { return link.Claim{Name: name, Number: number} }
		s.grant(reader, name, 1, quorumlock.Shared())
		first := s.grant(id, name, 1, quorumlock.Shared())
		require.NoError(t, s.at(2).ReleaseClaim(s.ctx, id, claim(1), first.Token))
		require.Equal(t, first.Token, s.grant(id, name, 2, quorumlock.Shared()).Token, "no token tells the two holds apart")
		require.ErrorIs(t, s.at(3).ReleaseClaim(s.ctx, id, claim(1), first.Token), quorumlock.ErrNotHeld)
		require.ErrorIs(t, s.at(3).ReleaseClaim(s.ctx, id, claim(1), 0), quorumlock.ErrNotHeld)
		require.ErrorIs(t, s.at(3).ReleaseClaim(s.ctx, id, claim(2), first.Token+1), quorumlock.ErrNotHeld)
		require.Equal(t, []string{"reader", "worker"}, s.claims(name))

		require.NoError(t, s.at(4).ReleaseClaim(s.ctx, id, claim(2), 0))
		late := s.session("late", true)
		require.ErrorIs(t, s.at(4).ReleaseClaim(s.ctx, late, claim(2), 0), quorumlock.ErrNotHeld, "it overtakes its Acquire")
		for _, id := range []string{id, late} {
			_, err := s.at(5).AcquireClaim(s.ctx, id, claim(2), 0, []quorumlock.AcquireOption{quorumlock.Shared()})
			require.ErrorIs(t, err, link.ErrClaimEnded)
		}
		require.Equal(t, []string{"reader"}, s.claims(name))
	})
}

func TestNumberedClaimsOfOneSessionExcludeEachOther(t *testing.T) {
	inBothTiers(t, func(s *service, name string) {
		id := s.session("worker", true)
		first := s.grant(id, name, 2)
		answer, _ := s.aside(2, id, name, 1, time.Second)
		require.Empty(s.t, answer)
		require.NoError(s.t, s.at(3).ReleaseClaim(s.ctx, id, link.Claim{Name: name, Number: 2}, 0))
		next := <-answer
		require.NoError(s.t, next.err)
		require.Greater(s.t, next.Token, first.Token)
	})
}

func TestNumberedWaitKeepsItsPlaceBetweenCalls(t *testing.T) {
	inBothTiers(t, func(s *service, name string) {
		t, h, id := s.t, s.hold(name), s.session("worker", true)
		_, hangUp := s.aside(2, id, name, 1, time.Hour)
		go func() { _, _ = s.nodes[3].Acquire(s.ctx, name) }()
		hangUp()
		simtest.Elapse(2 * abandonedGraceAtMost)
		for i := range uint64(40) {
			_, _, err := s.at(1).Renew(s.ctx, id)
			require.NoError(t, err)
			answer, _ := s.aside(1+i%5, id, name, 1, time.Hour)
			a := <-answer
			require.ErrorIs(t, a.err, quorumlock.ErrHeld)
			require.True(t, a.Waiting)
		}
		require.Equal(t, []string{"owner-1", "worker", "owner-3"}, s.claims(name))
		sent := time.Now()
		answer, _ := s.aside(4, id, name, 1, time.Hour)
		require.NoError(t, h.Release(s.ctx))
		a := <-answer
		require.NoError(t, a.err)
		require.Greater(t, time.Until(sent.Add(a.Lease)), time.Second)
	})
}

// abandonedGraceAtMost is how long a wait of a session without numbers outlasts its caller.
const abandonedGraceAtMost = time.Second

func TestNumberedWaitEnds(t *testing.T) {
	inBothTiers(t, func(s *service, name string) {
		t, id := s.t, s.session("worker", true)
		s.hold(name)
		answer, _ := s.aside(2, id, name, 1, time.Second)
		a := <-answer
		require.ErrorIs(t, a.err, quorumlock.ErrHeld)
		require.False(t, a.Waiting)
		require.Equal(t, []string{"owner-1"}, s.claims(name), "its time is over")

		s.aside(2, id, name, 2, time.Hour)
		for range 6 {
			simtest.Elapse(2 * time.Second)
			_, _, err := s.at(1).Renew(s.ctx, id)
			require.NoError(t, err)
		}
		require.Equal(t, []string{"owner-1"}, s.claims(name), "it was not repeated")
	})
}

func TestNumberedWaiterThatDiesLosesItsOtherLocks(t *testing.T) {
	inService(t, 2, func(s *service) {
		id := s.session("worker", true)
		s.hold("b")
		s.grant(id, "a", 1)
		died := time.Now()
		s.aside(2, id, "b", 2, time.Hour) // its connection stays open
		s.hold("a")
		require.LessOrEqual(s.t, time.Since(died), serviceTTL)
	})
}

func TestNumberedHolderIsToldOfAForcedRelease(t *testing.T) {
	inService(t, 2, func(s *service) {
		t, id := s.t, s.session("worker", true)
		s.grant(id, "kept", 1)
		g := s.grant(id, "forced", 2)
		s.Pause(4, true)
		s.force("forced", g.Token)
		s.Each(func(own *simlog.Sim) { own.CatchUp(4) }) // by a snapshot
		for range 2 {
			lease, lost, err := s.at(4).Renew(s.ctx, id)
			require.NoError(t, err)
			require.GreaterOrEqual(t, lease, sessions.Trust(serviceTTL))
			require.Equal(t, []link.Claim{{Name: "forced", Number: 2}}, lost)
		}
		_, err := s.at(2).KeepAlive(s.ctx, id)
		require.ErrorIs(t, err, quorumlock.ErrNotHeld, "through a handler that cannot name the loss")
		require.ErrorIs(t, s.at(3).ReleaseClaim(s.ctx, id, link.Claim{Name: "forced", Number: 2}, g.Token), quorumlock.ErrNotHeld)
		_, lost, err := s.at(5).Renew(s.ctx, id)
		require.NoError(t, err)
		require.Empty(t, lost)
		require.Equal(t, []string{"worker"}, s.claims("kept"))
	})
}

func TestNumbersMustFitTheSession(t *testing.T) {
	inBothTiers(t, func(s *service, name string) {
		for number, numbered := range []bool{true, false} {
			id, c := s.session("worker", numbered), link.Claim{Name: name, Number: uint64(number)}
			_, err := s.at(2).AcquireClaim(s.ctx, id, c, 0, plain)
			require.ErrorIs(s.t, err, quorumlock.ErrInvalid)
			require.ErrorContains(s.t, err, "number")
			require.ErrorIs(s.t, s.at(2).ReleaseClaim(s.ctx, id, c, 0), quorumlock.ErrInvalid)
		}
	})
}
