package quorumlock

import (
	"cmp"
	"fmt"
	"log/slog"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"time"
	"unicode/utf8"

	"github.com/benbjohnson/clock"

	"github.com/quorumlock/quorumlock/internal/boottime"
	"github.com/quorumlock/quorumlock/internal/engine/peer"
	"github.com/quorumlock/quorumlock/internal/engine/replica"
	"github.com/quorumlock/quorumlock/internal/node"
	"github.com/quorumlock/quorumlock/internal/pkg/check"
	"github.com/quorumlock/quorumlock/internal/pkg/hostport"
	"github.com/quorumlock/quorumlock/internal/pkg/limits"
	"github.com/quorumlock/quorumlock/internal/pkg/logqueue"
	"github.com/quorumlock/quorumlock/internal/pkg/proc"
	"github.com/quorumlock/quorumlock/internal/pkg/shard"
	"github.com/quorumlock/quorumlock/internal/session"
	"github.com/quorumlock/quorumlock/internal/session/quota"
	"github.com/quorumlock/quorumlock/internal/state/wire"
	"github.com/quorumlock/quorumlock/sessions"
)

const (
	// MaxNameLen is the longest lock name, in bytes.
	MaxNameLen = wire.MaxName
	// MaxOwnerLen is the longest owner name, in bytes.
	MaxOwnerLen = wire.MaxOwner
	// MaxReasonLen is the longest Audit.By and Audit.Reason, in bytes.
	MaxReasonLen = wire.MaxReason
	// MaxNames is the maximum number of names in one hold.
	MaxNames = wire.MaxNames
	// MaxValueLen is the longest value that a hold publishes, in bytes.
	MaxValueLen = wire.MaxValue
	// MaxJobs is the maximum number of jobs that the cluster remembers.
	MaxJobs = wire.MaxJobs
	// MaxPermits is the highest Limit of a counted lock.
	MaxPermits = wire.MaxPermits

	// MaxGroups is the maximum number of Raft groups in a cluster: 64.
	MaxGroups = limits.MaxGroups

	// DefaultSessionTTL is the default of Options.SessionTTL.
	DefaultSessionTTL = 10 * time.Second
	// DefaultElectionTimeout is the default of Options.ElectionTimeout.
	DefaultElectionTimeout = time.Second

	maxHostLen = 255
)

// MaxVoters is how many replicas are given a vote automatically: 5. Replicas beyond that have
// none: each further vote would make a grant wait for more disks and gain little.
const MaxVoters = limits.MaxVoters

// MaxTickAhead is how far a claimed time may lie ahead of the caller's clock: 5 minutes. Beyond that,
// ClaimTime assumes that a clock is wrong and returns ErrTickAhead.
const MaxTickAhead = limits.MaxTickAhead

// FastPrefix, which is "fast/", begins the names of the fast tier.
const FastPrefix = shard.FastPrefix

// Options configure a replica. Address, Dir and Peers are required. To manage the members by
// hand, set ReplicaID and Members or Join in place of Peers. The zero value of every other
// field is its default.
type Options struct {
	// Required fields.

	// Peers are the addresses of all replicas, this one included: the same list on each, in
	// any order. Use five: any two may then fail. It takes the place of ReplicaID and
	// Members, also in an existing cluster, by a rolling restart.
	//
	// If all of them start with empty directories, and none has Join, they bootstrap a cluster.
	// It grants nothing, and Ready waits, until the leases of a former cluster have expired:
	// for SessionTTL, and at least 10 s.
	//
	// One that starts with an empty directory beside a majority joins under a new id, and
	// replaces the replica that had its address. Without a majority it waits, and Status says
	// for what. With TLS, certificates must name hosts. See docs/OPERATIONS.md, "a lost disk".
	Peers []string

	// Address is the host:port at which the other replicas dial this one: a name or an
	// address of this machine. It may change at a restart: see docs/OPERATIONS.md, "move".
	Address string

	// Dir is the directory for the log and the snapshots. One process at a time may use it,
	// always under the same ReplicaID, Cluster and Host. If it is deleted while the process
	// runs, the process is stopped when the next snapshot is due.
	Dir string

	// Deployment.

	// Listen is the host:port to bind, such as "0.0.0.0:7000" or ":7000" for all
	// addresses of this machine. Default: Address.
	Listen string

	// Join marks the first start of a replica that was added to a running cluster, in place
	// of Members. It may stay set, also for an initial member that restarts: a replica with
	// Join never bootstraps a cluster. With Peers it means only that: set it once the cluster
	// exists, so that a wrong Dir or a missing volume cannot start a second one.
	Join bool

	// TLS encrypts every connection between replicas, and both sides prove their identity
	// by certificates. Set it on all replicas or on none: one with TLS and one without
	// refuse each other. Default: none. The port then belongs in a network that only the
	// replicas can reach.
	TLS *TLSFiles

	// Cluster is the name of the cluster: replicas of differently named clusters refuse
	// each other. Default: "quorumlock".
	Cluster string

	// Host names the machine of Dir, in place of the hostname: for containers whose
	// hostname changes at each start. A directory is bound to one name, so that a copy of
	// it or a shared disk is not used by two machines. So Host must differ between
	// replicas, and move with the directory. See docs/OPERATIONS.md, "hostnames that
	// change", for a directory that was used without it. At most 255 bytes of UTF-8.
	// Default: the hostname.
	Host string

	// Zone names what fails together with this replica, such as a data centre.
	// Admin.Members shows it, and Status warns when the loss of one zone would take the
	// majority. At most 64 bytes of UTF-8. Default: none.
	Zone string

	// Logging and callbacks.

	// Logger receives the log lines of the library and its Raft engine. Its handler runs in
	// a goroutine of its own, one line at a time, and nothing waits for it. If it blocks,
	// some thousand lines are queued and later ones dropped; the next line says how many.
	// Close and Shutdown wait at most a second for queued lines. The handler may call the
	// node. Default: none.
	Logger *slog.Logger

	// OnFatal is called before the process is stopped because its disk can no longer be
	// trusted or an invariant of the log is broken, for example after a failed write or
	// fsync of the log. The error names the file. OnFatal runs in a goroutine of its own
	// and has two seconds. The panic that follows cannot be recovered. Too few file
	// descriptors are not fatal: the operation waits for one.
	OnFatal func(error)

	// OnJeopardy is called when a session could not be renewed for half of the time for
	// which it can be trusted: its locks are lost at until unless a renewal succeeds
	// before. For each session there is one call at a time, in a goroutine of its own. A
	// further call is left out if the session has recovered or ended meanwhile. Close does
	// not wait for it. It may call the node.
	OnJeopardy func(s *Session, until time.Time)

	// Tracer is called for every acquire of this process, in the goroutine of the call.
	// Package tracing has one for OpenTelemetry. Default: none.
	Tracer Tracer

	// Sessions, timeouts and capacity.

	// Owner is the holder's name that others see. It is for display only. At most
	// MaxOwnerLen bytes of UTF-8. Default: hostname/pid.
	Owner string

	// SessionTTL is the time within which a session's locks are free after a crash. At
	// least five times ElectionTimeout, at most 24 h. Default: 10 s.
	SessionTTL time.Duration

	// ElectionTimeout is how long a leader may be silent before the others elect a new one.
	// It must be equal on all replicas, and at least three times the slowest fsync of their
	// disks. At least 100 ms. Default: 1 s.
	ElectionTimeout time.Duration

	// Quotas limit the acquires of this process; Acquire returns ErrQuota beyond them. At
	// most one per Prefix and PerSession. They apply to this process only: other replicas
	// may have others. Default: none.
	Quotas []Quota

	// Groups is the number of Raft groups over which names are spread, by a hash. Each
	// group has a log and a leader of its own, in the same processes, on the same port and
	// in the same directory. It must be the same on all replicas, and can never change
	// after the bootstrap. From 1 to MaxGroups. Default: 1. See docs/design/engine.md for
	// what more groups change.
	Groups int

	// Disaster recovery.

	// Restore is the path of a backup (see Admin.Backup) from which to bootstrap a new
	// cluster: the same file on each initial member, at its first start. The file may be
	// deleted once Ready has returned.
	//
	// Restored are fencing tokens, which continue far beyond all that were ever granted,
	// and claimed ticks. A name whose holder had a LockDelay, or a MinHold that was not
	// over, is not granted for that time. Sessions, holds and waits are not restored: their
	// processes are gone. Nothing is granted, and Ready waits, until the longest TTL of the
	// backup's sessions, at least SessionTTL, has passed. End the old cluster first, and
	// give the new one another Cluster name: see docs/OPERATIONS.md.
	Restore string

	// Manual membership, as an alternative to Peers. None of these fields can be combined with Peers.

	// ReplicaID identifies this replica: not 0, unique in the cluster, and never used again
	// once the replica's directory is lost. The id of a new replica must be below 2^32.
	ReplicaID uint64

	// Members are the initial members of the cluster, replica id to Address: the same map
	// on each of them, including this replica. Use five: any two may then fail. A majority
	// of them starting with empty directories bootstraps the cluster, unless a member of an
	// existing one answers at these addresses. So once Ready has returned on all, set Join
	// in place of Members, or keep the map up to date. It may be empty with Join, and at a
	// restart. See docs/OPERATIONS.md, "the initial members".
	Members map[uint64]string

	// Contacts are current addresses of other replicas, replica id to Address, for a start
	// at which the recorded ones may be out of date, such as when all addresses change at
	// once. One that answers is enough, as it knows the rest. Contacts are dialled beside
	// the known addresses, and do nothing else: they do not make a replica a member. So all
	// replicas may have the same map, at any start, with or without Members or Join. See
	// docs/OPERATIONS.md, "all addresses change at once". Default: none.
	Contacts map[uint64]string

	// NonVoting keeps a replica that joins from being given a vote: it locks like any
	// other, and no majority waits for it. Without it, a replica that has caught up is
	// given a vote if fewer than MaxVoters replicas have one. Initial members cannot set
	// it.
	NonVoting bool

	certificates *peer.Certificates // what TLS holds, once complete; nil without TLS

	scheduling *proc.SchedulingMeter // set by fillDefaults
	overrides  node.Overrides
}

// complete returns a copy with every default filled in, or an error that lists
// every fault. It has no side effect.
func (o Options) complete() (Options, error) {
	o.fillDefaults()
	if err := check.Collect(o.validate); err != nil {
		return Options{}, fmt.Errorf("%w: %w", ErrOptions, err)
	}
	return o, nil
}

// validate calls fault for each invalid option. It also sets the fields that come from files: the stored replica ID if
// Peers is set, and the TLS certificates.
func (o *Options) validate(errorf func(string, ...any)) {
	if len(o.Peers) > 0 {
		o.checkPeers(errorf)
		o.ReplicaID = cmp.Or(o.overrides.StoredID, replica.StoredID(o.Dir))
	} else if o.ReplicaID == 0 {
		errorf("ReplicaID is 0: it must be a positive number, unique in the cluster, unless Peers is set. To try a single replica, Open(Dev()) needs no options")
	}
	if o.ReplicaID >= sessions.FirstClient && !replica.Exists(o.Dir) {
		errorf("ReplicaID is %d: must be below 2^32, since the numbers from there on are for clients. "+
			"Only an existing replica keeps a larger id, and Dir %q holds none", o.ReplicaID, o.Dir)
	}
	hostport.Check(errorf, "Address", o.Address)
	if o.Listen != o.Address {
		hostport.CheckListen(errorf, "Listen", o.Listen)
	}
	o.checkMembers(errorf)
	o.checkContacts(errorf)
	if o.Restore != "" && o.Join {
		errorf("Restore and Join are both set: only initial members restore a backup")
	}
	if o.Dir == "" {
		errorf("Dir is empty: a replica needs a directory for its log")
	}
	if n := len(o.Host); n > maxHostLen || !utf8.ValidString(o.Host) {
		errorf("Host %q: must be UTF-8 of at most %d bytes", o.Host, maxHostLen)
	}
	if n := len(o.Zone); n > peer.MaxZone || !utf8.ValidString(o.Zone) {
		errorf("Zone %q: must be UTF-8 of at most %d bytes", o.Zone, peer.MaxZone)
	}
	if n := len(o.Cluster); n > 128 || !utf8.ValidString(o.Cluster) {
		errorf("Cluster %q: must be UTF-8 of at most 128 bytes", o.Cluster)
	}
	if o.Groups < 1 || o.Groups > MaxGroups {
		errorf("Groups is %d: must be 1 to %d", o.Groups, MaxGroups)
	}
	check.CommonOptions(errorf, o.Owner, o.SessionTTL, o.ElectionTimeout)
	quota.Check(errorf, o.Quotas)
	if err := o.loadTLS(); err != nil {
		errorf("%w", err)
	}
}

func (o *Options) fillDefaults() {
	if o.Listen == "" {
		o.Listen = o.Address
	}
	if abs, err := filepath.Abs(o.Dir); err == nil && o.Dir != "" {
		o.Dir = abs // the working directory may change before it is used again
	}
	if o.Cluster == "" {
		o.Cluster = "quorumlock"
	}
	if o.Groups == 0 {
		o.Groups = 1
	}
	if o.Owner == "" {
		host, _ := os.Hostname()
		o.Owner = host + "/" + strconv.Itoa(os.Getpid())
	}
	if o.SessionTTL == 0 {
		o.SessionTTL = DefaultSessionTTL
	}
	if o.ElectionTimeout == 0 {
		o.ElectionTimeout = DefaultElectionTimeout
	}
	if o.Logger == nil {
		o.Logger = slog.New(slog.DiscardHandler)
	} else {
		o.Logger = logqueue.New(o.Logger) // from here on, no line waits for the program
	}
	o.scheduling = proc.NewSchedulingMeter(o.overrides.SchedulingDelay)
	o.fillDependencies()
	o.Members, o.Quotas = maps.Clone(o.Members), slices.Clone(o.Quotas)
	o.Contacts = maps.Clone(o.Contacts)
	delete(o.Contacts, o.ReplicaID) // who it is itself need not be asked
}

func (o *Options) checkMembers(errorf func(string, ...any)) {
	if o.Join && len(o.Members) > 0 {
		errorf("Join is set and Members has %d entries: a replica either bootstraps the cluster or joins it", len(o.Members))
	}
	if o.NonVoting && len(o.Members) > 0 {
		errorf("NonVoting is set and Members has %d entries: initial members have a vote", len(o.Members))
	}
	if len(o.Members) == 0 {
		return // whether that will do depends on what Dir holds
	}
	replica.CheckAddresses(errorf, "Members", o.Members)
	switch address, ok := o.Members[o.ReplicaID]; {
	case !ok && o.ReplicaID != 0:
		errorf("ReplicaID %d is not among Members %v", o.ReplicaID, slices.Sorted(maps.Keys(o.Members)))
	case ok && !hostport.Same(address, o.Address):
		errorf("Members[%d] is %q but Address is %q: they must be equal", o.ReplicaID, address, o.Address)
	}
}

// checkContacts compares them with this replica's own address only: Members may be out of
// date, which is what Contacts are for.
func (o *Options) checkContacts(errorf func(string, ...any)) {
	replica.CheckAddresses(errorf, "Contacts", o.Contacts)
	for _, id := range slices.Sorted(maps.Keys(o.Contacts)) {
		if hostport.Same(o.Contacts[id], o.Address) {
			errorf("Contacts[%d] is %q, the Address of this replica, %d: it must be where replica %d is", id, o.Contacts[id], o.ReplicaID, id)
		}
	}
}

// loadTLS reads the files of TLS. They are those of this process's options, so it
// finds at once whatever the other replicas would refuse.
func (o *Options) loadTLS() (err error) {
	if o.TLS == nil {
		return nil
	}
	files := *o.TLS
	o.TLS = &files // the caller may change its own
	identity := peer.Identity{Cluster: o.Cluster, Replica: o.ReplicaID, Address: o.Address}
	if o.Join && len(o.Peers) == 0 {
		identity.Address = "" // which is in nobody's Members
	}
	o.certificates, err = peer.LoadCertificates(peer.TLSFiles(files), identity)
	return err
}

// fillDependencies supplies the production value of each dependency that is not overridden.
func (o *Options) fillDependencies() {
	overrides := &o.overrides
	if overrides.Clock == nil {
		overrides.Clock = clock.New()
	}
	if overrides.LeaseClock == nil {
		overrides.LeaseClock = boottime.Now
	}
	if overrides.OpenEngine == nil {
		overrides.OpenEngine = replica.Open
	}
	overrides.MaxLevel = cmp.Or(overrides.MaxLevel, wire.Version)
	overrides.Grace = cmp.Or(overrides.Grace, max(o.SessionTTL, DefaultSessionTTL)) // clients have the default TTL, whatever the replicas have
}

// replicaConfig is what the engine needs of the options.
func (o *Options) replicaConfig() replica.Config {
	return replica.Config{
		Cluster:         o.Cluster,
		ReplicaID:       o.ReplicaID,
		Address:         o.Address,
		Listen:          o.Listen,
		Members:         o.Members,
		Peers:           slices.SortedFunc(slices.Values(o.Peers), hostport.Compare),
		Join:            o.Join,
		NonVoting:       o.NonVoting,
		Contacts:        o.Contacts,
		Zone:            o.Zone,
		Host:            o.Host,
		Dir:             o.Dir,
		Groups:          o.Groups,
		ElectionTimeout: o.ElectionTimeout,
		Logger:          o.Logger,
		OnFatal:         o.OnFatal,
		Level:           o.overrides.MaxLevel,
		SnapshotEntries: o.overrides.SnapshotEntries,
		SchedulingSlack: o.scheduling.Slack,
		IsPaced:         wire.IsBundle,
		Certificates:    o.certificates,
		Restore:         o.Restore,
		Platform:        o.overrides.Platform,
	}
}

// nodeConfig is what the roles need of the options.
func (o *Options) nodeConfig() node.Config {
	c := node.Config{Quotas: o.Quotas, Grace: o.overrides.Grace, Process: proc.Config{
		ReplicaID: o.ReplicaID, Cluster: o.Cluster, Owner: o.Owner, SessionTTL: o.SessionTTL, ElectionTimeout: o.ElectionTimeout,
		MaxLevel: o.overrides.MaxLevel, Log: o.Logger, Clock: o.overrides.Clock, LeaseClock: o.overrides.LeaseClock, Jitter: o.overrides.Jitter,
		Scheduling: o.scheduling,
	}}
	if f := o.OnJeopardy; f != nil {
		c.OnJeopardy = func(s *session.Session, until time.Time) { f((*Session)(s), until) }
	}
	if o.Tracer != nil {
		c.Tracer = tracerAdapter{o.Tracer}
	}
	return c
}

// TLSFiles name the PEM files by which replicas prove their identity to each other, over
// TLS 1.3. The node checks them twice a second. New connections use new files, and existing
// ones go on. Files that cannot be used cause a warning in the log, and the previous ones
// stay in use.
//
// A certificate must be signed by an authority in the CA of the other replicas, be for
// server and client authentication, and be valid for the replica's host: that of its
// Address in the Peers or Members of each other replica, a name or an IP. A certificate with
// a URI quorumlock://CLUSTER/ID, with the cluster's name and a replica id, is valid for these
// replicas only, wherever they are; its hosts are ignored. Without Peers, all replicas need
// such URIs once one joins, since it is in nobody's Members. With Peers, a replica that has
// one cannot heal.
//
// To change the authority, let CA contain the old and the new one on all replicas, then
// replace the certificates, then remove the old authority.
type TLSFiles struct {
	Cert string // this replica's certificate, followed by intermediate ones
	Key  string // the certificate's private key, not encrypted
	CA   string // the authorities that sign the replicas' certificates, and no others
}
