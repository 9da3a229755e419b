package proc

import "golang.org/x/sync/errgroup"

// Parallel does something for several groups, and returns the first error.
func Parallel[G any](groups []G, do func(G) error) error {
	var all errgroup.Group
	for _, g := range groups {
		all.Go(func() error { return do(g) })
	}
	return all.Wait()
}
