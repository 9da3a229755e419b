// Package regions routes locks to several regions, each of which runs its own cluster.
//
//	locks := regions.New(map[string]regions.Cluster{
//		"eu": regions.Node(node), // this process's own replica
//		"us": regions.Connect(remote.Options{Replicas: []string{"https://locks.us.example.com"}}),
//	}, nil) // no home function: the first segment of a name is its region
//	hold, err := locks.Acquire(ctx, "us/invoice/4711")
//
// Each name belongs permanently to one home region: by default, the part of the name before its first slash. A lock has
// the usual latency within its region, and callers elsewhere add the round trip to that region. An unreachable region
// affects only its own names, even while this process is starting.
//
// A lock has the guarantees of its region's cluster. Fencing tokens are comparable only within one name, which is all
// that fencing needs.
package regions
