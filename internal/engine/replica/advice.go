package replica

import (
	"fmt"
	"slices"

	"github.com/quorumlock/quorumlock/internal/engine/peer"
	"github.com/quorumlock/quorumlock/internal/pkg/errs"
)

// recoveryAdvice returns RecoveryAdvice for a process that finds no leader, or "" if enough other voters responded to
// elect one. results come from probing the addresses in Options.Peers, and listed is the number of those addresses.
func recoveryAdvice(results []probeResult, listed int) string {
	replicas := slices.DeleteFunc(slices.Clone(results), func(probe probeResult) bool { return !probe.isReplica() })
	// The candidates for the backup are the replicas that report their voters or, if none does, all replicas.
	candidates := slices.DeleteFunc(slices.Clone(replicas), func(probe probeResult) bool { return len(probe.Voters) == 0 })
	if len(candidates) == 0 { // older releases, up to and including release 0652077, do not report their voters
		if 2*len(replicas) > listed {
			return ""
		}
		candidates = replicas
	}
	backupStep := ""
	for _, probe := range candidates {
		responding := slices.DeleteFunc(slices.Clone(replicas), func(other probeResult) bool { return !slices.Contains(probe.Voters, other.Replica) })
		if probe.HasQuorum || 2*len(responding) > len(probe.Voters) {
			return ""
		}
		backupStep = fmt.Sprintf("`%s` on %s", errs.BackupCommand(probe.Dir), probe.address)
	}
	return RecoveryAdvice(peer.Printable(backupStep))
}

// RecoveryAdvice returns instructions for recovering from the loss of most disks. backupStep is text of the form
// "`<BackupCommand>` on <address>", or "" if no surviving replica is known.
func RecoveryAdvice(backupStep string) string {
	step := "take your latest backup"
	if backupStep != "" {
		step = "run " + backupStep + " (or on the survivor with the newest log)"
	}
	return "Start the replicas that still have their disks. If most disks are permanently lost, stop all replicas, " + step +
		", set the old directories aside, and start all replicas with the same backup file as Options.Restore (QUORUMLOCK_RESTORE) and a new " +
		"Options.Cluster (QUORUMLOCK_CLUSTER). Leave out Options.Join (QUORUMLOCK_JOIN). With neither a disk nor a backup, " +
		"wait for the longest session TTL and start without Options.Restore; the record of which scheduled job ticks were claimed is then lost: " +
		`see docs/OPERATIONS.md, "restore after losing quorum"`
}
