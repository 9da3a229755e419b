package rules

import "github.com/quorumlock/quorumlock/internal/discovery/record"

// This file has the first half of rule 5: a record must be genuine. Package dir reads the files, and passes in what it
// has found. The version of a file is its inode and change time, which no copy preserves.

// DecideRecord decides whether the process of owner may take over r. stamp is the version of the stamp file of r.
func DecideRecord(r *record.Record, owner record.Owner, stamp string) Verdict {
	switch {
	case owner.Boot == "" || r.Owner.Boot != owner.Boot:
		return Verdict{Unmet: BootIsSame}
	case r.Owner != owner:
		return Verdict{Unmet: OwnerIsSame}
	case r.Stamp == "" || r.Stamp != stamp:
		return Verdict{Unmet: CopyIsRefused}
	}
	return permit()
}

// ReplicaFiles describes the files of a replica in a directory.
type ReplicaFiles struct {
	Manifest, Flag string // the versions of these two files; see record.Replica
	AreUnchanged   bool   // no file has changed more than timing.MaxRecordLag after the record
}

// DecideRecordedReplica decides whether the files are those of r, which is from a genuine record and may be nil.
// Only then may the process look for a proof.
func DecideRecordedReplica(r *record.Replica, files ReplicaFiles) Verdict {
	switch {
	case r == nil:
		return Verdict{Unmet: ClusterHasRun}
	case r.Cluster == nil || !IsRecordedReplica(r, files) || !files.AreUnchanged:
		return Verdict{Unmet: CopyIsRefused}
	}
	return permit()
}

// IsRecordedReplica reports whether the versions of the files are those of r, and not those of a copy.
func IsRecordedReplica(r *record.Replica, files ReplicaFiles) bool {
	if r.Opening != "" { // opening the replica changes its manifest
		return r.Opening == files.Flag
	}
	return r.Manifest == files.Manifest
}
