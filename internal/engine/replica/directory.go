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

// What lies in Options.Dir.
const (
	markerName    = "quorumlock.json" // whose directory this is
	lockName      = "LOCK"            // held while a process uses it
	peerStoreName = "peers.json"      // what is known of the other replicas
	engineName    = "engine"          // the log and the snapshots

	rejectionName = "REFUSED.txt" // why peers will not have it any more
)

// hostname is replaced in tests.
var hostname = os.Hostname

// A directory is one that this process has for itself.
type directory struct {
	path   string // resolved
	lock   *os.File
	marker marker

	discovery   discoveryState // zero if there is none; mu guards it
	selfHealing bool           // the replica has a list of addresses

	mu          sync.Mutex   // what of the marker changes while the replica runs: State and Removed
	bootHistory peer.Lineage // up to this start
	exposeMu    sync.Mutex   // guards shown
	exposed     bool         // this start is on disk as one that peers may know of
}

// openDirs are the directories in use by this process: its own locks do not
// keep a process out.
var openDirs = struct {
	sync.Mutex
	by map[string]uint64
}{by: make(map[string]uint64)}

// syncDir is replaced by tests.
var syncDir = peer.SyncDir

// openDirectory takes cfg.Dir for this process and checks that it is of that replica. It
// changes nothing there but for the lock.
func openDirectory(cfg Config) (*directory, error) {
	if err := checkFirstStartOptions(cfg); err != nil {
		return nil, err
	}
	return acquireDirectory(cfg, (*directory).loadMarker)
}

// acquireDirectory takes cfg.Dir for this process, if check accepts what is there.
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
	d := &directory{path: path, lock: lock, selfHealing: len(cfg.Peers) > 0}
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

// checkFirstStartOptions refuses, before anything is created, a start that could not go
// anywhere.
func checkFirstStartOptions(cfg Config) error {
	if len(cfg.Members) > 0 || cfg.Join {
		return nil
	}
	if _, err := os.Stat(filepath.Join(cfg.Dir, markerName)); !errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if entries, err := os.ReadDir(cfg.Dir); err == nil && len(unexpectedNames(entries)) > 0 {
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
		pid, _ := os.ReadFile(name) // only to say more
		_ = f.Close()
		return nil, fmt.Errorf("%w: %s is in use by another process (pid %s)", ErrDirectory, path, strings.TrimSpace(string(pid)))
	}
	if !isFileAt(f, name) { // its last holder has removed it: see unlock
		unlockFile(f)
		return lockDirectory(path, flag)
	}
	// The pid is for people who look; the lock is what counts.
	_ = f.Truncate(0)
	_, _ = f.WriteAt([]byte(strconv.Itoa(os.Getpid())+"\n"), 0)
	return f, nil
}

// release gives the directory back. It is idempotent.
func (d *directory) release() {
	openDirs.Lock()
	defer openDirs.Unlock()
	if d.lock != nil {
		delete(openDirs.by, d.path)
		d.unlock()
	}
}

// unlock removes the lock file too if it is all that a start has left.
func (d *directory) unlock() {
	entries, err := os.ReadDir(d.path)
	if err == nil && len(unexpectedNames(entries)) == 0 && d.discovery.Format == 0 {
		_ = os.Remove(d.file(lockName)) // Windows refuses, and the file does no harm
	}
	unlockFile(d.lock)
	d.lock = nil
}

// isFileAt reports whether an open file still has its name.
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

// unexpectedNames returns the names that a directory may not hold before its first use.
func unexpectedNames(entries []fs.DirEntry) []string {
	var names []string
	for _, e := range entries {
		switch name := e.Name(); {
		case name == lockName, name == discoveryName, strings.HasPrefix(name, peer.TempPrefix):
		case name == "lost+found", name == ".snapshot": // a file system or a storage server keeps them in a new volume
		default:
			names = append(names, name)
		}
	}
	return names
}

// recordBoot writes that the directory is used once more. From then on the epoch and
// the storage are those of this process.
func (d *directory) recordBoot() (*peer.Book, error) {
	if err := d.checkNoSnapshot(); err != nil {
		return nil, err
	}
	if err := d.beginIncarnation(); err != nil {
		return nil, err
	}
	open := peer.OpenBook
	if _, err := os.Stat(d.file(peerStoreName)); d.marker.State == stateBootstrapping && errors.Is(err, fs.ErrNotExist) {
		open = peer.CreateBook
	}
	store, err := open(d.file(peerStoreName))
	if errors.Is(err, peer.ErrBook) {
		return nil, d.damageError(err)
	}
	if err != nil {
		return nil, fmt.Errorf("%w: %w", ErrDirectory, err)
	}
	if d.marker.State == stateBootstrapping {
		// What a first start that was cut short left behind: no message was
		// ever exchanged for it.
		if err := errors.Join(os.RemoveAll(d.file(engineName)), peer.MakeDir(d.file(engineName), syncDir)); err != nil {
			return nil, fmt.Errorf("%w: %w", ErrDirectory, err)
		}
		if err := d.stampEngine(peer.Start{Epoch: d.marker.Epoch, Incarnation: d.marker.Incarnation}); err != nil {
			return nil, err
		}
	}
	return store, nil
}

// checkNoSnapshot refuses a marker of an unfinished first start beside a snapshot, which begin would delete with the log.
func (d *directory) checkNoSnapshot() error {
	if d.marker.State != stateBootstrapping {
		return nil
	}
	snapshot, err := anySnapshot(d.file(engineName))
	if err != nil {
		return fmt.Errorf("%w: %w", ErrDirectory, err)
	}
	if snapshot != "" {
		return d.damageError(fmt.Errorf("%s is of an unfinished first start, but there is %s: an older file was put back", d.file(markerName), snapshot))
	}
	return nil
}

// markBootstrapped writes that the engine is in place. From then on the replica may
// talk, and the engine's data may never be thrown away again.
func (d *directory) markBootstrapped() error {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.marker.State == stateBootstrapped {
		return nil
	}
	d.marker.State = stateBootstrapped
	return d.save()
}

// markRemoved writes that the replica was removed from its cluster.
func (d *directory) markRemoved() error {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.marker.Removed = true
	return d.save()
}

func (d *directory) removedError() error {
	if d.selfHealing {
		return fmt.Errorf("%w: replica %d was removed from cluster %q. To take part again under a new id, empty %s and restart",
			raft.ErrRemoved, d.marker.Replica, d.marker.Cluster, d.path)
	}
	return fmt.Errorf("%w: replica %d was removed from cluster %q. To take part again, start a replica with an id that was "+
		"never used, Join and an empty directory, after AddReplica on a member; %s may be deleted",
		raft.ErrRemoved, d.marker.Replica, d.marker.Cluster, d.path)
}

// damageError adds the repair to what is wrong with a file. An older copy is no repair: it lacks what the replica has promised since.
func (d *directory) damageError(damage error) error {
	if errors.Is(damage, fs.ErrPermission) {
		return fmt.Errorf("%w: %w. Correct its owner or mode", ErrDirectory, damage)
	}
	instead := "replace it by a replica with a new id (ReplaceReplica)"
	if _, err := os.Stat(d.file(discoveryName)); d.selfHealing || err == nil { // an inspection has no options to go by
		instead = "set " + d.path + " aside and restart with an empty directory"
	}
	return fmt.Errorf("%w: %w. Put back the files as this replica left them, or give it up: %s. Without a majority of others, restore a backup",
		ErrDirectory, damage, instead)
}

func (d *directory) file(name string) string { return filepath.Join(d.path, name) }
