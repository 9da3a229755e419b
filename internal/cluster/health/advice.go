package health

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/quorumlock/quorumlock/internal/engine/peer"
	"github.com/quorumlock/quorumlock/internal/engine/raft"
	"github.com/quorumlock/quorumlock/internal/pkg/errs"
	"github.com/quorumlock/quorumlock/internal/pkg/hostport"
	"github.com/quorumlock/quorumlock/internal/pkg/printable"
	"github.com/quorumlock/quorumlock/locktype"
)

// This file words the advice. A node cannot tell a stopped replica from one that it cannot reach, so each step that could
// destroy data or start a second cluster comes with its condition.

const fixedListAdvice = "A fixed list must be the same in all instances"

// These steps are part of the descriptions of obstacles, so that the errors of calls have them too.
const (
	ListAdvice = "Allow 30 s for DNS caches to expire. Then check that the discovery list has every running instance, not a sample. " +
		fixedListAdvice
	JoinAdvice = restartAdvice + ". If there is no cluster yet, or most of its voters have stopped for good, " +
		"make sure that no instance runs outside the discovery list. Then start one instance without Join"
	TurnAuthAdvice = "Give all processes the same setting, or undo the update. " +
		"To turn authentication on or off, first give every process both the credentials and Options.AllowPlaintext. " +
		"Remove one of the two in the next rolling update. " +
		"If the program calls app.FromEnv, that option is QUORUMLOCK_ALLOW_PLAINTEXT"
	DirAdvice = "Give the instance a writable Dir or TMPDIR with free space. It retries by itself"
)

const (
	restartAdvice = "Restart instances that have crashed or hang, and check the network"
	keepListed    = "Never force-delete a pod or remove it from DNS until you know that it has stopped."
)

// NextStep returns what the operator should do, or "" if there is nothing to do.
func (r Report) NextStep() string {
	step := Parse(r.Summary).Step
	switch {
	case step == "", r.deployment == raft.AsClient: // a client repeats the summary of a replica, whose step applies there
		return r.stepForCause()
	case r.Level == locktype.HealthStarting && r.Cause == NoFounder: // it may not have reached the running cluster yet
		return r.stepForCause()
	case r.Level == locktype.HealthNoMajority && (r.Cause == BadList || r.Cause == NoCluster):
		return step + ". " + keepListed
	}
	return step + "."
}

func (r Report) stepForCause() string {
	switch d := r.deployment; r.Cause {
	case None, Joining, NotAdded:
		return ""
	case Stopped:
		return stepAfterFailure(d, r.err)
	case VotersMissing:
		step := cmp.Or(r.stepForOtherCredentials(), stepForMissingVoters(d))
		if r.Level == locktype.HealthCritical {
			return "Do not restart or update a reachable voter now. " + step
		}
		return step
	case GracePeriod:
		return "Wait: locks are granted when the grace period ends. A restart would only prolong it."
	case DiskStalled:
		if d == raft.WithDiscover {
			return "Repair this instance's disk or volume, or replace the instance. It recovers by itself when the write completes."
		}
		return "Repair this replica's disk or volume, and keep its directory. The replica recovers by itself when the write completes. " +
			"The others may still have a quorum."
	case CannotHost:
		return DirAdvice + "."
	case Mismatch:
		return "Give all instances the same Options.Groups, Options.Secrets and Options.TLS, or undo the update that has changed them."
	}
	return r.stepWithoutQuorum()
}

// stepForOtherCredentials returns the step for a voter that runs with other credentials, or "" if there is none.
func (r Report) stepForOtherCredentials() string {
	for _, voter := range r.Replicas {
		if m := peer.MismatchOf(voter.Err); m != 0 && !voter.Reachable {
			return AdviceFor(m) + "."
		}
	}
	return ""
}

func (r Report) stepWithoutQuorum() string {
	switch {
	case r.deployment != raft.WithDiscover && r.stepForOtherCredentials() != "": // an instance has that step in its summary
		return r.stepForOtherCredentials()
	case r.Level == locktype.HealthStarting:
		return "Wait: instances find each other within seconds, or half a minute behind a DNS cache."
	case r.deployment == raft.AsClient:
		return "This process is a client, and reconnects by itself. Open the dashboard of a replica. If that has no quorum either, " +
			"follow its next step. Otherwise check the network from here to the replicas, and this client's addresses and credentials."
	case r.Cause == NoLeader:
		return "Wait a few seconds: a Raft election may be under way. If this lasts, check the network, CPU and disks of the voters."
	case r.Cause == BadList:
		return "Check the name that Discover looks up, and the DNS server. The discovery list must have every running instance, ready or not. " +
			fixedListAdvice + ". " + keepListed
	case r.Cause == NoFounder:
		return JoinAdvice + "."
	case r.deployment == raft.WithDiscover:
		return restartAdvice + ". If a machine is dead, power it off and then remove its pods. " + keepListed
	}
	step := "Start the unreachable replicas again, and keep their directories. If they are running, check the network: they may have a " +
		"quorum without this replica. "
	if r.deployment == raft.WithMembers {
		step += "If their addresses changed, list the new ones in Options.Contacts. "
	}
	return step + `Restore a backup only if so many disks are permanently lost that no majority remains: see docs/PEERS.md, "Restore after losing quorum".`
}

func stepForMissingVoters(d raft.Deployment) string {
	const ifRunning = " If one is running, check its network, CPU and disk."
	switch d {
	case raft.WithDiscover:
		return "Restart instances that have crashed, or add an instance: it takes over a lost vote automatically. " +
			"If an unreachable instance is running, check its network, CPU and disk."
	case raft.WithPeers:
		return "Start the unreachable replicas again. One whose disk is lost heals if you start it with an empty directory." + ifRunning
	case raft.WithMembers:
		return "Start the unreachable replicas again with their directories. One whose disk is lost needs a new id: " +
			"use quorumlock members replace." + ifRunning
	}
	return ""
}

// stepAfterFailure returns the step for a node that has stopped with err.
func stepAfterFailure(d raft.Deployment, err error) string {
	isReplica := d == raft.WithPeers || d == raft.WithMembers
	switch {
	case errors.Is(err, errs.ErrTakenOver):
		return "Stop this process if the other one is its successor. Otherwise give each process its own identity before you restart this one."
	case errors.Is(err, errs.ErrRemoved) && d == raft.WithPeers:
		return "If this replica was retired, stop its process. Otherwise check that Dir is the directory that it used last. " +
			"If so, restart it with an empty directory, and it joins under a new id."
	case errors.Is(err, errs.ErrRemoved) && d == raft.WithMembers:
		return "If this replica was retired, stop its process. To bring it back, add a new id with quorumlock members add, " +
			"and start it with that id, Join and an empty directory."
	case errors.Is(err, errs.ErrWiped) && isReplica:
		return "Follow the repair that the error describes. Never start this replica from an older copy of its directory."
	case errors.Is(err, errs.ErrFormat):
		return "If other replicas run a newer release, upgrade this process to it. Otherwise the data that the error names is damaged."
	case errors.Is(err, errs.ErrMembers), errors.Is(err, errs.ErrGroups), errors.Is(err, errs.ErrBackup):
		return "Correct the options or the backup that the error names, and restart this process."
	case errors.Is(err, errs.ErrClosed):
		return "The program has closed its node. Unless the process is shutting down, restart it."
	}
	return "Correct the cause that the error names, and restart this process. Its log may say more."
}

// recoveryAdvice returns instructions for recovering from the loss of most disks.
func recoveryAdvice(lost *raft.LostQuorum) string {
	step, where := "take your latest backup", "here"
	if lost.Address != "" {
		where = "on " + lost.Address
	}
	if *lost != (raft.LostQuorum{}) {
		step = printable.Escape("run `"+errs.BackupCommand(lost.Dir)+"` "+where) + " (or on the survivor with the newest log)"
	}
	return "Start the replicas that still have their disks, and keep their directories. " +
		"If they are running, check the network: they may have a quorum without this replica. " +
		"If most disks are permanently lost, stop all replicas, " + step +
		", set the old directories aside, and start all replicas with the same backup file as Options.Restore (QUORUMLOCK_RESTORE) and a new " +
		"Options.Cluster (QUORUMLOCK_CLUSTER). Leave out Options.Join (QUORUMLOCK_JOIN). With neither a disk nor a backup, " +
		"wait for the longest session TTL and start without Options.Restore; the record of which scheduled job ticks were claimed is then lost: " +
		`see docs/PEERS.md, "restore after losing quorum"`
}

// describeNotAdded says how to add a replica whose log lists no members yet.
func (p *Replica) describeNotAdded() string {
	text := fmt.Sprintf("waiting to be added: call AddReplica(ctx, %d, %q) on a member", p.ID, p.Address)
	for _, id := range slices.Sorted(maps.Keys(p.Addresses)) { // the latest predecessor counts
		if id != p.ID && hostport.Same(p.Addresses[id], p.Address) {
			text = fmt.Sprintf("waiting to replace replica %d, which had this address: run `%s`, or call ReplaceReplica on a member",
				id, errs.ReplaceCommand(id, p.ID, p.Address))
		}
	}
	for _, id := range slices.Sorted(maps.Keys(p.Unreachable)) {
		text += fmt.Sprintf("; replica %d: %s", id, printable.Escape(p.Unreachable[id].Error()))
	}
	return text
}
