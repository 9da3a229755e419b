package datadir

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/quorumlock/quorumlock/internal/engine/peer"
	"github.com/quorumlock/quorumlock/internal/engine/raft"
	"github.com/quorumlock/quorumlock/internal/engine/writelock"
	"github.com/quorumlock/quorumlock/internal/pkg/errs"
)

// Names of the files in Options.Dir.
const (
	manifestName      = "quorumlock.json" // identifies the replica that owns the directory
	lockName          = "LOCK"            // locked while a process uses the directory
	peerStoreName     = "peers.json"      // the peer store: what is known about the other replicas
	dragonboatDirName = "engine"          // dragonboat's files: the log and the snapshots

	rejectionName = "REFUSED.txt" // why the peers have permanently rejected this directory
)

// hostname is replaced in tests.
var hostname = os.Hostname

// A Config describes the replica that is to use a directory. Its fields are those of replica.Config.
type Config struct {
	Deployment         raft.Deployment
	Dir, Cluster, Host string
	ReplicaID          uint64
	DiskID             peer.DiskID
	Members            map[uint64]string
	Join               bool
	Groups             int

	Restore, BackupChecksum string
	RestoreErr              error
}

// A Dir is a replica's data directory, locked for exclusive use by this process.
type Dir struct {
	path     string // absolute, with symbolic links resolved
	lock     *os.File
	identity manifestFile

	discovery  DiscoveryState // zero if there is no discovery file; guarded by mu
	deployment raft.Deployment
	isBuffered bool // see buffered.go; constant from Boot on

	mu            sync.Mutex       // guards discovery; never held during a write
	bootHistory   peer.BootHistory // the boots of this directory, including the current one
	bootPublished atomic.Bool      // the boot history on disk says that peers may know of this boot
	releaseOnce   sync.Once

	// writeMu is held while a running replica writes the manifest or the boot history. It guards identity.State and
	// identity.Removed.
	writeMu *writelock.Mutex
}

// syncDir is replaced by tests.
var syncDir = peer.SyncDir

// Open locks cfg.Dir and verifies that it belongs to the configured replica. It writes only the lock file, and makes
// the directory private.
func Open(cfg Config) (*Dir, error) {
	if err := checkFirstStartOptions(cfg); err != nil {
		return nil, err
	}
	return acquireDirectory(cfg, (*Dir).loadIdentity)
}

// OpenUnused locks cfg.Dir, which must be empty or hold only the files of a first start that exchanged no message.
func OpenUnused(cfg Config) (*Dir, error) {
	return acquireDirectory(cfg, (*Dir).checkUnused)
}

// acquireDirectory creates and locks cfg.Dir. It releases the lock again if check rejects the contents.
func acquireDirectory(cfg Config, check func(*Dir, Config) error) (*Dir, error) {
	if err := Create(cfg.Dir, syncDir); err != nil {
		return nil, err
	}
	path, err := resolvePath(cfg.Dir)
	if err != nil {
		return nil, dirError(err)
	}
	if id, ok := openDirs.claim(path, cfg.ReplicaID); !ok {
		return nil, fmt.Errorf("%w: %s is in use by this process, as replica %d: close that Node first", errs.ErrDirectory, path, id)
	}
	lock, err := lockDirectory(path, os.O_RDWR|os.O_CREATE)
	if err != nil {
		openDirs.release(path)
		return nil, err
	}
	d := &Dir{path: path, lock: lock, deployment: cfg.Deployment, writeMu: writelock.New()}
	if err = d.readDiscovery(); err == nil {
		err = check(d, cfg)
	}
	if err != nil {
		d.Release()
		return nil, err
	}
	d.restrict()
	return d, nil
}

// checkFirstStartOptions rejects a first start with neither Members nor Join, before anything is created.
func checkFirstStartOptions(cfg Config) error {
	if len(cfg.Members) > 0 || cfg.Join || Exists(cfg.Dir) {
		return nil
	}
	if entries, err := os.ReadDir(cfg.Dir); err == nil && len(dataFileNames(entries)) > 0 {
		return nil // a clearer error follows
	}
	return fmt.Errorf("%w: %s holds no replica yet: its first start needs Members, or Join", errs.ErrOptions, cfg.Dir)
}

func resolvePath(dir string) (string, error) {
	abs, err := filepath.Abs(dir)
	if err != nil {
		return "", err
	}
	return filepath.EvalSymlinks(abs)
}

func lockDirectory(path string, flag int) (*os.File, error) {
	name := filepath.Join(path, lockName)
	f, err := os.OpenFile(name, flag, 0o600)
	if err != nil {
		return nil, dirError(err)
	}
	ok, err := lockFile(f)
	if err != nil {
		_ = f.Close()
		return nil, fmt.Errorf("%w: lock %s: %w", errs.ErrDirectory, name, err)
	}
	if !ok {
		pid, _ := os.ReadFile(name) // only for the error message
		_ = f.Close()
		return nil, fmt.Errorf("%w: %s is in use by another process (pid %s)", errs.ErrDirectory, path, strings.TrimSpace(string(pid)))
	}
	if !isFileAt(f, name) { // the previous holder removed the file; see unlock
		unlockFile(f)
		return lockDirectory(path, flag)
	}
	// The PID is only informational.
	_ = f.Truncate(0)
	_, _ = f.WriteAt([]byte(strconv.Itoa(os.Getpid())+"\n"), 0)
	return f, nil
}

// A DirLock is the lock on a directory.
type DirLock struct{ file *os.File }

// Lock locks an existing directory against other processes and other calls, as Open does.
func Lock(dir string) (*DirLock, error) {
	f, err := lockDirectory(dir, os.O_RDWR|os.O_CREATE)
	if err != nil {
		return nil, err
	}
	return &DirLock{f}, nil
}

// Held reports whether the lock still excludes others. It does not once its file has been removed.
func (l *DirLock) Held() bool { return isFileAt(l.file, l.file.Name()) }

// Unlock releases the lock.
func (l *DirLock) Unlock() { unlockFile(l.file) }

// Release unlocks the directory. It is idempotent.
func (d *Dir) Release() {
	d.releaseOnce.Do(func() {
		d.unlock()
		openDirs.release(d.path)
	})
}

// unlock releases the file lock. It also removes the lock file if the directory is otherwise empty.
func (d *Dir) unlock() {
	entries, err := os.ReadDir(d.path)
	if err == nil && len(dataFileNames(entries)) == 0 && d.discovery.Format == 0 { // no data and no discovery file
		_ = os.Remove(d.file(lockName)) // fails on Windows, where the file harmlessly remains
	}
	unlockFile(d.lock)
	d.lock = nil
}

// isFileAt reports whether name still refers to the open file f.
func isFileAt(f *os.File, name string) bool {
	opened, err := f.Stat()
	if err != nil {
		return true
	}
	named, err := os.Stat(name)
	if err != nil {
		return !errors.Is(err, fs.ErrNotExist)
	}
	return os.SameFile(opened, named)
}

// dataFileNames returns the names in entries that count as data, whether a replica's or another program's. A directory
// counts as empty if there are none.
func dataFileNames(entries []fs.DirEntry) []string {
	var names []string
	for _, e := range entries {
		switch name := e.Name(); {
		case name == lockName, name == discoveryName, strings.HasPrefix(name, peer.TempPrefix):
		case name == "lost+found", name == ".snapshot": // created in new volumes by a file system or storage server
		default:
			names = append(names, name)
		}
	}
	return names
}

// Boot durably records a new boot of the replica, and opens the peer store.
func (d *Dir) Boot() (*peer.Store, error) {
	if err := d.checkStaleBootstrapState(); err != nil {
		return nil, err
	}
	if err := d.recordBoot(); err != nil {
		return nil, err
	}
	store, err := d.openPeerStore()
	if errors.Is(err, peer.ErrStoreDamaged) {
		return nil, d.damageError(err)
	}
	if err != nil {
		return nil, dirError(err)
	}
	if d.identity.State == stateBootstrapped {
		return store, nil
	}
	// Delete the leftovers of an interrupted first start, which never exchanged a message.
	if err := errors.Join(os.RemoveAll(d.EngineDir()), makePrivateDir(d.EngineDir(), d.syncDir)); err != nil {
		return nil, dirError(err)
	}
	if err := d.writeLogStamp(d.identity.boot()); err != nil {
		return nil, err
	}
	return store, d.recordInitialDiskIDs(store)
}

// checkStaleBootstrapState returns an error if the manifest shows an unfinished first start although a snapshot
// exists. Boot would delete that snapshot along with the log.
func (d *Dir) checkStaleBootstrapState() error {
	if d.identity.State != stateBootstrapping {
		return nil
	}
	snapshot, err := anySnapshot(d.EngineDir())
	if snapshot == "" {
		return dirError(err)
	}
	return d.damageError(fmt.Errorf("%s says that the first start never finished, but snapshot %s exists: %[1]s was restored from an older copy", d.file(manifestName), snapshot))
}

// MarkBootstrapped durably records that dragonboat's files are initialized. It also marks a replica ID from discovery as used.
func (d *Dir) MarkBootstrapped() error {
	if d.identity.State != stateBootstrapped {
		if err := d.update(func(m *manifestFile) { m.State = stateBootstrapped }); err != nil {
			return err
		}
	}
	state := d.discoveryStateIfCurrent()
	if state.Replica == 0 || state.ReplicaIDUsed {
		return nil
	}
	state.ReplicaIDUsed = true
	return d.SetDiscovery(state)
}

// MarkRemoved durably records that the replica was removed from its cluster.
func (d *Dir) MarkRemoved() error { return d.update(func(m *manifestFile) { m.Removed = true }) }

func (d *Dir) update(change func(*manifestFile)) error {
	d.writeMu.Lock()
	defer d.writeMu.Unlock()
	change(&d.identity)
	return d.save()
}

// PendingWrite returns how long the current write of the manifest or the boot history has been in progress, or 0 if
// there is none. It never blocks.
func (d *Dir) PendingWrite() time.Duration { return d.writeMu.HeldFor() }

// RemovedError returns the error, with repair instructions, for a replica that was removed.
func (d *Dir) RemovedError() error {
	if d.deployment == raft.WithPeers {
		return fmt.Errorf("%w: replica %d was removed from cluster %q. To rejoin under a new id, empty %s and restart",
			raft.ErrRemoved, d.identity.Replica, d.identity.Cluster, d.path)
	}
	return fmt.Errorf("%w: replica %d was removed from cluster %q. To rejoin, call AddReplica on a member with an id that was never used, "+
		"and then start a replica with that id, Options.Join and an empty directory; %s may be deleted",
		raft.ErrRemoved, d.identity.Replica, d.identity.Cluster, d.path)
}

// damageError wraps an error about a damaged file with repair instructions. Restoring an older copy is not a repair,
// because the copy lacks the votes and entries that the replica has acknowledged since.
func (d *Dir) damageError(damage error) error {
	if errors.Is(damage, fs.ErrPermission) {
		return fmt.Errorf("%w: %w. Correct its owner or mode", errs.ErrDirectory, damage)
	}
	instead := "replace it with a replica with a new id (ReplaceReplica)"
	if _, err := os.Stat(d.file(discoveryName)); d.deployment == raft.WithPeers || err == nil { // offline tools have no Options, so check the file too
		instead = "set " + d.path + " aside and restart with an empty directory"
	}
	return fmt.Errorf("%w: %w. Restore the files exactly as this replica last wrote them, or abandon the replica: %s. "+
		"If the other replicas are not a majority, restore the cluster from a backup",
		errs.ErrDirectory, damage, instead)
}

func (d *Dir) file(name string) string { return filepath.Join(d.path, name) }

// Path returns the directory's absolute path.
func (d *Dir) Path() string { return d.path }

// EngineDir returns the directory of dragonboat's files.
func (d *Dir) EngineDir() string { return d.file(dragonboatDirName) }

// readOptional reads a file that need not exist.
func readOptional(name string) (raw []byte, found bool, err error) {
	if raw, err = os.ReadFile(name); errors.Is(err, fs.ErrNotExist) {
		return nil, false, nil
	}
	return raw, err == nil, dirError(err)
}

// dirError makes err match ErrDirectory, unless it is nil.
func dirError(err error) error {
	if err == nil {
		return nil
	}
	return fmt.Errorf("%w: %w", errs.ErrDirectory, err)
}
