package quorumlock

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"time"

	"github.com/benbjohnson/clock"

	"github.com/quorumlock/quorumlock/internal/boottime"
	"github.com/quorumlock/quorumlock/internal/lab"
	"github.com/quorumlock/quorumlock/internal/link"
	"github.com/quorumlock/quorumlock/internal/raft"
)

// Tests have replicas run on other hardware than the machine's, and on other engines.
func init() {
	lab.Install = func(options any, h *lab.Hardware) {
		o := options.(*Options)
		o.hardware, o.faults = h, h.Faults
		o.trust = func() time.Duration { return h.Clock(boottime.Now()) }
	}
	lab.InstallEngine = func(options any, start lab.StartEngine, clock func() time.Duration) {
		o := options.(*Options)
		o.trust = clock
		o.start = func(o Options, m []raft.StateMachine, ev raft.Events) (raft.Host, raft.Identity, error) {
			host, id := start(o.ReplicaID, o.Zone, o.level, m, ev)
			return host, id, nil
		}
	}
	lab.Tune = func(options any, level byte, snapshotEntries uint64) {
		o := options.(*Options)
		o.level, o.snapshots = level, snapshotEntries
	}
	lab.Look = func(node any) lab.Insides { return node.(*Node).insides() }
}

func init() {
	link.Open = func(ctx context.Context, options any, id *link.Identity, dial link.Dial) (any, error) {
		return link.Connect(ctx, options, link.Route{Dial: dial, Identity: id})
	}
	link.Connect = func(ctx context.Context, options any, r link.Route) (any, error) {
		return openRouted(ctx, *options.(*Options), r)
	}
}

func init() {
	link.Serve = func(ctx context.Context, node any, c *link.Caller, s link.Stream) error {
		return node.(*Node).serve(ctx, c, s)
	}
	link.Cluster = func(node any) string { return node.(*Node).opts.Cluster }
	link.CheckQuotas = func(quotas any) error {
		var faults []error
		o := Options{Quotas: quotas.([]Quota)}
		o.checkQuotas(func(format string, args ...any) { faults = append(faults, fmt.Errorf(format, args...)) })
		return errors.Join(faults...)
	}
}

func init() {
	link.HostSessions = func(node any, caller *link.Caller) link.Hosting { return hosting{node.(*Node), caller} }
	link.HostNumbered = func(node any, caller *link.Caller) link.NumberedHosting { return hosting{node.(*Node), caller} }
}

func init() {
	link.WithQuorum = func(ctx context.Context, node any) (context.Context, context.CancelFunc) {
		return node.(*Node).withQuorum(ctx)
	}
}

func init() {
	lab.Seed = func(options any, seed uint64) {
		options.(*Options).jitter = &jitter{source: rand.New(rand.NewPCG(seed, 0))}
	}
}

// The simulation is a module of its own, and reaches these through package lab.
func init() {
	lab.InstallClock = func(options, c any, trust func() time.Duration) {
		o := options.(*Options)
		o.clock, o.trust = c.(clock.Clock), trust
	}
	lab.SlotOf, lab.GroupOf = slotOf, groupOf
	lab.MoveSlots = func(ctx context.Context, node any, to uint64) {
		t := node.(*Node).fast
		t.mu.Lock()
		owned := t.owned
		t.mu.Unlock()
		for _, o := range owned {
			if o != nil && isClosed(o.settled) && o.err == nil {
				_ = o.handOver(ctx, to)
			}
		}
	}
}

// openClient opens a client once a replica has answered, and nobody else relies on what it resumes.
func openClient(ctx context.Context, o Options, dial link.Dial) (*Node, error) {
	return openRouted(ctx, o, link.Route{Dial: dial, Identity: o.identity})
}
