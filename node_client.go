package quorumlock

import (
	"cmp"
	"context"
	"fmt"
	"time"

	"github.com/quorumlock/quorumlock/fencing"
	"github.com/quorumlock/quorumlock/internal/link"
)

// A clientRole is the composition of a process without a replica: a link and its holder, and the fast tier.
type clientRole struct {
	up   *uplink
	fast *fastTier
}

// openClient returns a client once a replica has answered, and nobody else relies on what it resumes.
func openClient(ctx context.Context, c nodeConfig, route link.Route) (*Node, error) {
	up, err := connectCluster(ctx, clientConfig{process: c.process, quotas: c.quotas, onJeopardy: c.onJeopardy}, route)
	if err != nil {
		return nil, err
	}
	tier := newTier(up.n, up, up.slotDialer)
	n := newNode(up.n, tier, tier, c.tracer, &clientRole{up: up, fast: tier})
	if err := up.start(ctx, tier.loseAll); err != nil {
		return nil, err
	}
	return n, nil
}

func (r *clientRole) clients(ctx context.Context) ([]ClientInfo, error) { return r.up.Clients(ctx) }

func (r *clientRole) members(ctx context.Context) ([]Member, error) { return r.up.Members(ctx) }

func (r *clientRole) leader() uint64 {
	leader, _ := r.up.leader(0)
	return leader
}

func (r *clientRole) addStatus(s *Status) { r.up.addStatus(s) }

func (r *clientRole) addStats(s *Stats) {
	r.up.addStats(s)
	r.fast.addStats(s)
}

func (r *clientRole) serve(context.Context, *link.Caller, link.Stream) error {
	return cmp.Or(r.up.n.err(), ErrNotReplica)
}

func (r *clientRole) hosting(*link.Caller) link.NumberedHosting { return noHosting{} }

func (r *clientRole) withQuorum(ctx context.Context) (context.Context, context.CancelFunc) {
	return context.WithCancel(ctx)
}

func (r *clientRole) shutdown(ctx context.Context) error {
	r.fast.leave(ctx)
	return r.up.Shutdown(ctx)
}

var errNotResumable = fmt.Errorf("%w: Detach is for clients with an identity", ErrOptions)

func (r *clientRole) detach(ctx context.Context) error {
	if !r.up.resumable() {
		return errNotResumable
	}
	r.fast.leave(ctx)
	return r.up.Detach(ctx)
}

// noHosting refuses every call of a hosted session: only a replica can serve them.
type noHosting struct{}

func (noHosting) Open(context.Context, string, time.Duration) (string, time.Duration, error) {
	return "", 0, ErrNotReplica
}

func (noHosting) OpenNumbered(context.Context, string, time.Duration) (string, time.Duration, error) {
	return "", 0, ErrNotReplica
}

func (noHosting) KeepAlive(context.Context, string) (time.Duration, error) { return 0, ErrNotReplica }

func (noHosting) Renew(context.Context, string) (time.Duration, []link.Claim, error) {
	return 0, nil, ErrNotReplica
}

func (noHosting) Acquire(context.Context, string, string, time.Duration, any) (link.Grant, error) {
	return link.Grant{}, ErrNotReplica
}

func (noHosting) AcquireClaim(context.Context, string, link.Claim, time.Duration, any) (link.Grant, error) {
	return link.Grant{}, ErrNotReplica
}

func (noHosting) Release(context.Context, string, string, fencing.Token) error { return ErrNotReplica }

func (noHosting) ReleaseClaim(context.Context, string, link.Claim, fencing.Token) error {
	return ErrNotReplica
}

func (noHosting) Close(context.Context, string) error { return ErrNotReplica }

func (noHosting) Page(context.Context, string, string) (any, error) { return nil, ErrNotReplica }
