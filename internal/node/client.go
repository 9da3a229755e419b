package node

import (
	"context"
	"errors"
	"time"

	"github.com/quorumlock/quorumlock/fencing"
	"github.com/quorumlock/quorumlock/internal/client"
	"github.com/quorumlock/quorumlock/internal/cluster/health"
	"github.com/quorumlock/quorumlock/internal/fast"
	"github.com/quorumlock/quorumlock/internal/link"
	"github.com/quorumlock/quorumlock/internal/pkg/shard"
	"github.com/quorumlock/quorumlock/internal/session"
	"github.com/quorumlock/quorumlock/locktype"
)

// A Client is a node without a replica. It consists of a connection to the cluster and of clients for the slots
// (shards) of the fast tier, whose locks are served from memory. Locks of the strict tier are replicated through Raft.
type Client struct {
	*client.Client
	fast *fast.Tier
}

// OpenClient connects to the cluster. It returns once a replica has responded. A client that resumes the sessions of
// its previous run also waits until that run can no longer be using its locks.
func OpenClient(ctx context.Context, c Config, route link.Route) (*Node, error) {
	cl, err := client.Connect(ctx, client.Config{Process: c.Process, Quotas: c.Quotas, OnJeopardy: c.OnJeopardy}, route)
	if err != nil {
		return nil, err
	}
	sessionManager := cl.Manager.Manager // cl.Manager is a client-side wrapper around it
	fastTier := fast.NewTier(sessionManager, cl, cl.SlotRoute)
	reader := fastTier // it also answers queries about strict locks, through cl
	n := newNode(sessionManager, fastTier, reader, c.Tracer, &Client{cl, fastTier})
	sessionManager.Log.Info("starting")
	sessionManager.LogStop()
	if err := cl.Start(ctx, fastTier.ExpireSessions); err != nil {
		return nil, err
	}
	return n, nil
}

// Ready waits until the client can acquire locks.
func (c *Client) Ready(ctx context.Context) error { return c.Manager.Ready(ctx) }

// Shutdown releases the client's locks in both tiers and closes it. It takes extra time only if ctx has already ended,
// since programs rely on a client to return at their deadline.
func (c *Client) Shutdown(ctx context.Context) error {
	if ctx.Err() != nil {
		return withMinHandoverTime(ctx, c.Manager.Env, neverPaced, c.shutdown)
	}
	return c.shutdown(ctx)
}

func (c *Client) shutdown(ctx context.Context) error {
	return c.Client.Shutdown(ctx, c.fast.Shutdown)
}

// Close stops the client at once.
func (c *Client) Close() error { return c.Manager.Close() }

// Detach releases the fast locks of a resumable client. The strict locks stay held for its next run, which takes over
// its sessions.
func (c *Client) Detach(ctx context.Context) error {
	return errors.Join(c.fast.Shutdown(ctx), c.Client.Detach(ctx))
}

// Leader returns the leader of the first Raft group, as last reported to this client.
func (c *Client) Leader() uint64 {
	leader, _ := c.Client.Leader(shard.FirstGroup)
	return leader
}

func (c *Client) addStatus(s *locktype.Status) health.Report {
	c.AddStatus(s)
	return health.Assess(c.Observe())
}

func (c *Client) addStats(s *locktype.Stats) {
	c.AddStats(s)
	c.fast.AddStats(s)
}

// noLockService stands in for the lock service, which serves clients in other languages. It rejects every call, since
// only a replica can provide that service.
type noLockService struct{ err error }

func (s noLockService) Open(context.Context, string, time.Duration) (string, time.Duration, error) {
	return "", 0, s.err
}

func (s noLockService) OpenNumbered(context.Context, string, time.Duration) (string, time.Duration, error) {
	return "", 0, s.err
}

func (s noLockService) Renew(context.Context, string) (time.Duration, []link.Claim, error) {
	return 0, nil, s.err
}

func (s noLockService) AcquireClaim(context.Context, string, link.Claim, time.Duration, []session.AcquireOption) (link.Grant, error) {
	return link.Grant{}, s.err
}

func (s noLockService) ReleaseClaim(context.Context, string, link.Claim, fencing.Token) error {
	return s.err
}

func (s noLockService) Close(context.Context, string) error { return s.err }

func (s noLockService) Page(context.Context, string, string) ([]locktype.LockInfo, error) {
	return nil, s.err
}
