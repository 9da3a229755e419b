package proc

import "golang.org/x/sync/errgroup"

// Parallel calls f concurrently for each Raft group, waits for all calls, and returns the first error.
func Parallel[G any](groups []G, f func(G) error) error {
	if len(groups) == 1 { // the common case; a goroutine would add two context switches to each call
		return f(groups[0])
	}
	var eg errgroup.Group
	for _, g := range groups {
		eg.Go(func() error { return f(g) })
	}
	return eg.Wait()
}
