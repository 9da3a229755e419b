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
	"github.com/quorumlock/quorumlock/internal/discovery/state"
	"github.com/quorumlock/quorumlock/internal/discovery/timing"
)

// This file carries out a founding. Package rules decides whether a founding is allowed.

// Founder returns the address of the instance that should found a cluster: the lowest listed address that is not known
// to be unable to. Instances may disagree on it, which only delays a founding. The list must not be empty.
func Founder(s *state.State, now state.Time) string {
	// While instances come and go, one that shares its answer is old, and so likelier to outlast the grace period. The
	// lowest address first tells them of each other.
	if l := s.List; l.Has(l.SharedBy) && l.Settled(s.Times.Unit) {
		return l.SharedBy
	}
	for _, address := range s.List.Addresses {
		r := s.ReportFrom(now, address)
		isUnable := r != nil && r.CannotFound
		if address == s.Address() {
			isUnable = cannotFound(s, now)
		}
		if !isUnable {
			return address
		}
	}
	return s.List.Addresses[0]
}

// cannotFound returns the field CannotFound of the instance's report.
func cannotFound(s *state.State, now state.Time) bool {
	return s.Join || now.Uptime < s.HostAfter || defersFounding(s, now)
}

// defersFounding reports whether this process leaves a founding to one that has run for longer. A cluster ends if
// its founder crashes in the grace period, and without a volume only the uptime gives a crash loop away.
func defersFounding(s *state.State, now state.Time) bool {
	// Every instance calls the addresses before the founder, so the founder must be among the first.
	first := s.List.Addresses[:min(len(s.List.Addresses), plan.MaxReplicas)]
	if now.Uptime >= timing.ProvenAge || s.HasLeader(now) || !slices.Contains(first, s.Address()) {
		return false
	}
	for _, address := range first {
		r := s.ReportFrom(now, address)
		canFound := r != nil && !r.CannotFound && r.ChecksRivals() // a founder of release 6691710f lacks several safeguards
		if canFound && s.Peers[address].Uptime(now)-now.Uptime > s.Times.Settle {
			return true
		}
	}
	return false
}

// IsFounder reports whether it falls to this instance to found a cluster.
func IsFounder(s *state.State, now state.Time) bool {
	return !s.Join && s.List.Has(s.Address()) && Founder(s, now) == s.Address()
}

// Obstacle says why this instance would not agree to a new cluster, or returns "" if it would.
func Obstacle(s *state.State, now state.Time) string {
	l := s.List
	settle := s.Times.Settle
	switch {
	case s.Leaving:
		return "it is shutting down"
	case s.Phase() == state.Proposing:
		return "it is bootstrapping a new cluster"
	case s.Cluster() != nil && s.Quiet(now) < settle:
		return fmt.Sprintf("it is waiting up to %v for a leader of its cluster", settle)
	case s.ListProblem() != "":
		return s.ListProblem()
	case l.KeepsChanging():
		return health.Advise("the discovery list keeps changing", "Check that each lookup returns all instances, not a sample")
	case !l.Settled(settle):
		return health.Advise("the discovery list is new or has just changed", fmt.Sprintf("Wait: the list must stay the same for %v", settle))
	}
	return cmp.Or(omission(s, now, s.Sightings), s.FormerPromises.Obstacle(l, s.NameOf), s.RivalHosts.Obstacle(l, s.NameOf))
}

// omission names an instance that the list lacks although it may be running, or returns "".
func omission(s *state.State, now state.Time, members list.Sightings) string {
	isMissing := func(r *report.Report) bool { return !s.List.Has(r.Address) && mayBelong(s, now, r) }
	if r := s.FindReport(now, isMissing); r != nil { // rule 1
		return health.Advise(r.Name()+" is running, but is missing from the discovery list",
			health.ListAdvice+". If that instance belongs to another deployment, give each deployment its own Options.Cluster")
	}
	return cmp.Or(s.Promises.Obstacle(s.List, s.NameOf), members.Obstacle(s.List, s.NameOf)) // rule 2
}

// A Founding is the decision whether to propose a cluster. The zero value means that no founding falls to this instance.
type Founding struct {
	// At most one of these three fields is set.
	Silent   []string // the listed addresses that must respond first
	Obstacle string   // what else the founder waits for
	Propose  bool

	Others []*report.Report // with Propose, the judged report of each instance that must accept
}

// DecideFounding applies rules 1 and 2 at the founder.
func DecideFounding(s *state.State, now state.Time) Founding {
	if s.HasLeader(now) || s.Phase() == state.Proposing || !IsFounder(s, now) {
		return Founding{}
	}
	own := OwnReport(s, now)
	reports := []*report.Report{own}
	var silent []string
	for _, address := range list.Without(s.List.Addresses, []string{s.Address()}) {
		r := s.ReportFrom(now, address)
		if r == nil {
			silent = append(silent, address)
			continue
		}
		// Voters cannot elect a leader while they are cut off, so that time does not count against them.
		judged := *r
		judged.Quiet = min(r.Quiet, now.Uptime-s.Peers[address].AnsweringSince)
		reports = append(reports, &judged)
	}

	obstacle := judge(reports, s.Times.Stuck)
	if own.CannotFound {
		obstacle = health.Advise(fmt.Sprintf("%s cannot host a replica: %v", own.Name(), s.HostErr), health.DirAdvice)
	}
	switch {
	case s.List.KeepsChanging(): // the founder's own obstacle says more than the silent addresses of a sample
		return Founding{Obstacle: obstacle}
	case len(silent) > 0:
		return Founding{Silent: silent}
	case obstacle != "":
		return Founding{Obstacle: obstacle}
	}
	return Founding{Propose: true, Others: reports[1:]}
}

// Refusal applies rule 3 at an instance that gets a proposal. It says why the instance must refuse, or returns "".
func Refusal(s *state.State, now state.Time, p *report.Proposal) string {
	if obstacle := Obstacle(s, now); obstacle != "" {
		return obstacle
	}
	isUnchanged := p.Instance == s.ID && p.Revision == s.Revision()
	if p.Cluster == nil || !isUnchanged {
		return "it has changed since its last report"
	}
	return ""
}

// A ProposalResult is what a founder does once its proposal has been answered.
type ProposalResult int

const (
	ProposalOutdated ProposalResult = iota // do nothing: the founder has given the proposal up already
	ProposalFailed                         // give the proposal up
	ProposalAgreed                         // start the first replica
)

// DecideProposal applies rule 3 at the founder that has proposed c.
func DecideProposal(s *state.State, c *report.Cluster, allHaveAccepted bool) ProposalResult {
	isStillProposing := s.Phase() == state.Proposing && c.Is(s.Cluster())
	switch {
	case !isStillProposing:
		return ProposalOutdated
	case !allHaveAccepted || s.Leaving:
		return ProposalFailed
	}
	return ProposalAgreed
}

// maybeFoundLocked starts to found a cluster if that falls to this instance and nothing forbids it.
func (in *Instance) maybeFoundLocked() {
	now := in.now()
	decision := DecideFounding(in.state, now)
	in.waiting = decision.Obstacle
	if len(decision.Silent) > 0 {
		in.waiting = in.silenceObstacleLocked(decision.Silent)
	}
	if !decision.Propose {
		return
	}
	clockOffset := in.compareClocksLocked(in.state.List.Addresses, 1 /* quorum */)
	start := in.Clock.Now().Add(clockOffset)
	if in.Discovery.NeedsGrace() {
		start = start.Add(in.cfg.Grace)
	}
	founder := report.Member{ID: report.FounderID, Address: in.state.Address(), Voting: true}
	c := &report.Cluster{ID: rand.Text(), Start: start.UnixMilli(), Members: []report.Member{founder}}
	in.Log.Info("bootstrapping a new cluster", "instances", 1+len(decision.Others))
	in.logLossLocked(now, lostQuorum)
	in.state.Propose(now, c)
	in.applyStateLocked()
	ctx := in.lifetime.ctx
	in.Go(func() { in.found(ctx, c, decision.Others, clockOffset) })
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
	result := DecideProposal(in.state, c, err == nil)
	if result == ProposalOutdated || in.Ctx.Err() != nil {
		return
	}
	in.state.StopFounding()
	in.applyStateLocked()
	if result != ProposalAgreed {
		in.Log.Info("not all instances have agreed to the new cluster: trying again", "err", err)
		return
	}
	in.hostLocked(report.FounderID, in.dir.UseEmpty, func(cfg *ReplicaConfig) {
		cfg.Engine.Members = map[uint64]string{report.FounderID: in.state.Address()}
		cfg.Restore = in.restorationLocked(carryovers)
		cfg.Restore.ClockOffset = clockOffset
	})
}

// isStartingCluster reports whether this instance is the founder of a cluster that grants no locks yet.
func isStartingCluster(s *state.State) bool {
	hostsFirstReplica := s.Phase() == state.Starting && s.RunsReplica()
	return s.Phase() == state.Proposing || hostsFirstReplica
}

// IsFounderUnlisted reports whether this instance must give up its new cluster because of the latest answer. The
// instances in that answer could bootstrap a cluster without this instance.
func IsFounderUnlisted(s *state.State) bool {
	return isStartingCluster(s) && s.List.HasDropped(s.Address())
}

// accept agrees to a proposal, unless something has changed since the founder's judgment. When it returns without an
// error, the program's sessions have ended, and the hosted replica has stopped for good.
func (in *Instance) accept(ctx context.Context, p *report.Proposal) (*backup.Carryover, error) {
	in.mu.Lock()
	now := in.now()
	refusal := Refusal(in.state, now, p)
	if refusal == "" {
		in.logLossLocked(now, lostQuorum)
		in.state.Accept(now, p.Cluster)
		in.applyStateLocked()
		in.logJoining(p.Cluster.Voters()[report.FounderID])
	}
	in.mu.Unlock()
	if refusal != "" {
		return nil, errors.New(refusal)
	}
	return in.collectCarryover(ctx, p.Grace)
}
