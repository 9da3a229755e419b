package quorumlock

import (
	"context"
	"time"

	"github.com/benbjohnson/clock"

	"github.com/quorumlock/quorumlock/internal/boottime"
	"github.com/quorumlock/quorumlock/internal/engine/raft"
	"github.com/quorumlock/quorumlock/internal/engine/replica"
	"github.com/quorumlock/quorumlock/internal/link"
	"github.com/quorumlock/quorumlock/internal/node"
	"github.com/quorumlock/quorumlock/internal/pkg/check"
	"github.com/quorumlock/quorumlock/internal/pkg/proc"
	"github.com/quorumlock/quorumlock/internal/pkg/shard"
	"github.com/quorumlock/quorumlock/internal/session/quota"
	"github.com/quorumlock/quorumlock/internal/testing/lab"
)

// Package remote is a module of its own, and reaches these through package link.
func init() {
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
		return unwrap(n).Serve(ctx, c, s)
	}
	link.Cluster = func(n any) string { return unwrap(n).ClusterName() }
	link.HostSessions = func(n any, caller *link.Caller) link.Hosting { return unwrap(n).Hosting(caller) }
	link.HostNumbered = func(n any, caller *link.Caller) link.NumberedHosting { return unwrap(n).Hosting(caller) }
	link.WithQuorum = func(ctx context.Context, n any) (context.Context, context.CancelFunc) {
		return unwrap(n).WithQuorum(ctx)
	}
	link.CheckQuotas = func(quotas any) error {
		return check.Collect(func(fault func(string, ...any)) { quota.Check(fault, quotas.([]Quota)) })
	}
}

// Package locktest and the tests have nodes run on other hardware than the machine's, and on other engines.
func init() {
	lab.Install = func(options any, h *lab.Hardware) {
		o := options.(*Options)
		o.hardware, o.faults = h, h.Faults
		o.trust = func() time.Duration { return h.Clock(boottime.Now()) }
		if o.schedulingDelay == nil { // a loaded test machine is to cause no warning or hand-over
			o.schedulingDelay = func() time.Duration { return 0 }
		}
	}
	lab.InstallEngine = func(options any, start lab.StartEngine, clock func() time.Duration) {
		o := options.(*Options)
		o.trust = clock
		o.start = func(c replica.Config, m []raft.StateMachine, ev raft.Events) (raft.Host, raft.Identity, error) {
			host, id := start(c.ReplicaID, c.Zone, c.Level, m, ev)
			return host, id, nil
		}
	}
	lab.InstallClock = func(options, c any, trust func() time.Duration) {
		o := options.(*Options)
		o.clock, o.trust = c.(clock.Clock), trust
	}
	lab.Tune = func(options any, level byte, snapshotEntries uint64) {
		o := options.(*Options)
		o.level, o.snapshots = level, snapshotEntries
	}
	lab.Seed = func(options any, seed uint64) { options.(*Options).jitter = proc.NewJitter(seed) }
	lab.InstallSchedulingDelay = func(options any, delay func() time.Duration) { options.(*Options).schedulingDelay = delay }
	lab.Look = func(n any) lab.Insides { return unwrap(n).Insides() }
	lab.MoveSlots = func(ctx context.Context, n any, to uint64) { unwrap(n).Parts().Owner.HandOverAll(ctx, to) }
	lab.SlotOf, lab.GroupOf = shard.SlotOf, shard.GroupOf
	node.SeamsOf = func(options any) node.Seams {
		o := options.(*Options)
		return node.Seams{Trust: &o.trust, Faults: &o.faults, Level: &o.level, Grace: &o.grace, Open: &o.start, OpenAs: o.openAs, Check: func() error {
			_, err := o.complete()
			return err
		}}
	}
}

// openAs implements node.Seams.OpenAs.
func (o *Options) openAs(id uint64) (*node.Node, error) {
	opts, err := o.complete()
	if err != nil {
		return nil, err
	}
	opts.ReplicaID = id
	return node.OpenReplica(opts.nodeConfig(), opts.config(), opts.start)
}

func unwrap(n any) *node.Node { return n.(*Node).impl() }
