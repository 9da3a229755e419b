package replica

import "github.com/lni/vfs"

// keptFiles are the engine's files beside a log on a simulated disk. After a simulated power loss
// the engine runs on until it is closed, and may finish a snapshot whose record the log has lost.
// It must not remove the former snapshot or the new one's flag then, which a dead process could not
// have done. The next start removes what is left over.
type keptFiles struct {
	vfs.FS
	closing <-chan struct{}
}

// RemoveAll implements vfs.FS. The engine removes snapshots with it.
func (k *keptFiles) RemoveAll(name string) error {
	select {
	case <-k.closing:
		return nil
	default:
		return k.FS.RemoveAll(name)
	}
}

// Remove implements vfs.FS. The engine removes a snapshot's flag with it.
func (k *keptFiles) Remove(name string) error {
	select {
	case <-k.closing:
		return nil
	default:
		return k.FS.Remove(name)
	}
}
