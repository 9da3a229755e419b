package quorumlock

import (
	"context"
	"log/slog"

	"github.com/quorumlock/quorumlock/internal/link"
	"github.com/quorumlock/quorumlock/internal/node"
	"github.com/quorumlock/quorumlock/internal/pkg/check"
	"github.com/quorumlock/quorumlock/internal/session/quota"
)

// Package remote is a separate module that needs unexported parts of this package. It calls them through these hooks in
// package link, which documents each hook. The hooks open a client (a node without a replica), serve clients on a
// replica, and back the lock service, which serves clients in other languages.
func init() {
	// Open is Connect with a Route that has only a dial function and an identity.
	link.Open = func(ctx context.Context, options any, id *link.Identity, dial link.Dial) (any, error) {
		return link.Connect(ctx, options, link.Route{Dial: dial, Identity: id})
	}
	link.Connect = func(ctx context.Context, options any, r link.Route) (any, error) {
		o := *options.(*Options)
		o.fillDefaults()
		n, err := node.OpenClient(ctx, o.nodeConfig(), r)
		return (*Node)(n), err
	}
	link.Serve = func(ctx context.Context, n any, c *link.Caller, s link.Stream) error {
		r, err := nodeImpl(n).Replica()
		if err != nil {
			return err
		}
		return r.Server.Serve(ctx, c, s)
	}
	link.CheckServing = func(n any) *link.NoReplicaError { return nodeImpl(n).CheckServing() }
	link.Cluster = func(n any) string { return nodeImpl(n).SessionManager().Cluster } // the cluster's name
	link.Logger = func(n any) *slog.Logger { return nodeImpl(n).SessionManager().Log }
	// In the lock service, a replica hosts sessions: it keeps them on its callers' behalf. The next two hooks return
	// the same object, which does that. NumberedHosting extends Hosting with sessions whose requests are numbered.
	link.HostSessions = func(n any, caller *link.Caller) link.Hosting { return nodeImpl(n).LockService(caller) }
	link.HostNumbered = func(n any, caller *link.Caller) link.NumberedHosting { return nodeImpl(n).LockService(caller) }
	link.WithQuorum = func(ctx context.Context, n any) (context.Context, context.CancelFunc) {
		return nodeImpl(n).WithQuorum(ctx)
	}
	link.CheckQuotas = func(quotas any) error {
		return check.Collect(func(errorf func(string, ...any)) { quota.Check(errorf, quotas.([]Quota)) })
	}
}

func init() {
	node.OverridesOf = func(options any) *node.Overrides { return &options.(*Options).overrides }
}

// nodeImpl returns the implementation of n, which must be a *Node. Package link passes nodes as any, because importing
// this package would be an import cycle.
func nodeImpl(n any) *node.Node { return n.(*Node).impl() }
