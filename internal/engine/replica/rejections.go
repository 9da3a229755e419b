package replica

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/quorumlock/quorumlock/internal/engine/peer"
	"github.com/quorumlock/quorumlock/internal/engine/raft"
	"github.com/quorumlock/quorumlock/internal/pkg/errs"
)

// probeTimeout bounds the wait for peers that may be down. It allows for the three round trips of a handshake with TLS.
func probeTimeout(electionTimeout time.Duration) time.Duration {
	return max(electionTimeout*3/4, minHandshakeTimeout(electionTimeout))
}

// probeBeforeBootstrap contacts the peers in cfg.Members and cfg.Contacts before this replica first participates, and
// returns an error if their rejections show that it must not start. Peers that are silent for probeTimeout are ignored.
func (r *Replica) probeBeforeBootstrap(cfg Config) error {
	var (
		accepted                  []uint64
		rejections, wrongReplicas []*peer.Rejection
	)
	for _, addresses := range []map[uint64]string{cfg.Members, cfg.Contacts} {
		ctx, cancel := context.WithTimeout(context.Background(), probeTimeout(r.electionTimeout))
		ok, rejected := r.peers.Probe(ctx, addresses)
		cancel()
		accepted, rejections = append(accepted, ok...), append(rejections, rejected...)
	}
	for _, rejection := range rejections {
		switch {
		case rejection.By == r.id: // By is the rejecter, and here this replica rejected the peer, not the reverse
		case rejection.Code == peer.CodeRemoved:
			return fmt.Errorf("%w (%w)", r.dir.RemovedError(), rejection)
		case rejection.Code == peer.CodeWrongOrStaleDisk:
			return r.lostStateError(rejection)
		case r.isWrongReplica(rejection, accepted):
			wrongReplicas = append(wrongReplicas, rejection)
		}
	}
	if err := r.bootstrap.checkConflicts(); err != nil {
		return err
	}
	for _, rejection := range wrongReplicas {
		// A responder that is an initial member and does not participate yet may itself have been given the wrong ID.
		// Such a responder is ignored, unless at least half of the initial members' addresses are affected.
		if r.dir.InitialMembers()[rejection.By] == "" || rejection.Bootstrapped || 2*len(wrongReplicas) >= len(r.dir.InitialMembers()) {
			return r.wrongReplicaError(rejection)
		}
	}
	return nil
}

// reprobeInitialMembers returns an error if a replica that was added later now runs at an initial member's address.
// That replica may have been down during probeBeforeBootstrap. The transport reports all other rejections to
// handleRejection.
func (r *Replica) reprobeInitialMembers() error {
	accepted, rejections := r.handshake(context.Background(), r.otherInitialMembers())
	for _, rejection := range rejections {
		if r.isWrongReplica(rejection, accepted) && r.dir.InitialMembers()[rejection.By] == "" {
			return r.wrongReplicaError(rejection)
		}
	}
	return nil
}

// isWrongReplica reports whether an unexpected replica responded at an address, and no removal explains that. accepted
// lists the other peers, which accepted this replica's handshake.
//
// An initial member may start for the first time long after the others have bootstrapped the cluster. By then another
// initial member may have been removed, and a new replica may use its address. That explanation counts only if accepted
// is not empty, which proves that the running cluster still expects this replica. Without that proof, this replica
// might be about to bootstrap a second cluster.
//
// isWrongReplica always reports false with Options.Peers, where any replica may run at any address.
func (r *Replica) isWrongReplica(rejection *peer.Rejection, accepted []uint64) bool {
	return r.deployment != raft.WithPeers && rejection.Code == peer.CodeWrongReplica && rejection.By != r.id &&
		(len(accepted) == 0 || !slices.ContainsFunc(r.self.Members, r.registry.store.Removed))
}

// wrongReplicaError returns the error for an initial member that, at its first start, finds a different replica at
// another initial member's address. Either the addresses are wrong, or the cluster was bootstrapped long ago.
// Bootstrapping again with members that have all left would create a second cluster with the same name.
func (r *Replica) wrongReplicaError(rejection *peer.Rejection) error {
	if r.dir.InitialMembers()[rejection.By] != "" {
		return fmt.Errorf("%w: %w. An initial member of cluster %q answers at the address listed for a different member: Members %s has wrong addresses",
			errs.ErrMembers, rejection, r.self.Cluster, formatAddresses(r.dir.InitialMembers()))
	}
	return fmt.Errorf("%w: %w. A replica that was added later answers at an initial member's address: cluster %q was bootstrapped already, and Members %v "+
		"is out of date. To join the cluster, call AddReplica on a member with an id that was never used, "+
		"and then start a replica with that id, Options.Join and an empty directory", errs.ErrMembers, rejection, r.self.Cluster, r.self.Members)
}

// lostStateError returns the error, with repair instructions, for a replica whose directory was wiped or rolled back.
func (r *Replica) lostStateError(rejection *peer.Rejection) error {
	if r.deployment == raft.WithPeers {
		return fmt.Errorf("%w: %w. If another process runs as replica %d, stop this one. If none does, empty %s and restart: "+
			"it then joins under a new id", errs.ErrWiped, rejection, r.id, r.dir.Path())
	}
	id := max(rejection.NextID, r.registry.store.NextID(append([]uint64{r.id}, r.self.Members...)...))
	return fmt.Errorf("%w: %w. If the disk of replica %d is lost, retire that id: start this process with an empty directory, the new id %d and Join "+
		"(%s), and run `%s` with QUORUMLOCK_URL set to the dashboard of a replica that works (and QUORUMLOCK_HEADER to the HTTP header line that carries the dashboard's access token), or call Admin.ReplaceReplica there. "+
		"With Options.Peers the replacement is automatic. If the disk is not lost, mount it at %s again, but never an older image of it. If another process runs as "+
		"replica %[3]d, this one was started by mistake: stop it, or call AddReplica and then start it with Join, an empty directory and an id of its own",
		errs.ErrWiped, rejection, r.id, id, errs.ShellQuote(fmt.Sprintf("QUORUMLOCK_JOIN=%d=%s", id, r.self.Address)), errs.ReplaceCommand(r.id, id, r.self.Address), r.dir.Path())
}

// handleRejection is called when a peer rejects this replica. It reports each kind of fatal rejection once.
//
// It is fatal if even one peer knows this replica under a different disk ID. A conflicting bootstrap configuration is
// fatal only if more than half of the other initial members report it, so that misconfigured replicas cannot stop the
// others. Replicas that were added later do not count, since there may be any number of them, and a conflict never stops
// a replica that joined. The membership in the log is not used, because it is outdated just after a start.
func (r *Replica) handleRejection(rejection *peer.Rejection) {
	r.bootstrap.recordRejection(rejection)
	if err := r.evaluateRejection(rejection); err != nil {
		r.reportFailure(err)
	}
}

func (r *Replica) evaluateRejection(rejection *peer.Rejection) error {
	conflict := r.bootstrap.checkConflicts()
	r.mu.Lock()
	defer r.mu.Unlock()
	switch {
	case !r.running || r.closed:
		return nil
	case rejection.Code == peer.CodeRemoved:
		r.workers.Go(func() { r.handleOwnRemoval(rejection) })
		return nil
	case rejection.Code == peer.CodeWrongReplica && r.deployment == raft.WithPeers: // the dialed peer was replaced
		return nil
	}
	// Instances replace their replicas routinely, so an operator has nothing to do.
	if text := rejection.Error(); r.deployment != raft.WithDiscover && !r.loggedRejections[text] && len(r.loggedRejections) < maxLoggedRejections {
		r.loggedRejections[text] = true
		r.logger.Warn("a peer refuses this replica", "peer", rejection.By, "why", rejection.Text)
	}
	switch {
	case rejection.Code == peer.CodeWrongOrStaleDisk:
		r.transport.raftDisabled.Store(true)
		if r.failure == nil {
			r.failure = r.lostStateError(rejection)
			r.workers.Go(func() {
				if err := r.dir.RecordRejection(r.failure); err != nil {
					r.logger.Error("cannot record that this replica was refused", "err", err)
				}
			})
			return r.failure
		}
	case conflict != nil && !r.bootstrap.conflictReported:
		r.bootstrap.conflictReported = true
		return conflict
	}
	return nil
}

// maxLoggedRejections bounds the number of distinct rejections that are logged.
const maxLoggedRejections = 100
