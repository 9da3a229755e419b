package locktype

import (
	"time"

	"github.com/quorumlock/quorumlock/fencing"
)

// A Status is what one replica knows of the cluster and of its own process, without asking
// the others.
type Status struct {
	ReplicaID uint64            // 0 while an empty directory waits for an id; or the number of this client: see sessions.IsClient
	Epoch     uint64            // number of this incarnation of the replica's process
	Ready     bool              // this replica can lock: see Node.Ready. It ends with HealthNoMajority
	Health    Health            // how far the cluster is from losing its majority
	Groups    []GroupStatus     // of each Raft group, in order
	Voters    map[uint64]string // addresses of the replicas that have a vote
	Sessions  int               // of this process
	Holds     int               // of this process, until the cluster has freed them; a hold on names in several groups counts in each
	Waits     int               // acquires of this process that the cluster has not answered yet, likewise
	Warnings  []string          // conditions that need attention: voters are missing, the loss of one zone would take the majority, ElectionTimeout differs between replicas, a job cannot be claimed because a clock was ahead, this process is starved of CPU, its disk is slow, a process of another cluster was refused, a snapshot transfer takes long
	Level     int               // the feature level in force, as seen here: a replica that does not support it stops
	MaxLevel  int               // the highest feature level that this version supports
	Err       error             // why this node has failed or ended, or nil
	// Unreachable are replicas to which a connection failed within the last minute, and
	// why: a host that is down, or a wrong certificate. Replicas that were not dialled in
	// that time are missing. Ids under which two processes run, neither of which the log
	// names yet, are included.
	Unreachable map[uint64]error
	// Certificate is until when this replica's TLS certificate is valid; zero without TLS.
	Certificate time.Time
	// Client reports that this process has no replica: see package remote. Link is the replica through which it locks,
	// or 0 while it has none. What else only a replica knows is zero then, above all Voters, and of Groups all but the
	// leader and its term.
	Client bool
	Link   uint64
	// SchedulingDelay is how long a goroutine of this process waits for a processor: the median of three recent samples. From 10 ms
	// on the process counts as starved, and Warnings says so if that lasts.
	SchedulingDelay time.Duration
	// MemberChanges are the latest 32 changes of the members, automatic or not, that this replica has seen since it started,
	// oldest first. Only a replica with Options.Peers records them.
	MemberChanges []MemberChange
	// ClusterID tells this cluster from all others, including those of the same name and those restored from its backups. It is
	// empty on a client, until this replica has applied it from the log, and while older releases keep the cluster from having one.
	ClusterID string

	// Deprecated: Use Groups[0].
	Leader, Term, Applied uint64
	// Deprecated: Use Voters.
	Members map[uint64]string
	// Deprecated: Use the sum of Locks in Groups.
	Locks int
	// Deprecated: Use the largest Token in Groups.
	Token fencing.Token
}

// A GroupStatus is what a replica knows about one Raft group.
type GroupStatus struct {
	Leader  uint64        // the leader, as far as this replica knows; 0 for none
	Term    uint64        // of that leader
	Applied uint64        // index of the last log entry applied here
	Locks   int           // names that are held or waited for
	Token   fencing.Token // the last one that the group granted, as seen here
	Waiting int           // places that are taken in wait queues
	Grants  uint64        // locks that were granted to any process since this replica started
	Queued  uint64        // requests of any process that had to wait since then
	// Snapshot is the index of the newest snapshot on this replica's disk, or 0. There is one for about each 100,000 entries.
	Snapshot   uint64
	SnapshotAt time.Time // when this process last wrote or loaded a snapshot; zero if it has not
}

// A Health says how far the cluster is from losing its majority. A follower knows it from the leader.
type Health struct {
	Level     HealthLevel
	Summary   string          // the reason in one sentence: who is missing, and why
	Since     time.Time       // since when it has been no better; zero if it is well, or if that is unknown
	Voters    int             // replicas with a vote
	Reachable int             // of these
	Spare     int             // how many more of them may be lost before nothing can be locked
	Replicas  []ReplicaHealth // the voters, in the order of their ids; none on a client
}

// String returns the level and the reason.
func (h Health) String() string { return string(h.Level) + ": " + h.Summary }

// A HealthLevel is the first thing to know of a Health. Its text is a label of metrics.
type HealthLevel string

// The levels of health.
const (
	HealthOK         HealthLevel = "ok"          // all voters are reachable
	HealthStarting   HealthLevel = "starting"    // this replica cannot lock yet, or with Options.Peers does not vote yet
	HealthDegraded   HealthLevel = "degraded"    // voters are missing, and the cluster tolerates another failure
	HealthCritical   HealthLevel = "critical"    // voters are missing, and one more failure loses quorum
	HealthNoMajority HealthLevel = "no majority" // nothing can be locked
	HealthFailed     HealthLevel = "failed"      // this node has ended: see Status.Err
)

// A ReplicaHealth says whether a replica with a vote takes part.
type ReplicaHealth struct {
	ID          uint64
	Address     string
	Reachable   bool
	LastContact time.Time // when it was heard last; zero if not since this replica started, or if unknown
	Err         error     // why connections to it fail; nil if unknown
}
