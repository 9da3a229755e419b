package node

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/quorumlock/quorumlock/internal/client"
	"github.com/quorumlock/quorumlock/internal/cluster/backup"
	"github.com/quorumlock/quorumlock/internal/cluster/health"
	"github.com/quorumlock/quorumlock/internal/discovery"
	"github.com/quorumlock/quorumlock/internal/discovery/timing"
	"github.com/quorumlock/quorumlock/internal/engine/replica"
	"github.com/quorumlock/quorumlock/internal/fast"
	"github.com/quorumlock/quorumlock/internal/pkg/check"
	"github.com/quorumlock/quorumlock/internal/pkg/errs"
	"github.com/quorumlock/quorumlock/internal/pkg/proc"
	"github.com/quorumlock/quorumlock/internal/protocol"
	"github.com/quorumlock/quorumlock/locktype"
)

// An Instance is a node with Options.Discover. It takes locks through a client, and at times hosts a replica beside it,
// which is a node of its own.
type Instance struct {
	*Client
	discovery *discovery.Instance
	former    *formerHolds
}

// OpenInstance assembles an instance, and returns without waiting for a cluster. engineCfg is the template for the
// replicas that it hosts.
func OpenInstance(c Config, discover func(context.Context) ([]string, error), engineCfg replica.Config, open Opener) (*Node, error) {
	var cl *client.InstanceClient
	var former *formerHolds
	var d *discovery.Instance
	d, err := discovery.New(discovery.Config{
		Process: c.Process, Discover: discover, Grace: c.Grace, Engine: engineCfg,
		OpenReplica: func(cfg discovery.ReplicaConfig) (discovery.Replica, error) { return openHosted(d, c, cfg, open) },
		Client: discovery.Client{
			OnClusterAbandoned: func() { former.abandonCluster() },
			Holds:              func(grace time.Duration) ([]string, backup.Holds) { return former.report(grace) },
			Keys:               func() []string { return former.clientKeys() },
			OnRestart:          func(keys []string) { former.endPredecessors(keys) },
		},
		OnFailure: func(err error) { cl.Manager.Fail(err) },
		OnOutage:  func(reason string) { cl.SetOutage(reason) },
	})
	if err != nil {
		return nil, err
	}
	c.Process.NameOfReplica = d.Names().OfReplica // also for the hosted replicas
	c.Process.Log = d.Names().Logger(d.Log, new(atomic.Bool))
	cl = client.NewInstanceClient(client.Config{Process: c.Process, Quotas: c.Quotas, OnJeopardy: c.OnJeopardy}, engineCfg.Groups, d.Route(),
		func(cluster protocol.ClusterRef) *client.HostedReplica { return routeThroughHosted(d, cluster) })
	former = newFormerHolds(cl, forwardingOperator{d}, c.Grace)
	strictTier := cl.Reader(func(replica uint64) (protocol.Reader, func() bool) { return hostedState(d, cl.BoundCluster(), replica) })
	fastTier := fast.NewTier(cl.Manager.Manager, strictTier, cl.SlotRoute)
	in := &Instance{&Client{cl.Client, fastTier}, d, former}
	n := newNode(cl.Manager.Manager, fastTier, staleReader{fastTier, in}, c.Tracer, in)
	cl.Manager.Go(former.run)
	cl.Start(fastTier.ExpireSessions, d.AssessClient)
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
	if err := in.await(ctx, in.discovery.Joined()); err != nil {
		return err
	}
	return in.Client.Ready(ctx)
}

// await waits until discovery closes done, which takes a cluster.
func (in *Instance) await(ctx context.Context, done <-chan struct{}) error {
	select {
	case <-done:
	case <-in.Manager.Ctx.Done():
	case <-ctx.Done():
	}
	switch {
	case proc.IsClosed(done):
		return nil
	case in.Manager.Ctx.Err() != nil:
		return in.Manager.Err()
	}
	return errs.WithContext(fmt.Errorf("%w: %s", errs.ErrNoQuorum, in.discovery.WaitReason()), ctx.Err())
}

// Shutdown releases the instance's locks, hands over its vote, and closes it. A vote that is not handed over can cost the
// whole cluster, so the handover gets all of stopGrace that closing does not need.
func (in *Instance) Shutdown(ctx context.Context) error {
	defer context.AfterFunc(ctx, in.discovery.Hurry)()
	if h := in.hosted(); h != nil {
		defer h.hurryInTime(ctx)()
	}
	extra := func() time.Duration { return stopGrace - timing.CloseGrace }
	return withExtraTime(ctx, in.discovery.Clock, extra, func(ctx context.Context) error {
		err := in.Client.shutdown(ctx)
		in.former.shutdown(ctx)
		return errors.Join(err, in.discovery.Shutdown(ctx))
	})
}

// Close stops the client and the hosted replica at once.
func (in *Instance) Close() error { return errors.Join(in.Client.Close(), in.discovery.Close()) }

func (in *Instance) addStatus(s *locktype.Status) health.Report {
	in.AddStatus(s)
	return in.discovery.AddStatus(s, in.Observe())
}
