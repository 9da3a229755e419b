package discovery

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/quorumlock/quorumlock/internal/cluster/backup"
	"github.com/quorumlock/quorumlock/internal/discovery/exchange"
	"github.com/quorumlock/quorumlock/internal/discovery/report"
	"github.com/quorumlock/quorumlock/internal/discovery/rules"
	"github.com/quorumlock/quorumlock/internal/discovery/status"
)

// This file carries out a founding. Package rules decides whether a founding is allowed.

// maybeFoundLocked starts to found a cluster if that falls to this instance and nothing forbids it.
func (in *Instance) maybeFoundLocked() {
	now := in.now()
	verdict, others := rules.DecideFounding(in.state, now)
	in.view.NoteFounding(verdict)
	if !verdict.Permits() {
		return
	}
	comparison := in.compareClocksLocked(in.state.List.Addresses, 1 /* quorum */)
	in.clocks.ofFounding = comparison
	wall := in.Clock.Now()
	start := wall.Add(comparison.offsetAt(wall))
	if in.Discovery.NeedsGrace() {
		start = start.Add(in.cfg.Grace)
	}
	founder := report.Member{ID: report.FounderID, Address: in.state.Address(), Voting: true}
	c := &report.Cluster{ID: rand.Text(), Start: start.UnixMilli(), Members: []report.Member{founder}}
	in.Log.Info("bootstrapping a new cluster", "instances", 1+len(others))
	in.view.LogLoss(now, status.LostQuorum)
	in.state.Propose(now, c)
	in.applyStateLocked()
	ctx := in.lifetime.ctx
	askedAt := in.state.List.AskedAt
	in.Go(func() { in.found(ctx, c, others, askedAt, comparison) })
}

// found proposes c to the other instances, and starts its first replica if all accept. ctx ends if this instance gives
// c up. askedAt is the uptime at which the judged answer was requested.
func (in *Instance) found(ctx context.Context, c *report.Cluster, others []*report.Report, askedAt time.Duration, comparison *clockComparison) {
	proposing, cancel := in.Clock.WithTimeout(ctx, in.times.Stuck)
	defer cancel()
	carryovers := make([]*backup.Carryover, 1+len(others))
	var all errgroup.Group
	all.Go(func() (err error) {
		carryovers[0], err = in.collectCarryover(proposing, in.cfg.Grace, askedAt)
		return err
	})
	for i, r := range others {
		all.Go(func() error {
			response, err := in.contacts.call(proposing, r.Address, exchange.Message{Proposal: &report.Proposal{Cluster: c, Instance: r.Instance, Revision: r.Revision, Grace: in.cfg.Grace}})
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
	verdict := rules.DecideProposal(in.state, c, err == nil)
	hasGivenUp := verdict.Unmet == rules.FounderStillFollows
	if hasGivenUp || in.Ctx.Err() != nil {
		return
	}
	if !verdict.Permits() {
		in.state.GiveUpFounding()
		in.applyStateLocked()
		in.Log.Info("not all instances have agreed to the new cluster: trying again", "err", err)
		return
	}
	in.state.CompleteFounding()
	in.applyStateLocked()
	in.hostLocked(report.FounderID, in.dir.UseEmpty, func(cfg *ReplicaConfig) {
		cfg.Engine.Members = map[uint64]string{report.FounderID: in.state.Address()}
		cfg.Restore = in.restorationLocked(carryovers)
		cfg.Restore.ClockOffset = comparison.offsetAt
	})
}

// accept agrees to a proposal, unless something has changed since the founder's judgment. When it returns without an
// error, the program's sessions have ended, and the hosted replica has stopped for good.
func (in *Instance) accept(ctx context.Context, p *report.Proposal) (*backup.Carryover, error) {
	askedAt, err := in.followProposal(p)
	if err != nil {
		return nil, err
	}
	return in.collectCarryover(ctx, p.Grace, askedAt)
}

// followProposal leaves the instance's cluster for the proposed cluster, or returns why it refuses to. askedAt is the
// uptime at which the instance requested the answer by which it has decided.
func (in *Instance) followProposal(p *report.Proposal) (askedAt time.Duration, err error) {
	in.mu.Lock()
	defer in.mu.Unlock()
	now := in.now()
	if verdict := rules.DecideAcceptance(in.state, now, p); !verdict.Permits() {
		return 0, errors.New(in.view.Explain.Founding(verdict))
	}
	in.view.LogLoss(now, status.LostQuorum)
	in.state.Accept(now, p.Cluster)
	in.applyStateLocked()
	in.view.LogJoining(p.Cluster.Voters()[report.FounderID])
	return in.state.List.AskedAt, nil
}
