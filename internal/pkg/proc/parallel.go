package proc

import "golang.org/x/sync/errgroup"

// Parallel does something for several groups, and returns the first error.
func Parallel[G any](groups []G, do func(G) error) error {
	if len(groups) == 1 { // the default, for which a goroutine would add two hand-offs to each call
		return do(groups[0])
	}
	var all errgroup.Group
	for _, g := range groups {
		all.Go(func() error { return do(g) })
	}
	return all.Wait()
}
