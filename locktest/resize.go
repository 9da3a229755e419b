package locktest

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/quorumlock/quorumlock"
)

var errRemoved = errors.New("this instance was removed: Add starts a new one")

// Add starts one more instance at a new address, and returns its number, which is never reused. Like Restart, it does not
// wait until the instance is ready: see quorumlock.Node.Ready. It returns an error unless Config.Instances is set.
func (c *Cluster) Add() (uint64, error) {
	if err := c.deployment.checkResize(); err != nil {
		return 0, err
	}
	c.mu.Lock()
	if c.closing {
		c.mu.Unlock()
		return 0, fmt.Errorf("locktest: %w", quorumlock.ErrClosed)
	}
	h := c.newHost()
	c.mu.Unlock()
	if err := c.Restart(h.id); err != nil {
		return 0, errors.Join(err, c.discard(h))
	}
	return h.id, nil
}

// Remove ends instances for good and at the same time, as a rolling update does. It calls Shutdown on those that run, which
// frees their locks and hands over their votes, and then takes each off the list of Discover. To end one without Shutdown,
// call Crash first. The Node of a removed instance stays available, and is closed. Removing the instance again does nothing.
// Crash and Restart return an error for it, and the other faults panic.
//
// If ctx ends first, the instances are removed anyway, and the error matches ctx's error. Remove returns an error unless
// Config.Instances is set.
func (c *Cluster) Remove(ctx context.Context, instances ...uint64) error {
	if ctx == nil {
		return errNilContext()
	}
	if err := c.deployment.checkResize(); err != nil {
		return err
	}
	c.checkIDs(instances)
	return forEachReplica(slices.Compact(slices.Sorted(slices.Values(instances))), func(id uint64) (err error) {
		h := c.mustHost(id)
		if n, running, _ := h.current(); running {
			err = n.Shutdown(ctx)
		}
		return errors.Join(err, c.discard(h))
	})
}

// discard stops a host before it unlists it, since the list must name every instance that runs.
func (c *Cluster) discard(h *host) error {
	defer c.hosts.unlist(h.id)
	return h.end(powerLoss, errRemoved)
}
