package simtest

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/fencing"
	"github.com/quorumlock/quorumlock/internal/door"
	"github.com/quorumlock/quorumlock/internal/link"
	"github.com/quorumlock/quorumlock/internal/lockservice"
	"github.com/quorumlock/quorumlock/internal/pkg/shard"
)

// ServiceTTL is the TTL of the sessions of a Service.
const ServiceTTL = 10 * time.Second

// A Service is five simulated replicas that serve hosted sessions, at the newest feature level.
type Service struct {
	*Sim
	T     *testing.T
	Ctx   context.Context
	Nodes map[uint64]*quorumlock.Node
}

// RunService is Run with a Service of that many groups.
func RunService(t *testing.T, groups int, test func(s *Service)) {
	RunWith(t, func(o *quorumlock.Options, _ func() time.Duration) { o.Groups = groups }, func(t *testing.T, s *Sim, nodes map[uint64]*quorumlock.Node, _ func(time.Duration)) {
		synctest.Wait()
		ctx, cancel := context.WithTimeout(t.Context(), time.Hour)
		defer cancel()
		test(&Service{s, t, ctx, nodes})
	})
}

// At returns what serves hosted sessions at a replica.
func (s *Service) At(id uint64) lockservice.Hosting {
	return door.Core(s.Nodes[id]).LockService(&link.Caller{MaxClients: 1000})
}

// Session opens a hosted session at replica 1. It opens one without numbers as an earlier release would.
func (s *Service) Session(owner string, numbered bool) string {
	open := s.At(1).Open
	if numbered {
		open = s.At(1).OpenNumbered
	}
	id, _, err := open(lockservice.ProbeAsEarlierRelease(s.Ctx), owner, ServiceTTL)
	require.NoError(s.T, err)
	synctest.Wait()
	return id
}

// Grant acquires a free name for a hosted session. It serves the number 0 as an earlier release would.
func (s *Service) Grant(id, name string, number uint64, options ...quorumlock.AcquireOption) link.Grant {
	s.T.Helper()
	g, err := s.At(1).AcquireClaim(lockservice.ProbeAsEarlierRelease(s.Ctx), id, link.Claim{Name: name, Number: number}, 0, options)
	require.NoError(s.T, err)
	synctest.Wait()
	return g
}

// Hold acquires a name for replica 1 itself.
func (s *Service) Hold(name string) *quorumlock.Hold {
	s.T.Helper()
	h, err := s.Nodes[1].Acquire(s.Ctx, name)
	require.NoError(s.T, err)
	return h
}

// HostedResult is how a hosted acquire ended.
type HostedResult struct {
	link.Grant
	Err error
}

// Aside begins an Acquire, and returns once it has its answer or waits.
func (s *Service) Aside(at uint64, id, name string, number uint64, wait time.Duration) (answer <-chan HostedResult, hangUp func()) {
	ctx, cancel := context.WithCancel(s.Ctx)
	c := make(chan HostedResult, 1)
	go func() {
		g, err := s.At(at).AcquireClaim(ctx, id, link.Claim{Name: name, Number: number}, wait, Plain)
		c <- HostedResult{g, err}
	}()
	Elapse(10 * time.Millisecond)
	return c, func() { cancel(); synctest.Wait() }
}

// Claims returns who holds a name, and then who waits for it.
func (s *Service) Claims(name string) (owners []string) {
	info, err := s.Nodes[1].Describe(s.Ctx, name)
	require.NoError(s.T, err)
	for _, h := range info.Holders {
		owners = append(owners, h.Owner)
	}
	for _, w := range info.Waiters {
		owners = append(owners, w.Owner)
	}
	return owners
}

// Force forces a holder out.
func (s *Service) Force(name string, token fencing.Token) {
	require.NoError(s.T, s.Nodes[1].Admin().ForceRelease(s.Ctx, name, token, quorumlock.Audit{By: "operator", Reason: "stuck"}))
}

// Bystander returns a replica other than 1 that does not own the slot of a fast name, and the owner.
func (s *Service) Bystander(name string) (id, owner uint64) {
	synctest.Wait() // replica 1 may not have applied the grant of the slot yet
	if owner = SlotOwner(s.Nodes[1], shard.SlotOf(name)); owner == 2 {
		return 3, owner
	}
	return 2, owner
}

// HoldFast has a replica hold a fast name in a long session, in the slot of another owner.
func (s *Service) HoldFast(name string, options ...quorumlock.AcquireOption) (holder, owner uint64) {
	require.NoError(s.T, s.Hold(name).Release(s.Ctx))
	holder, owner = s.Bystander(name)
	own, err := s.Nodes[holder].OpenSession(s.Ctx, quorumlock.TTL(time.Hour))
	require.NoError(s.T, err)
	_, err = own.Acquire(s.Ctx, name, options...)
	require.NoError(s.T, err)
	return holder, owner
}
