package datadir

import (
	"cmp"
	crand "crypto/rand"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/quorumlock/quorumlock/internal/engine/peer"
	"github.com/quorumlock/quorumlock/internal/engine/raft"
	"github.com/quorumlock/quorumlock/internal/pkg/errs"
)

const manifestFormat = 1

// The states of a directory.
const (
	stateBootstrapping = "bootstrapping"
	stateBootstrapped  = "bootstrapped"
)

// A manifestFile is the manifest. It is written before dragonboat creates any file, and checked before it reads any.
type manifestFile struct {
	Format           int               `json:"format"`
	State            string            `json:"state"`
	Cluster          string            `json:"cluster"`
	Replica          uint64            `json:"replica"`
	Hostname         string            `json:"hostname"`       // Options.Host if it was set, otherwise the OS hostname
	OriginalHostname string            `json:"home,omitempty"` // OS hostname in dragonboat's paths; "" unless Options.Host has overridden Hostname
	Path             string            `json:"path"`           // absolute path of the directory; see checkAndUpdatePath
	DiskID           string            `json:"storage"`
	Epoch            uint64            `json:"epoch"`
	Incarnation      uint64            `json:"life"`
	Joined           bool              `json:"joined"`            // the replica was added later, and is not an initial member
	Removed          bool              `json:"removed,omitempty"` // permanently removed from the cluster
	InitialMembers   map[uint64]string `json:"founders,omitempty"`
	Backup           string            `json:"backup,omitempty"` // checksum of the backup that the cluster was restored from
	Groups           int               `json:"groups,omitempty"` // 0 means 1
	ExecShards       uint64            `json:"executors"`        // dragonboat's number of execution workers, which affects the layout on disk
	LogShards        uint64            `json:"log_shards"`       // dragonboat's number of log partitions, which does too
	Sum              string            `json:"sum"`              // see checksummedFile
}

// Paths returns the file that identifies the replica in dir, which each start rewrites, and the directory of its log.
func Paths(dir string) (manifest, engine string) {
	return filepath.Join(dir, manifestName), filepath.Join(dir, dragonboatDirName)
}

// FlagPath returns a file beside the log in dir that dragonboat writes at the replica's first start, and never again.
func FlagPath(dir string) string { return filepath.Join(dir, dragonboatDirName, hostIDFileName) }

// Exists reports whether dir may hold a replica. It does not read the manifest; Open validates it.
func Exists(dir string) bool {
	_, err := os.Stat(filepath.Join(dir, manifestName))
	return !errors.Is(err, fs.ErrNotExist)
}

// StoredID returns the ID of the replica in dir, or 0 unless it was bootstrapped or removed.
func StoredID(dir string) uint64 {
	identity, err := readManifest(dir)
	if err != nil || identity.State != stateBootstrapped && !identity.Removed {
		return 0 // OpenUnused reports the read error, if any
	}
	return identity.Replica
}

// Identity returns what the directory contributes to the replica's handshakes. Call it after Boot, before any Mark method.
func (d *Dir) Identity() peer.Identity {
	m := &d.identity
	return peer.Identity{
		Cluster: m.Cluster, Replica: m.Replica, DiskID: m.diskID(), Groups: m.Groups,
		Members: slices.Sorted(maps.Keys(m.InitialMembers)), MembersHash: m.membersHash(),
		Epoch: m.Epoch, Incarnation: m.Incarnation, History: d.bootHistory,
		Bootstrapped: m.State == stateBootstrapped, BootstrapID: d.discoveryStateIfCurrent().BootstrapID,
	}
}

// Origin returns the checksum of the backup that the cluster was restored from, and the former members at this replica's
// address if it joined by discovery.
func (d *Dir) Origin() (backup string, replaces []uint64) {
	return d.identity.Backup, d.discoveryStateIfCurrent().Replaces
}

// Joined reports whether the replica was added to a running cluster.
func (d *Dir) Joined() bool { return d.identity.Joined }

// InitialMembers returns their addresses, or none if the replica has joined. The caller must not modify the map.
func (d *Dir) InitialMembers() map[uint64]string { return d.identity.InitialMembers }

// readManifest reads the manifest in dir. It returns an error matching fs.ErrNotExist if there is none.
func readManifest(dir string) (manifestFile, error) {
	name := filepath.Join(dir, manifestName)
	raw, err := os.ReadFile(name)
	if err != nil {
		return manifestFile{}, dirError(err)
	}
	identity, err := decodeManifest(raw)
	if err != nil {
		return manifestFile{}, (&Dir{path: dir}).damageError(fmt.Errorf("%s: %w", name, err))
	}
	return identity, nil
}

// loadIdentity reads the manifest and validates cfg against it. If there is no manifest, it prepares a new
// one in memory.
func (d *Dir) loadIdentity(cfg Config) error {
	host, err := hostname()
	if err != nil {
		return fmt.Errorf("%w: hostname: %w", errs.ErrDirectory, err)
	}
	if d.identity, err = readManifest(d.path); errors.Is(err, fs.ErrNotExist) {
		return d.initIdentity(cfg, host)
	}
	if err != nil {
		return err
	}
	if err := d.checkOwnerAndLayout(cfg, host); err != nil {
		return err
	}
	if d.identity.State == stateBootstrapping {
		// No peer knows of this replica yet, so its initial members, its host and the choice between Members and Join
		// can still be corrected.
		return d.applyFirstStartOptions(cfg, host)
	}
	if err := errors.Join(d.checkNotRejectedByPeers(), d.checkAndUpdatePath()); err != nil {
		return err
	}
	if bootstrapped, given := max(d.identity.Groups, 1), max(cfg.Groups, 1); bootstrapped != given {
		return fmt.Errorf("%w: Options.Groups is %d, but %s was bootstrapped with %d: the number of groups can never change",
			errs.ErrGroups, given, d.path, bootstrapped)
	}
	return errors.Join(d.checkAndUpdateMembers(cfg), d.checkRestore(cfg))
}

// checkAndUpdatePath rejects a directory that was moved while it contained snapshots. Dragonboat would look for them at
// the old path when a peer needs one, and stop the process. Without snapshots, the new path is recorded.
func (d *Dir) checkAndUpdatePath() error {
	if d.identity.Path == d.path {
		return nil
	}
	snapshot, err := anySnapshot(d.EngineDir())
	if err != nil {
		return dirError(err)
	}
	if snapshot != "" {
		return fmt.Errorf("%w: %s was moved here from %s: move it back, or mount it there", errs.ErrDirectory, d.path, d.identity.Path)
	}
	d.identity.Path = d.path
	return nil
}

func (d *Dir) checkUnused(Config) (err error) {
	switch d.identity, err = readManifest(d.path); {
	case errors.Is(err, fs.ErrNotExist):
		return d.checkEmpty()
	case err != nil:
		return err
	case d.identity.State == stateBootstrapped || d.identity.Removed:
		return fmt.Errorf("%w: another process has just started replica %d in %s", errs.ErrDirectory, d.identity.Replica, d.path)
	}
	return nil
}

// checkEmpty returns an error if the directory, which has no manifest, contains data.
func (d *Dir) checkEmpty() error {
	entries, err := os.ReadDir(d.path)
	if err != nil {
		return dirError(err)
	}
	if names := dataFileNames(entries); len(names) > 0 {
		return fmt.Errorf("%w: %s has no %s but holds %s: if it is a replica's, restore that file; "+
			"if not, use an empty directory", errs.ErrDirectory, d.path, manifestName, strings.Join(names, ", "))
	}
	return nil
}

// initIdentity prepares the manifest for an empty directory.
func (d *Dir) initIdentity(cfg Config, host string) error {
	if err := d.checkEmpty(); err != nil {
		return err
	}
	diskID := cfg.DiskID
	if diskID == (peer.DiskID{}) {
		_, _ = crand.Read(diskID[:]) // never fails
	}
	if d.deployment == raft.WithPeers { // the replica ID and disk ID were already agreed with the peers, and are in d.discovery
		if diskID = d.discovery.DiskID; d.discovery.Replica != cfg.ReplicaID {
			return fmt.Errorf("%w: %s has changed while replica %d was starting in it", errs.ErrDirectory, d.path, cfg.ReplicaID)
		}
	}
	d.identity = manifestFile{
		Format:     manifestFormat,
		State:      stateBootstrapping,
		Cluster:    cfg.Cluster,
		Replica:    cfg.ReplicaID,
		DiskID:     diskID.String(),
		ExecShards: ExecShards,
		LogShards:  LogShards,
	}
	return d.applyFirstStartOptions(cfg, host)
}

func (d *Dir) applyFirstStartOptions(cfg Config, host string) error {
	d.identity.OriginalHostname = ""
	if cfg.Host != "" {
		host, d.identity.OriginalHostname = cfg.Host, host
	}
	if len(cfg.Members) == 0 && !cfg.Join {
		return fmt.Errorf("%w: the first start in %s was not completed: it needs Members, or Join, again", errs.ErrOptions, d.path)
	}
	d.identity.Hostname, d.identity.Path = host, d.path
	if cfg.RestoreErr != nil {
		return cfg.RestoreErr
	}
	d.identity.Joined, d.identity.InitialMembers = cfg.Join, maps.Clone(cfg.Members)
	d.identity.Groups, d.identity.Backup = 0, cfg.BackupChecksum
	if cfg.Groups > 1 {
		d.identity.Groups = cfg.Groups
	}
	return nil
}

// checkOwnerAndLayout verifies that the directory belongs to this cluster, replica and host, that the replica was not
// removed, and that this release uses the same layout on disk.
func (d *Dir) checkOwnerAndLayout(cfg Config, host string) error {
	identity := d.identity
	switch {
	case identity.Cluster != cfg.Cluster && cfg.Restore != "":
		return fmt.Errorf("%w: %s belongs to cluster %q, not %q: a backup is restored into empty directories, so set this one aside",
			errs.ErrDirectory, d.path, identity.Cluster, cfg.Cluster)
	case identity.Cluster != cfg.Cluster:
		return fmt.Errorf("%w: %s belongs to cluster %q, not %q: correct Options.Cluster or Options.Dir", errs.ErrDirectory, d.path, identity.Cluster, cfg.Cluster)
	case identity.Replica != cfg.ReplicaID:
		return fmt.Errorf("%w: %s belongs to replica %d, not %d: correct Options.ReplicaID or Options.Dir", errs.ErrDirectory, d.path, identity.Replica, cfg.ReplicaID)
	case identity.Removed:
		return d.RemovedError()
	case identity.State == stateBootstrapped && !d.checkAndUpdateHost(cfg.Host, host):
		return fmt.Errorf("%w: %s belongs to host %q, but this host is %q. Give the host (or the container) its old name. "+
			"Or, if the directory belongs here and no other process has it or a copy of it, set Options.Host to %q. "+
			"Or abandon this replica and start one under a new replica id", errs.ErrDirectory, d.path, identity.Hostname, cmp.Or(cfg.Host, host), identity.Hostname)
	case identity.ExecShards != ExecShards || identity.LogShards != LogShards:
		return fmt.Errorf("%w: %s was created with %d execution workers and %d log partitions, but this release uses %d and %d: run the release that created it",
			errs.ErrDirectory, d.path, identity.ExecShards, identity.LogShards, ExecShards, LogShards)
	}
	return nil
}

// checkAndUpdateHost reports whether the directory may be used on this host: its recorded Hostname must equal
// hostOption (Options.Host) or the actual hostname. If hostOption is set, it replaces the recorded Hostname, and
// OriginalHostname keeps the first one. Options.Host may therefore be set to any value the first time, as long as the
// actual hostname still matches. It cannot be changed to another value afterward.
func (d *Dir) checkAndUpdateHost(hostOption, hostname string) bool {
	identity := &d.identity
	if identity.Hostname != hostOption && (identity.Hostname != hostname || hostOption != "" && identity.OriginalHostname != "") {
		return false
	}
	if hostOption != "" {
		identity.OriginalHostname = cmp.Or(identity.OriginalHostname, identity.Hostname)
		identity.Hostname = hostOption
	}
	return true
}

// checkAndUpdateMembers verifies that the IDs of the initial members are unchanged, and adopts their new addresses.
func (d *Dir) checkAndUpdateMembers(cfg Config) error {
	if len(cfg.Members) == 0 {
		return nil
	}
	if d.identity.Joined {
		return fmt.Errorf("%w: replica %d joined the cluster later: leave Members empty, and put current addresses of others in Contacts",
			errs.ErrMembers, cfg.ReplicaID)
	}
	bootstrapped, given := slices.Sorted(maps.Keys(d.identity.InitialMembers)), slices.Sorted(maps.Keys(cfg.Members))
	if !slices.Equal(bootstrapped, given) {
		return fmt.Errorf("%w: Members names replicas %v, but %s was bootstrapped with %v: "+
			"Members are the initial members and never change; only their addresses may. docs/PEERS.md says how a cluster grows", errs.ErrMembers, given, d.path, bootstrapped)
	}
	d.identity.InitialMembers = maps.Clone(cfg.Members)
	return nil
}

// checkRestore verifies that the configured backup, if any, is the one from which the directory was bootstrapped. The
// backup is needed only for the first start, so the file may be missing later.
func (d *Dir) checkRestore(cfg Config) error {
	switch {
	case cfg.Restore == "" || errors.Is(cfg.RestoreErr, fs.ErrNotExist) && d.identity.Backup != "":
		return nil
	case d.deployment == raft.WithPeers && d.identity.Joined: // it replaced a wiped initial member automatically, and still has that member's options
		return nil
	case d.identity.Backup == "":
		return fmt.Errorf("%w: %s holds a replica already: a backup is restored by initial members with empty directories (Options.Restore)",
			errs.ErrDirectory, d.path)
	case cfg.RestoreErr != nil:
		return cfg.RestoreErr
	case d.identity.Backup != cfg.BackupChecksum:
		return fmt.Errorf("%w: %s was bootstrapped from backup %.8s, and %s is backup %.8s",
			errs.ErrDirectory, d.path, d.identity.Backup, cfg.Restore, cfg.BackupChecksum)
	}
	return nil
}

func (d *Dir) save() error {
	identity := d.identity // a copy, since encoding writes to the checksum field
	return d.writeChecksummed(d.file(manifestName), &identity, indentedJSON)
}

func (m *manifestFile) boot() peer.Boot { return peer.Boot{Epoch: m.Epoch, Incarnation: m.Incarnation} }

// diskID returns zero if the field is malformed.
func (m *manifestFile) diskID() (id peer.DiskID) {
	if id.UnmarshalText([]byte(m.DiskID)) != nil {
		return peer.DiskID{}
	}
	return id
}

func (m *manifestFile) formatAndChecksum() (format int, sum *string) { return m.Format, &m.Sum }

var errIdentityChecksum = errors.New("damaged: its checksum is wrong")

func decodeManifest(raw []byte) (manifestFile, error) {
	var identity manifestFile
	if err := decodeChecksummed(raw, &identity, manifestFormat, errIdentityChecksum); err != nil {
		return manifestFile{}, err
	}
	if identity.diskID() == (peer.DiskID{}) || identity.Replica == 0 || identity.State != stateBootstrapping && identity.State != stateBootstrapped {
		return manifestFile{}, errors.New("damaged: fields are missing")
	}
	return identity, nil
}

// membersHash returns a hash that distinguishes clusters that were bootstrapped with different replica IDs or from
// different backups. It excludes the addresses, which may change. It is 0 for a replica that joined later.
func (m *manifestFile) membersHash() uint64 {
	if m.Joined {
		return 0
	}
	h := sha256.New()
	for _, id := range slices.Sorted(maps.Keys(m.InitialMembers)) {
		_ = binary.Write(h, binary.BigEndian, id) // a hash never fails
	}
	_, _ = h.Write([]byte(m.Backup))
	return binary.BigEndian.Uint64(h.Sum(nil)) | 1
}
