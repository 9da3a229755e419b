package health

import (
	"github.com/quorumlock/quorumlock/internal/engine/peer"
	"github.com/quorumlock/quorumlock/internal/engine/raft"
	"github.com/quorumlock/quorumlock/internal/pkg/errs"
)

// RecoveryAdvice returns instructions for recovering from the loss of most disks.
func RecoveryAdvice(lost *raft.LostQuorum) string {
	step, where := "take your latest backup", "here"
	if lost.Address != "" {
		where = "on " + lost.Address
	}
	if *lost != (raft.LostQuorum{}) {
		step = peer.Printable("run `"+errs.BackupCommand(lost.Dir)+"` "+where) + " (or on the survivor with the newest log)"
	}
	return "Start the replicas that still have their disks. If most disks are permanently lost, stop all replicas, " + step +
		", set the old directories aside, and start all replicas with the same backup file as Options.Restore (QUORUMLOCK_RESTORE) and a new " +
		"Options.Cluster (QUORUMLOCK_CLUSTER). Leave out Options.Join (QUORUMLOCK_JOIN). With neither a disk nor a backup, " +
		"wait for the longest session TTL and start without Options.Restore; the record of which scheduled job ticks were claimed is then lost: " +
		`see docs/OPERATIONS.md, "restore after losing quorum"`
}
