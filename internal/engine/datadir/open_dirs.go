package datadir

import "sync"

// openDirs holds the directories in use by this process. It keeps the process from opening a directory twice, without
// relying on how file locks behave within one process.
var openDirs = dirRegistry{users: make(map[string]uint64)}

type dirRegistry struct {
	mu    sync.Mutex        // never held during I/O, or one node's hung disk would block Open and Close of all nodes
	users map[string]uint64 // replica IDs by path
}

// claim reserves path for a replica. If path is in use, claim returns the replica that uses it, and false.
func (r *dirRegistry) claim(path string, replica uint64) (user uint64, ok bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if user, used := r.users[path]; used {
		return user, false
	}
	r.users[path] = replica
	return replica, true
}

func (r *dirRegistry) release(path string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	delete(r.users, path)
}
