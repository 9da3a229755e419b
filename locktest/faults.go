package locktest

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/quorumlock/quorumlock/internal/testing/lab"
)

// Partition lets replicas talk only within their own group. Replicas in no group form one
// more. It replaces every earlier Partition, CutOneWay and Isolate.
func (c *Cluster) Partition(groups ...[]uint64) {
	group := make(map[uint64]int)
	for i, g := range groups {
		for _, id := range g {
			c.machine(id)
			group[id] = i + 1
		}
	}
	c.network.Join()
	all := c.Replicas()
	for i, a := range all {
		for _, b := range all[i+1:] {
			if group[a] != group[b] {
				c.network.Cut(a, b)
			}
		}
	}
}

// Isolate drops all messages from and to these replicas.
func (c *Cluster) Isolate(replicas ...uint64) {
	for _, id := range replicas {
		c.machine(id)
		c.network.Isolate(id)
	}
}

// CutOneWay drops the messages of one replica to another. The other direction works.
func (c *Cluster) CutOneWay(from, to uint64) {
	c.machine(from)
	c.machine(to)
	c.network.CutOneWay(from, to)
}

// Drop drops each message with this probability, from 0 to 1.
func (c *Cluster) Drop(probability float64) { c.disturb(func() { c.drop = probability }) }

// Duplicate delivers each message twice with this probability, from 0 to 1.
func (c *Cluster) Duplicate(probability float64) { c.disturb(func() { c.duplicate = probability }) }

// Delay delays each message by a random time of up to most, so that messages arrive out of
// order.
func (c *Cluster) Delay(most time.Duration) { c.disturb(func() { c.delay = most }) }

func (c *Cluster) disturb(set func()) {
	c.mu.Lock()
	defer c.mu.Unlock()
	set()
	c.network.Chaos(c.drop, c.duplicate, c.delay)
}

// Heal ends every fault of the network, Pause, SlowDisk and ClockRate. Delayed messages
// still arrive, and slow syncs end at once. It starts no replica, repairs no failed disk,
// and sets no clock. It heals all clients too: see Client.Heal.
func (c *Cluster) Heal() {
	c.mu.Lock()
	c.drop, c.duplicate, c.delay = 0, 0, 0
	c.network.Heal()
	for _, client := range c.clients {
		client.Heal()
		client.ClockRate(1)
	}
	c.mu.Unlock()
	for _, id := range c.Replicas() {
		c.machine(id).disk.Slow(0)
		c.machine(id).clock.SetRate(1)
		c.Resume(id)
	}
}

// Pause holds back a replica's messages and log writes until Resume, as if its process were
// stopped. Its clock continues, so a long Pause costs it its locks. Unlike in a stopped
// process, its timers and callers continue, so a holder learns of the loss in time. Its clients hear nothing
// from it, and go on over another replica.
func (c *Cluster) Pause(replica uint64) {
	m := c.machine(replica)
	c.links.Hold(replica, true)
	c.network.Pause(replica)
	m.disk.Stop()
}

// Resume ends Pause. The delayed messages arrive.
func (c *Cluster) Resume(replica uint64) {
	m := c.machine(replica)
	m.disk.Go()
	c.links.Hold(replica, false)
	c.network.Resume(replica)
}

// Crash simulates a power loss: these replicas stop at the same time, and data that was not
// synced to their logs is gone. Their holds are lost and their calls return ErrClosed. It
// ignores replicas that are down.
func (c *Cluster) Crash(replicas ...uint64) error {
	return each(replicas, func(id uint64) error { return c.machine(id).stop(true) })
}

// Restart starts replicas with the data on their disks. It first closes those that run,
// without a crash. It does not wait until they are ready, which takes a majority: see
// quorumlock.Node.Ready. It repairs a failed disk, which keeps its synced data.
func (c *Cluster) Restart(replicas ...uint64) error {
	return each(replicas, func(id uint64) error { return c.machine(id).start() })
}

// KillLeader waits for a leader (see Leader), crashes it and returns its number. It returns
// an error matching ctx's error if ctx ends first.
func (c *Cluster) KillLeader(ctx context.Context) (uint64, error) {
	id, err := c.Leader(ctx)
	if err != nil {
		return 0, err
	}
	return id, c.Crash(id)
}

// Followers waits for a leader and returns all other replicas that run. It returns an error
// matching ctx's error if ctx ends first.
func (c *Cluster) Followers(ctx context.Context) ([]uint64, error) {
	leader, err := c.Leader(ctx)
	if err != nil {
		return nil, err
	}
	return slices.DeleteFunc(c.up(), func(id uint64) bool { return id == leader }), nil
}

// SlowDisk delays each sync of a replica's log by this time, including those under way. 0
// ends that. More than a third of the election timeout costs a leader its followers, as in
// production.
func (c *Cluster) SlowDisk(replica uint64, by time.Duration) { c.machine(replica).disk.Slow(by) }

// FailDisk breaks the disk of a replica's log. At its next write the replica dies, as in
// Crash. The returned channel is closed once the replica is down for any reason. A replica
// writes when a lock is acquired or released anywhere in the cluster, and when sessions are
// renewed.
//
// In production the whole process stops: after a failed write or fsync the content of the
// disk is unknown, so the engine ends the process, which no recover prevents. A test must
// continue. So here the failing write does not return, and the replica is cut off and
// closed. To the other replicas that is the same. Restart repairs the disk.
func (c *Cluster) FailDisk(replica uint64) (dead <-chan struct{}) {
	return c.machine(replica).failDisk()
}

// MoveClock sets ahead the clock that a replica uses for its own leases, as if its machine
// had been suspended for d. Beyond the rest of a lease, Err of each of its holds is
// ErrLost. Done and contexts notice at the latest when the next renewal is due. Other
// replicas do not notice, and none is granted the lock earlier. It panics if d is negative,
// since this clock never goes back.
func (c *Cluster) MoveClock(replica uint64, d time.Duration) { moveClock(c.machine(replica).clock, d) }

func moveClock(clock *lab.Clock, d time.Duration) {
	if d < 0 {
		panic(fmt.Sprintf("locktest: MoveClock by %v", d))
	}
	clock.Move(d)
}

// ClockRate sets the rate of the clock that a replica uses for its own leases. A correct
// clock has rate 1. Its timers, and the clocks that it uses as a leader for the leases of
// others, stay correct.
//
// A replica with a fast clock gives its locks up early. A clock that is slower than the
// leader's by more than one eighth breaks the lease: the replica still relies on a lock
// that others have been granted, as on a virtual machine whose clocks were stopped. Use
// that to test whether your store refuses the smaller token. At 0 the clock stands still,
// and nothing is renewed. ClockRate panics if the rate is negative.
func (c *Cluster) ClockRate(replica uint64, rate float64) { setRate(c.machine(replica).clock, rate) }

func setRate(clock *lab.Clock, rate float64) {
	if !(rate >= 0) {
		panic(fmt.Sprintf("locktest: ClockRate %v", rate))
	}
	clock.SetRate(rate)
}
