package node

import (
	"context"
	"errors"
	"fmt"
	"iter"

	"github.com/quorumlock/quorumlock/internal/client"
	"github.com/quorumlock/quorumlock/internal/discovery"
	"github.com/quorumlock/quorumlock/internal/engine/replica"
	"github.com/quorumlock/quorumlock/internal/fast"
	"github.com/quorumlock/quorumlock/internal/pkg/check"
	"github.com/quorumlock/quorumlock/internal/pkg/errs"
	"github.com/quorumlock/quorumlock/internal/protocol"
	"github.com/quorumlock/quorumlock/locktype"
)

// An Instance is a node with Options.Discover. It takes locks through a client, and at times hosts a replica beside it,
// which is a node of its own.
type Instance struct {
	*Client
	discovery *discovery.Instance
}

// OpenInstance assembles an instance, and returns without waiting for a cluster. engineCfg is the template for the
// replicas that it hosts.
func OpenInstance(c Config, discover func(context.Context) ([]string, error), engineCfg replica.Config, open Opener) (*Node, error) {
	var cl *client.InstanceClient
	d, err := discovery.New(discovery.Config{
		Process: c.Process, Discover: discover, Grace: c.Grace, Engine: engineCfg,
		OpenReplica:        func(cfg discovery.ReplicaConfig) (discovery.Replica, error) { return openHosted(c, cfg, open) },
		OnClusterAbandoned: func() { cl.ExpireSessions() },
		OnOutage:           func(reason string) { cl.Manager.ExplainOutage(reason) },
	})
	if err != nil {
		return nil, err
	}
	cl = client.NewInstanceClient(client.Config{Process: c.Process, Quotas: c.Quotas, OnJeopardy: c.OnJeopardy}, engineCfg.Groups, d.Route())
	fastTier := fast.NewTier(cl.Manager.Manager, cl, cl.SlotDialer)
	in := &Instance{&Client{cl.Client, fastTier}, d}
	n := newNode(cl.Manager.Manager, fastTier, staleReader{fastTier, in}, c.Tracer, in)
	cl.Start(fastTier.ExpireSessions)
	d.Start()
	return n, nil
}

// hosted returns the replica that the instance hosts, or nil.
func (in *Instance) hosted() *hostedReplica {
	h, _ := in.discovery.Hosted().(*hostedReplica)
	return h
}

// Ready waits until the instance can take locks, and the cluster no longer waits for its vote.
func (in *Instance) Ready(ctx context.Context) error {
	if err := check.Context(ctx); err != nil {
		return err
	}
	select {
	case <-in.discovery.Joined():
	case <-in.Manager.Ctx.Done():
		return in.Manager.Err()
	case <-ctx.Done():
		return errs.WithContext(fmt.Errorf("%w: %s", errs.ErrNoQuorum, in.discovery.WaitReason()), ctx.Err())
	}
	return in.Client.Ready(ctx)
}

// Shutdown releases the instance's locks, hands over its vote, and closes it.
func (in *Instance) Shutdown(ctx context.Context) error {
	return errors.Join(in.Client.Shutdown(ctx), in.discovery.Shutdown(ctx))
}

// Close stops the client and the hosted replica at once.
func (in *Instance) Close() error { return errors.Join(in.Client.Close(), in.discovery.Close()) }

// Members lists the cluster's replicas.
func (in *Instance) Members(ctx context.Context) ([]locktype.Member, error) {
	if h := in.hostedForStaleRead(ctx); h != nil {
		return h.Members(ctx)
	}
	return in.Client.Members(ctx)
}

// Clients lists the cluster's clients, which include all instances.
func (in *Instance) Clients(ctx context.Context) ([]locktype.ClientInfo, error) {
	if h := in.hostedForStaleRead(ctx); h != nil {
		return h.Clients(ctx)
	}
	return in.Client.Clients(ctx)
}

func (in *Instance) addStatus(s *locktype.Status) {
	in.Client.addStatus(s)
	in.discovery.AddStatus(s)
}

func (in *Instance) addStats(s *locktype.Stats) {
	in.Client.addStats(s)
	if h := in.hosted(); h != nil {
		r := h.node.Stats()
		s.Applies, s.Syncs, s.Expiries, s.MemberChanges = r.Applies, r.Syncs, r.Expiries, r.MemberChanges
		s.SlotsOwned, s.Links, s.PassedOn, s.Hosted = r.SlotsOwned, r.Links, r.PassedOn, r.Hosted
	}
}

// hostedForStaleRead returns the hosted replica if there is one and ctx allows a stale read.
func (in *Instance) hostedForStaleRead(ctx context.Context) *hostedReplica {
	if ctx == nil || !protocol.StaleAllowed(ctx) {
		return nil
	}
	return in.hosted()
}

// A staleReader passes stale reads to the hosted replica, and all others to the client.
type staleReader struct {
	client protocol.Reader
	in     *Instance
}

func (r staleReader) reader(ctx context.Context) protocol.Reader {
	if h := r.in.hostedForStaleRead(ctx); h != nil {
		return h.node.reader
	}
	return r.client
}

func (r staleReader) Describe(ctx context.Context, name string) (locktype.LockInfo, error) {
	return r.reader(ctx).Describe(ctx, name)
}

func (r staleReader) ListAfter(ctx context.Context, prefix, after string) iter.Seq2[locktype.LockInfo, error] {
	return r.reader(ctx).ListAfter(ctx, prefix, after)
}

func (r staleReader) Watch(ctx context.Context, prefix string, yield func(locktype.Event, error) bool) {
	r.reader(ctx).Watch(ctx, prefix, yield)
}

func (r staleReader) Sessions(ctx context.Context) ([]locktype.SessionInfo, error) {
	return r.reader(ctx).Sessions(ctx)
}

func (r staleReader) Jobs(ctx context.Context, prefix string) ([]locktype.JobInfo, error) {
	return r.reader(ctx).Jobs(ctx, prefix)
}
