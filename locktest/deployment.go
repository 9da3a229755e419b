package locktest

import (
	"context"
	"fmt"

	"github.com/quorumlock/quorumlock"
)

// A deployment has what differs between a cluster of replicas and one of instances. Its IDs are those of hosts.
type deployment interface {
	// equip gives a new host its machine and disk.
	equip(*host)
	// finishStart is the last step of Open. All nodes are ready by then.
	finishStart(context.Context, *Cluster) error
	// checkResize returns an error if no host can be added or removed.
	checkResize() error
	// describeDown says what a test can do about hosts that are down.
	describeDown(ids []uint64) string

	// voters maps the replica ID of each voter in s to its host.
	voters(s quorumlock.Status) map[uint64]uint64
	// isElected reports whether a quorum agrees that a host leads a group, given the status of each running host.
	isElected(id uint64, group int, running map[uint64]quorumlock.Status) bool

	// partition replaces all cuts with those between hosts on different sides.
	partition(side map[uint64]int)
	isolate(id uint64)
	cutOneWay(from, to uint64)
}

// A machine is the part of a host that depends on the deployment. Callers of open and close hold host.lifecycle.
type machine interface {
	// open completes the options, and opens a node on simulated hardware.
	open(quorumlock.Options) (*quorumlock.Node, error)
	close(n *quorumlock.Node, crash bool) error
	// setPaused sets whether its traffic with other machines is held back.
	setPaused(bool)
	failDisk() (dead <-chan struct{})
}

// checkDeployment returns an error if Config.Options has chosen a deployment of its own.
func checkDeployment(o *quorumlock.Options) error {
	switch {
	case o.Discover != nil:
		return fmt.Errorf("%w: Config.Options sets Discover: leave it nil and set Config.Instances, whose list locktest provides", quorumlock.ErrOptions)
	case len(o.Peers) > 0:
		return fmt.Errorf("%w: Config.Options sets Peers to %v: leave it empty and set Config.Replicas, whose addresses locktest provides", quorumlock.ErrOptions, o.Peers)
	}
	return nil
}
