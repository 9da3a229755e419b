package proc

import "sync"

// IsLocked reports whether somebody holds mu at this moment.
func IsLocked(mu *sync.Mutex) bool {
	if !mu.TryLock() {
		return true
	}
	mu.Unlock()
	return false
}
