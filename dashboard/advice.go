package dashboard

import (
	"errors"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/internal/engine/raft"
	"github.com/quorumlock/quorumlock/internal/node"
)

// This file chooses the next step for an operator. A node cannot tell a stopped replica from one that it cannot reach, so
// each step that could destroy data or start a second cluster comes with its condition.

// nextStep returns what the operator should do, or "" if nothing is needed. level is the health that the page shows, which
// is worse than that of s if a quorum has just failed to answer.
func nextStep(d raft.Deployment, level quorumlock.HealthLevel, s quorumlock.Status) string {
	switch level {
	case quorumlock.HealthDegraded:
		return stepForMissingVoters(d)
	case quorumlock.HealthCritical:
		return "Do not restart or update a reachable voter now. " + stepForMissingVoters(d)
	case quorumlock.HealthNoMajority:
		return stepWithoutQuorum(d, s.Health)
	case quorumlock.HealthFailed:
		return stepAfterFailure(d, s.Err)
	}
	return ""
}

func stepForMissingVoters(d raft.Deployment) string {
	const ifRunning = " If one is running, check its network, CPU and disk."
	switch d {
	case raft.WithDiscover:
		return "Restart or replace the unreachable instances: a free instance takes over a lost vote automatically." + ifRunning
	case raft.WithPeers:
		return "Start the unreachable replicas again. One whose disk is lost heals if you start it with an empty directory." + ifRunning
	case raft.WithMembers:
		return "Start the unreachable replicas again with their directories. One whose disk is lost needs a new id: " +
			"use quorumlock members replace." + ifRunning
	}
	return ""
}

func stepWithoutQuorum(d raft.Deployment, h quorumlock.Health) string {
	switch {
	case d == raft.AsClient:
		return "This process is a client, and reconnects by itself. Open the dashboard of a replica. If that has no quorum either, " +
			"follow its next step. Otherwise check the network from here to the replicas, and this client's addresses and credentials."
	case node.DiskStalled(h):
		return "Repair this replica's disk or volume, and keep its directory. The replica recovers by itself when the write completes. " +
			"The others may still have a quorum."
	case h.Level != quorumlock.HealthNoMajority, d != raft.WithDiscover && h.Reachable > h.Voters/2:
		return "A Raft election may be under way, which takes a few seconds. If this lasts, check the network, CPU and disks of the voters."
	case d == raft.WithDiscover:
		return "Restart instances that have crashed or hang, and check the network to the others. The instances recover by themselves once a " +
			"majority of the voters answers, or once Discover lists all running instances and no others, which a DNS cache can delay by 30 s. " +
			"If all have Join and most voters have ended, start one without it. " +
			"Never take an address off that list while its process may be running: in Kubernetes, delete a pod without --force."
	}
	return "Start the unreachable replicas again, and keep their directories. If they are running, check the network: they may have a " +
		"quorum without this replica. Restore a backup only if so many disks are permanently lost that no majority remains: " +
		`see docs/OPERATIONS.md, "Restore after losing quorum".`
}

// stepAfterFailure returns the step for a node that has stopped with err.
func stepAfterFailure(d raft.Deployment, err error) string {
	isReplica := d == raft.WithPeers || d == raft.WithMembers
	switch {
	case errors.Is(err, quorumlock.ErrTakenOver):
		return "Stop this process if the other one is its successor. Otherwise give each process its own identity before you restart this one."
	case errors.Is(err, quorumlock.ErrRemoved) && d == raft.WithPeers:
		return "If this replica was retired, stop its process. Otherwise check that Dir is the directory that it used last. " +
			"If so, restart it with an empty directory, and it joins under a new id."
	case errors.Is(err, quorumlock.ErrRemoved) && d == raft.WithMembers:
		return "If this replica was retired, stop its process. To bring it back, add a new id with quorumlock members add, " +
			"and start it with that id, Join and an empty directory."
	case errors.Is(err, quorumlock.ErrWiped) && isReplica:
		return "Follow the repair that the error describes. Never start this replica from an older copy of its directory."
	case errors.Is(err, quorumlock.ErrFormat):
		return "If other replicas run a newer release, upgrade this process to it. Otherwise the data that the error names is damaged."
	case errors.Is(err, quorumlock.ErrMembers), errors.Is(err, quorumlock.ErrGroups), errors.Is(err, quorumlock.ErrBackup):
		return "Correct the options or the backup that the error names, and restart this process."
	case errors.Is(err, quorumlock.ErrClosed):
		return "The program has closed its node. Unless the process is shutting down, restart it."
	}
	return "Correct the cause that the error names, and restart this process. Its log may say more."
}

// status returns the node's status and the operator's next step. quorumErr is the result of a quorum check, which can fail
// before the node has noticed the loss.
func (h *handler) status(quorumErr error) (s quorumlock.Status, step string) {
	before := h.node.Status()
	if s = before; quorumErr != nil && s.Err == nil && s.Health.Level != quorumlock.HealthStarting {
		s.Health.Level, s.Health.Summary = quorumlock.HealthNoMajority, quorumErr.Error()
	}
	return s, nextStep(h.deployment(), s.Health.Level, before)
}
