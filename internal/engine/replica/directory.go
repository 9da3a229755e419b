package replica

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"sync"

	"github.com/quorumlock/quorumlock/internal/engine/peer"
	"github.com/quorumlock/quorumlock/internal/engine/raft"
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

// A directory is a replica's data directory, locked for exclusive use by this process. A boot is one run of a replica
// in the directory. With Options.Peers, an empty directory obtains its replica ID from the peers, which is called
// discovery.
type directory struct {
	path     string // absolute, with symbolic links resolved
	lock     *os.File
	identity manifestFile

	discovery  discoveryState // zero if there is no discovery file; guarded by mu
	deployment raft.Deployment

	mu            sync.Mutex       // guards discovery, identity.State and identity.Removed
	bootHistory   peer.BootHistory // the boots of this directory, including the current one
	bootHistoryMu sync.Mutex       // guards bootPublished; held while the boot history is written
	bootPublished bool             // the boot history on disk says that peers may know of this boot
}

// openDirs maps the directories in use by this process to their replica IDs. It keeps the process from opening a
// directory twice, without relying on how file locks behave within one process.
var openDirs = struct {
	sync.Mutex
	by map[string]uint64
}{by: make(map[string]uint64)}

// syncDir is replaced by tests.
var syncDir = peer.SyncDir

// openDirectory locks cfg.Dir and verifies that it belongs to the configured replica. It writes only the lock file.
func openDirectory(cfg Config) (*directory, error) {
	if err := checkFirstStartOptions(cfg); err != nil {
		return nil, err
	}
	return acquireDirectory(cfg, (*directory).loadIdentity)
}

// acquireDirectory creates and locks cfg.Dir. It releases the lock again if check rejects the contents.
func acquireDirectory(cfg Config, check func(*directory, Config) error) (*directory, error) {
	if err := peer.MakeDir(cfg.Dir, syncDir); err != nil {
		return nil, fmt.Errorf("%w: %w", ErrDirectory, err)
	}
	path, err := resolvePath(cfg.Dir)
	if err != nil {
		return nil, fmt.Errorf("%w: %w", ErrDirectory, err)
	}
	openDirs.Lock()
	defer openDirs.Unlock()
	if id, used := openDirs.by[path]; used {
		return nil, fmt.Errorf("%w: %s is in use by this process, as replica %d: close that Node first", ErrDirectory, path, id)
	}
	lock, err := lockDirectory(path, os.O_RDWR|os.O_CREATE)
	if err != nil {
		return nil, err
	}
	d := &directory{path: path, lock: lock, deployment: cfg.Deployment}
	if err = d.readDiscovery(); err == nil {
		err = check(d, cfg)
	}
	if err != nil {
		d.unlock()
		return nil, err
	}
	openDirs.by[path] = cfg.ReplicaID
	return d, nil
}

// checkFirstStartOptions rejects a first start with neither Members nor Join, before anything is created.
func checkFirstStartOptions(cfg Config) error {
	if len(cfg.Members) > 0 || cfg.Join {
		return nil
	}
	if _, err := os.Stat(filepath.Join(cfg.Dir, manifestName)); !errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if entries, err := os.ReadDir(cfg.Dir); err == nil && len(dataFileNames(entries)) > 0 {
		return nil // a clearer error follows
	}
	return fmt.Errorf("%w: %s holds no replica yet: its first start needs Members, or Join", ErrOptions, cfg.Dir)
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
	f, err := os.OpenFile(name, flag, 0o644)
	if err != nil {
		return nil, fmt.Errorf("%w: %w", ErrDirectory, err)
	}
	ok, err := lockFile(f)
	if err != nil {
		_ = f.Close()
		return nil, fmt.Errorf("%w: lock %s: %w", ErrDirectory, name, err)
	}
	if !ok {
		pid, _ := os.ReadFile(name) // only for the error message
		_ = f.Close()
		return nil, fmt.Errorf("%w: %s is in use by another process (pid %s)", ErrDirectory, path, strings.TrimSpace(string(pid)))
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

// release unlocks the directory. It is idempotent.
func (d *directory) release() {
	openDirs.Lock()
	defer openDirs.Unlock()
	if d.lock != nil {
		delete(openDirs.by, d.path)
		d.unlock()
	}
}

// unlock releases the file lock. It also removes the lock file if the directory is otherwise empty.
func (d *directory) unlock() {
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

// recordBootAndOpenStore durably records a new boot of the replica and opens the peer store. Afterward the manifest
// holds the boot's epoch (sequence number) and incarnation (random ID), and the disk ID (the directory's random
// identifier).
func (d *directory) recordBootAndOpenStore() (*peer.Store, error) {
	if err := d.checkStaleBootstrapState(); err != nil {
		return nil, err
	}
	if err := d.recordBoot(); err != nil {
		return nil, err
	}
	open := peer.OpenStore
	if _, err := os.Stat(d.file(peerStoreName)); d.identity.State == stateBootstrapping && errors.Is(err, fs.ErrNotExist) {
		open = peer.CreateStore
	}
	store, err := open(d.file(peerStoreName))
	if errors.Is(err, peer.ErrStoreDamaged) {
		return nil, d.damageError(err)
	}
	if err != nil {
		return nil, fmt.Errorf("%w: %w", ErrDirectory, err)
	}
	if d.identity.State == stateBootstrapping {
		// Delete the leftovers of an interrupted first start, which never exchanged a message.
		if err := errors.Join(os.RemoveAll(d.file(dragonboatDirName)), peer.MakeDir(d.file(dragonboatDirName), syncDir)); err != nil {
			return nil, fmt.Errorf("%w: %w", ErrDirectory, err)
		}
		// Record beside the new Raft log which boot uses it, so that a later start can detect a rolled-back log.
		if err := d.writeLogStamp(peer.Boot{Epoch: d.identity.Epoch, Incarnation: d.identity.Incarnation}); err != nil {
			return nil, err
		}
	}
	return store, nil
}

// checkStaleBootstrapState returns an error if the manifest shows an unfinished first start although a snapshot
// exists. recordBootAndOpenStore would delete that snapshot along with the log.
func (d *directory) checkStaleBootstrapState() error {
	if d.identity.State != stateBootstrapping {
		return nil
	}
	snapshot, err := anySnapshot(d.file(dragonboatDirName))
	if err != nil {
		return fmt.Errorf("%w: %w", ErrDirectory, err)
	}
	if snapshot != "" {
		return d.damageError(fmt.Errorf("%s says that the first start never finished, but snapshot %s exists: %[1]s was restored from an older copy", d.file(manifestName), snapshot))
	}
	return nil
}

// markBootstrapped durably records that dragonboat's files are initialized. Afterward the replica may exchange
// messages, and those files must never be discarded.
func (d *directory) markBootstrapped() error {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.identity.State == stateBootstrapped {
		return nil
	}
	d.identity.State = stateBootstrapped
	return d.save()
}

// markRemoved durably records that the replica was removed from its cluster.
func (d *directory) markRemoved() error {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.identity.Removed = true
	return d.save()
}

func (d *directory) removedError() error {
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
func (d *directory) damageError(damage error) error {
	if errors.Is(damage, fs.ErrPermission) {
		return fmt.Errorf("%w: %w. Correct its owner or mode", ErrDirectory, damage)
	}
	instead := "replace it with a replica with a new id (ReplaceReplica)"
	if _, err := os.Stat(d.file(discoveryName)); d.deployment == raft.WithPeers || err == nil { // offline tools have no Options, so check the file too
		instead = "set " + d.path + " aside and restart with an empty directory"
	}
	return fmt.Errorf("%w: %w. Restore the files exactly as this replica last wrote them, or abandon the replica: %s. "+
		"If the other replicas are not a majority, restore the cluster from a backup",
		ErrDirectory, damage, instead)
}

func (d *directory) file(name string) string { return filepath.Join(d.path, name) }
