package locktype

import (
	"time"

	"github.com/quorumlock/quorumlock/fencing"
)

// A Status is one replica's local view of the cluster and of its own process. It is built without contacting other
// replicas.
type Status struct {
	// ReplicaID identifies this process. A client (a process without a replica) has a number from a reserved range
	// here: see sessions.IsClient. It is 0 while a replica with an empty directory waits for an ID.
	ReplicaID uint64
	Epoch     uint64            // increases each time the replica's process starts
	Ready     bool              // this replica can serve locks (see Node.Ready); it turns false again while there is no quorum
	Health    Health            // how close the cluster is to losing its quorum
	Groups    []GroupStatus     // status of each Raft group, in order
	Voters    map[uint64]string // addresses of the voting replicas
	Sessions  int               // sessions of this process
	Holds     int               // holds of this process that the cluster has not freed yet; a hold that spans Raft groups counts in each
	Waits     int               // pending acquires of this process, counted the same way
	// Warnings describes conditions that need attention: missing voters, a zone or machine whose loss would lose the quorum,
	// ElectionTimeout differing between replicas, a scheduled job that cannot run because a wrong clock put its last
	// run in the future, CPU starvation, a slow disk, a rejected process of another cluster, a slow snapshot
	// transfer, or a spread whose list cannot be read. Failing elections and keys share one warning, which has the
	// beginning of the last error.
	Warnings []string
	Level    int   // feature level: the version of the log format in force, as seen by this replica; a replica that does not support it stops
	MaxLevel int   // the highest feature level that this version supports
	Err      error // why this node has failed or stopped, or nil
	// Unreachable lists the replicas to which a connection failed within the last minute, with the error, such as a
	// host that is down or a wrong certificate. It omits replicas that were not dialed in that time, and those that have
	// recovered since.
	//
	// It also reports a misconfiguration: a replica ID that two processes use at once. That ID is listed until a
	// committed log entry records which of the two data directories owns it.
	Unreachable map[uint64]error
	// PeerAuthentication says what a peer must have to connect to this process: "secret" (Options.Secrets), "certificate"
	// (Options.TLS), or "secret or certificate". It is "none" without these options, and "optional" with
	// Options.AllowPlaintext. In those two cases, anyone who reaches the peer port can take any lock. It is empty on a
	// remote client, which has no peer port.
	PeerAuthentication string
	// SecretCount is the number of different secrets that this process has from Options.Secrets. Every process must have
	// two before a rotation removes the old one.
	SecretCount int
	// Certificate is when this replica's TLS certificate expires, or an authority that it depends on if that is earlier.
	// It is zero without Options.TLS.
	Certificate time.Time
	// CertificateStart is the time from which the certificate that expires first is valid; zero without Options.TLS.
	CertificateStart time.Time
	// Client reports that this process has no replica: see package remote. On a client, the fields that only a replica
	// knows are zero, notably Voters and everything in Groups except the leader and its term.
	//
	// On an instance (Options.Discover), Client is false while it hosts a voter. Otherwise Voters and Health are those
	// that the leader last reported, about a second ago. ReplicaID, ClusterID and Groups describe the replica that the
	// instance hosts, even a non-voter once it has caught up. Without such a replica, ReplicaID is a client number, and
	// ClusterID and Groups come from the leader. The locks of an instance always belong to a client number.
	Client bool
	// Link is the ID of the replica that a client is connected to, or 0 if there is none.
	Link uint64
	// SchedulingDelay is how long a goroutine of this process waits for a processor: the median of three recent
	// samples. At 10 ms or more the process counts as starved, and Warnings reports it if that lasts.
	SchedulingDelay time.Duration
	// MemberChanges lists the latest 32 membership changes, automatic or not, that this replica has observed since it
	// started, oldest first. Only a replica with Options.Peers or Options.Discover records them.
	MemberChanges []MemberChange
	// ClusterID distinguishes this cluster from all others, including those with the same name and those restored from
	// its backups. It is always empty on a remote client. On a replica it is empty until the replica has applied it from the
	// log.
	ClusterID string
	// QuorumOnOneMachine reports that one machine hosts a quorum of three or more voters, which Warnings then names. It is
	// only detected with Options.Discover, and not for voters at loopback addresses.
	QuorumOnOneMachine bool
}

// A GroupStatus is one replica's view of a Raft group.
type GroupStatus struct {
	Leader  uint64        // the leader, as far as this replica knows; 0 for none
	Term    uint64        // the term of that leader
	Applied uint64        // index of the last log entry that this replica applied
	Locks   int           // names that are held or waited for
	Token   fencing.Token // last fencing token that the group granted, as seen by this replica
	Waiting int           // total number of waiters
	Grants  uint64        // locks that were granted to any process since this replica started
	Queued  uint64        // lock requests of any process that had to wait, since this replica started
	// Snapshot is the index of the newest snapshot on this replica's disk, or 0. A snapshot is taken about every
	// 100,000 entries.
	Snapshot   uint64
	SnapshotAt time.Time // when this process last wrote or loaded a snapshot; zero if it has not
}

// A Health reports how close the cluster is to losing its quorum. A follower learns it from the leader.
type Health struct {
	Level     HealthLevel
	Summary   string          // what is wrong and where, and then details; its wording may change
	Since     time.Time       // when health dropped to this level; zero if healthy or unknown
	Voters    int             // number of voting replicas
	Reachable int             // number of reachable voters
	Spare     int             // number of further voters that can fail without losing the quorum
	Replicas  []ReplicaHealth // the voters, sorted by ID; empty on a client

	// WantedVoters is the number of voters that the cluster should have. It exceeds Voters only with Options.Discover, while
	// listed instances have failed or have long been without a vote. Level is then not HealthOK.
	WantedVoters int
}

// String returns the level and the reason.
func (h Health) String() string { return string(h.Level) + ": " + h.Summary }

// A HealthLevel summarizes cluster health, from ok to failed. Its value is used as a metric label.
type HealthLevel string

// The levels of health.
const (
	HealthOK         HealthLevel = "ok"          // all voters are reachable
	HealthStarting   HealthLevel = "starting"    // this replica cannot serve locks yet or, with Options.Peers, is not a voter yet
	HealthDegraded   HealthLevel = "degraded"    // voters are missing, and the cluster tolerates another failure; or it has fewer than Health.WantedVoters
	HealthCritical   HealthLevel = "critical"    // voters are missing, and one more failure loses quorum
	HealthNoMajority HealthLevel = "no majority" // there is no quorum, so no lock can be acquired
	HealthFailed     HealthLevel = "failed"      // this node has stopped: see Status.Err
)

// A ReplicaHealth reports whether a voting replica is reachable.
type ReplicaHealth struct {
	ID          uint64
	Address     string
	Reachable   bool
	LastContact time.Time // time of the last contact; zero if unknown or if there was none since this replica started
	Err         error     // why connections to it fail; nil if unknown
}
