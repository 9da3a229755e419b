package node

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/quorumlock/quorumlock/fencing"
	"github.com/quorumlock/quorumlock/internal/client"
	"github.com/quorumlock/quorumlock/internal/fast"
	"github.com/quorumlock/quorumlock/internal/link"
	"github.com/quorumlock/quorumlock/internal/pkg/errs"
	"github.com/quorumlock/quorumlock/internal/session"
	"github.com/quorumlock/quorumlock/locktype"
)

// A clientRole is the composition of a process without a replica: a link and its holder, and the fast tier.
type clientRole struct {
	up   *client.Client
	fast *fast.Tier
}

// OpenClient returns a client once a replica has answered, and nobody else relies on what it resumes.
func OpenClient(ctx context.Context, c Config, route link.Route) (*Node, error) {
	up, err := client.Connect(ctx, client.Config{Process: c.Process, Quotas: c.Quotas, OnJeopardy: c.OnJeopardy}, route)
	if err != nil {
		return nil, err
	}
	tier := fast.NewTier(up.Holder.Holder, up, up.SlotDialer)
	n := newNode(up.Holder.Holder, tier, tier, c.Tracer, &clientRole{up: up, fast: tier})
	if err := up.Start(ctx, tier.LoseAll); err != nil {
		return nil, err
	}
	return n, nil
}

func (r *clientRole) clients(ctx context.Context) ([]locktype.ClientInfo, error) {
	return r.up.Clients(ctx)
}

func (r *clientRole) members(ctx context.Context) ([]locktype.Member, error) {
	return r.up.Members(ctx)
}

func (r *clientRole) leader() uint64 {
	leader, _ := r.up.Leader(0)
	return leader
}

func (r *clientRole) resumed() []*session.Hold { return r.up.Holder.Resumed() }

func (r *clientRole) addStatus(s *locktype.Status) { r.up.AddStatus(s) }

func (r *clientRole) addStats(s *locktype.Stats) {
	r.up.AddStats(s)
	r.fast.AddStats(s)
}

func (r *clientRole) serve(context.Context, *link.Caller, link.Stream) error {
	return cmp.Or(r.up.Holder.Err(), errs.ErrNotReplica)
}

func (r *clientRole) hosting(*link.Caller) link.NumberedHosting { return noHosting{} }

func (r *clientRole) withQuorum(ctx context.Context) (context.Context, context.CancelFunc) {
	return context.WithCancel(ctx)
}

func (r *clientRole) shutdown(ctx context.Context) error {
	return r.up.Shutdown(ctx, r.fast.Leave)
}

var errNotResumable = fmt.Errorf("%w: Detach is for clients with an identity", errs.ErrOptions)

func (r *clientRole) detach(ctx context.Context) error {
	if !r.up.Resumable() {
		return errNotResumable
	}
	return errors.Join(r.fast.Leave(ctx), r.up.Detach(ctx))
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
