package proc

import "sync"

// IsLocked reports whether any goroutine currently holds mu.
func IsLocked(mu *sync.Mutex) bool {
	if !mu.TryLock() {
		return true
	}
	mu.Unlock()
	return false
}
