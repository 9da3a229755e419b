package discovery

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"slices"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/quorumlock/quorumlock/internal/cluster/backup"
	"github.com/quorumlock/quorumlock/internal/cluster/health"
	"github.com/quorumlock/quorumlock/internal/discovery/list"
	"github.com/quorumlock/quorumlock/internal/discovery/plan"
	"github.com/quorumlock/quorumlock/internal/discovery/report"
	"github.com/quorumlock/quorumlock/internal/discovery/timing"
)

// This file founds a cluster. Its safety rests on each condition here and in judge.go: see docs/design/discovery.md,
// "Founding", and the model in internal/testing/spin.

// founderLocked returns the address of the instance that should found a cluster: the lowest listed one that is not known
// to be unable to. Instances may disagree on it, which only delays a founding. The list must not be empty.
func (in *Instance) founderLocked() string {
	// While instances come and go, one that shares its answer is old, and so likelier to outlast the grace period. The
	// lowest address first tells them of each other.
	if l := in.list; l.Has(l.SharedBy) && l.Settled(in.times.Unit) {
		return l.SharedBy
	}
	for _, address := range in.list.Addresses {
		if r := in.reportFromLocked(address); r == nil || !r.CannotFound {
			return address
		}
	}
	return in.list.Addresses[0]
}

// cannotFoundLocked returns the field CannotFound of the instance's report.
func (in *Instance) cannotFoundLocked() bool {
	return in.cfg.Engine.Join || in.Uptime() < in.hostAfter || in.defersFoundingLocked()
}

// defersFoundingLocked reports whether this process leaves a founding to one that has run for longer. A cluster ends if
// its founder crashes in the grace period, and without a volume only the uptime gives a crash loop away.
func (in *Instance) defersFoundingLocked() bool {
	// Every instance calls the addresses before the founder, so the founder must be among the first.
	first := in.list.Addresses[:min(len(in.list.Addresses), plan.MaxReplicas)]
	if in.Uptime() >= timing.ProvenAge || in.hasLeaderLocked() || !slices.Contains(first, in.address) {
		return false
	}
	for _, address := range list.Without(first, []string{in.address}) {
		r := in.reportFromLocked(address)
		canFound := r != nil && !r.CannotFound && r.ChecksRivals() // a founder of release 6691710f lacks several safeguards
		if canFound && in.uptimeOfLocked(r)-in.Uptime() > in.times.Settle {
			return true
		}
	}
	return false
}

// isFounderLocked reports whether it falls to this instance to found a cluster.
func (in *Instance) isFounderLocked() bool {
	return !in.cfg.Engine.Join && in.list.Has(in.address) && in.founderLocked() == in.address
}

// obstacleLocked says why this instance would not agree to a new cluster, or "" if it would.
func (in *Instance) obstacleLocked() string {
	l := in.list
	f := &in.following
	settle := in.times.Settle
	switch {
	case in.leaving:
		return "it is shutting down"
	case in.founding:
		return "it is bootstrapping a new cluster"
	case f.cluster != nil && f.quiet(in.Uptime()) < settle:
		return fmt.Sprintf("it is waiting up to %v for a leader of its cluster", settle)
	case in.listProblemLocked() != "":
		return in.listProblemLocked()
	case l.KeepsChanging():
		return health.Advise("the discovery list keeps changing", "Check that each lookup returns all instances, not a sample")
	case !l.Settled(settle):
		return health.Advise("the discovery list is new or has just changed", fmt.Sprintf("Wait: the list must stay the same for %v", settle))
	}
	return cmp.Or(in.omissionLocked(in.sightings), in.formerPromises.Obstacle(l, in.nameOf), in.rivalHosts.Obstacle(l, in.nameOf))
}

// omissionLocked names an instance that the list lacks although it may be running, or returns "".
func (in *Instance) omissionLocked(members list.Sightings) string {
	l := in.list
	if r := in.findReportLocked(func(r *report.Report) bool { return !l.Has(r.Address) && in.mayBelongLocked(r) }); r != nil {
		return health.Advise(r.Name()+" is running, but is missing from the discovery list",
			health.ListAdvice+". If that instance belongs to another deployment, give each deployment its own Options.Cluster")
	}
	return cmp.Or(in.promises.Obstacle(l, in.nameOf), members.Obstacle(l, in.nameOf))
}

// maybeFoundLocked starts to found a cluster if that falls to this instance and nothing forbids it.
func (in *Instance) maybeFoundLocked() {
	in.waiting = ""
	if in.hasLeaderLocked() || in.founding || !in.isFounderLocked() {
		return
	}
	own := in.reportLocked()
	reports := []*report.Report{own}
	var silent []string
	for _, address := range in.list.Addresses {
		if r := in.reportFromLocked(address); r == nil {
			silent = append(silent, address)
		} else if address != in.address {
			// Voters cannot elect a leader while they are cut off, so that time does not count against them.
			judged := *r
			judged.Quiet = min(r.Quiet, in.Uptime()-in.contacts[address].answeringSince)
			reports = append(reports, &judged)
		}
	}
	blamesList := own.Obstacle != "" && in.list.KeepsChanging() // judge then refuses with that obstacle
	switch {
	case len(silent) > 0 && !blamesList:
		in.waiting = in.silenceObstacleLocked(silent)
	case own.CannotFound:
		in.waiting = health.Advise(fmt.Sprintf("%s cannot host a replica: %v", own.Name(), in.hostErr), health.DirAdvice)
	default:
		in.waiting = judge(reports, in.times.Stuck)
	}
	if in.waiting != "" {
		return
	}
	clockOffset := in.compareClocksLocked(in.list.Addresses, 1 /* quorum */)
	start := in.Clock.Now().Add(clockOffset)
	if in.Discovery.NeedsGrace() {
		start = start.Add(in.cfg.Grace)
	}
	c := &report.Cluster{ID: rand.Text(), Start: start.UnixMilli(), Members: []report.Member{{ID: report.FounderID, Address: in.address, Voting: true}}}
	in.Log.Info("bootstrapping a new cluster", "instances", len(reports))
	in.followProposedLocked(c)
	in.founding = true
	ctx := in.following.ctx
	in.Go(func() { in.found(ctx, c, reports[1:], clockOffset) })
}

// followProposedLocked follows c, which is being founded.
func (in *Instance) followProposedLocked(c *report.Cluster) {
	if f := &in.following; f.ran {
		in.Log.Warn("a new cluster replaces the one that has lost its quorum: giving up its locks")
		in.predecessor = f.cluster.ID
	}
	in.followLocked(c)
}

// found proposes c to the other instances, and starts its first replica if all accept. ctx ends if this instance gives
// c up.
func (in *Instance) found(ctx context.Context, c *report.Cluster, others []*report.Report, clockOffset time.Duration) {
	proposing, cancel := in.Clock.WithTimeout(ctx, in.times.Stuck)
	defer cancel()
	carryovers := make([]*backup.Carryover, 1+len(others))
	var all errgroup.Group
	all.Go(func() (err error) {
		carryovers[0], err = in.collectCarryover(proposing, in.cfg.Grace)
		return err
	})
	for i, r := range others {
		all.Go(func() error {
			response, err := in.call(proposing, r.Address, report.Message{Proposal: &report.Proposal{Cluster: c, Instance: r.Instance, Revision: r.Revision, Grace: in.cfg.Grace}})
			carryovers[1+i] = response.Carryover
			if err == nil && response.Carryover == nil {
				err = errors.New("it has not accepted")
			}
			if err != nil {
				return fmt.Errorf("%s: %w", r.Name(), err)
			}
			return nil
		})
	}
	err := all.Wait()
	in.mu.Lock()
	defer in.mu.Unlock()
	if ctx.Err() != nil || !in.founding {
		return
	}
	in.stopFoundingLocked()
	if err != nil || in.leaving {
		in.Log.Info("not all instances have agreed to the new cluster: trying again", "err", err)
		return
	}
	in.hostLocked(report.FounderID, in.dir.UseEmpty, func(cfg *ReplicaConfig) {
		cfg.Engine.Members = map[uint64]string{report.FounderID: in.address}
		cfg.Restore = in.restorationLocked(carryovers)
		cfg.Restore.ClockOffset = clockOffset
	})
}

// isStartingClusterLocked reports whether this instance is the founder of a cluster that grants no locks yet.
func (in *Instance) isStartingClusterLocked() bool {
	hostsReplica := in.hosted != nil && in.hosted.ctx.Err() == nil
	return !in.following.ran && (in.founding || hostsReplica)
}

// stopFoundingLocked ends this instance's part as the first voter of a cluster that has not run. Its next report shows
// that the voter is gone.
func (in *Instance) stopFoundingLocked() {
	if in.hosted != nil {
		in.hosted.stop(errAbandoned)
	}
	in.founding = false
	in.revision++
}

// accept agrees to a proposal, unless something has changed since the founder's judgment. When it returns without an
// error, the program's sessions have ended, and the hosted replica has stopped for good.
func (in *Instance) accept(ctx context.Context, p *report.Proposal) (*backup.Carryover, error) {
	in.mu.Lock()
	refusal := in.obstacleLocked()
	isUnchanged := p.Instance == in.id && p.Revision == in.revision
	if refusal == "" && (p.Cluster == nil || !isUnchanged) {
		refusal = "it has changed since its last report"
	}
	if refusal == "" {
		in.followProposedLocked(p.Cluster)
		in.logJoining(p.Cluster.Voters()[report.FounderID])
	}
	in.mu.Unlock()
	if refusal != "" {
		return nil, errors.New(refusal)
	}
	return in.collectCarryover(ctx, p.Grace)
}
