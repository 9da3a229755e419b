package node

import (
	"context"
	"errors"
	"time"

	"github.com/quorumlock/quorumlock/fencing"
	"github.com/quorumlock/quorumlock/internal/client"
	"github.com/quorumlock/quorumlock/internal/fast"
	"github.com/quorumlock/quorumlock/internal/link"
	"github.com/quorumlock/quorumlock/internal/pkg/errs"
	"github.com/quorumlock/quorumlock/locktype"
)

// A Client is a node without a replica: a link to the cluster, and clients of the slots of the fast tier.
type Client struct {
	*client.Client
	fast *fast.Tier
}

// OpenClient returns a client once a replica has answered, and nobody else relies on what it resumes.
func OpenClient(ctx context.Context, c Config, route link.Route) (*Node, error) {
	up, err := client.Connect(ctx, client.Config{Process: c.Process, Quotas: c.Quotas, OnJeopardy: c.OnJeopardy}, route)
	if err != nil {
		return nil, err
	}
	tier := fast.NewTier(up.Manager.Manager, up, up.SlotDialer)
	n := newNode(up.Manager.Manager, tier, tier, c.Tracer, &Client{up, tier})
	if err := up.Start(ctx, tier.LoseAll); err != nil {
		return nil, err
	}
	return n, nil
}

// Ready implements Role.
func (c *Client) Ready(ctx context.Context) error { return c.Manager.Ready(ctx) }

// Shutdown implements Role.
func (c *Client) Shutdown(ctx context.Context) error { return c.Client.Shutdown(ctx, c.fast.Leave) }

// Detach releases the fast locks of a resumable client, and leaves the strict ones for its next incarnation.
func (c *Client) Detach(ctx context.Context) error {
	return errors.Join(c.fast.Leave(ctx), c.Client.Detach(ctx))
}

// Leader implements Role.
func (c *Client) Leader() uint64 {
	leader, _ := c.Client.Leader(0)
	return leader
}

func (c *Client) addStatus(s *locktype.Status) { c.AddStatus(s) }

func (c *Client) addStats(s *locktype.Stats) {
	c.AddStats(s)
	c.fast.AddStats(s)
}

// noHosting refuses every call of a hosted session: only a replica can serve them.
type noHosting struct{}

func (noHosting) Open(context.Context, string, time.Duration) (string, time.Duration, error) {
	return "", 0, errs.ErrNotReplica
}

func (noHosting) OpenNumbered(context.Context, string, time.Duration) (string, time.Duration, error) {
	return "", 0, errs.ErrNotReplica
}

func (noHosting) KeepAlive(context.Context, string) (time.Duration, error) {
	return 0, errs.ErrNotReplica
}

func (noHosting) Renew(context.Context, string) (time.Duration, []link.Claim, error) {
	return 0, nil, errs.ErrNotReplica
}

func (noHosting) Acquire(context.Context, string, string, time.Duration, any) (link.Grant, error) {
	return link.Grant{}, errs.ErrNotReplica
}

func (noHosting) AcquireClaim(context.Context, string, link.Claim, time.Duration, any) (link.Grant, error) {
	return link.Grant{}, errs.ErrNotReplica
}

func (noHosting) Release(context.Context, string, string, fencing.Token) error {
	return errs.ErrNotReplica
}

func (noHosting) ReleaseClaim(context.Context, string, link.Claim, fencing.Token) error {
	return errs.ErrNotReplica
}

func (noHosting) Close(context.Context, string) error { return errs.ErrNotReplica }

func (noHosting) Page(context.Context, string, string) (any, error) { return nil, errs.ErrNotReplica }
