package locktest

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/quorumlock/quorumlock/internal/testing/lab"
)

// Partition lets replicas communicate only within their own set of IDs. Replicas that are not listed form one more set.
// Partition replaces every earlier Partition, CutOneWay and Isolate.
//
// An instance that is cut off stays in the list of Discover, so the others found no cluster without it. Instances that are
// added later belong to the additional set.
func (c *Cluster) Partition(groups ...[]uint64) {
	group := make(map[uint64]int)
	for i, g := range groups {
		for _, id := range g {
			c.faultHost(id) // panics on an unknown ID
			group[id] = i + 1
		}
	}
	c.deployment.partition(group)
}

// Isolate drops all messages from and to these replicas.
func (c *Cluster) Isolate(replicas ...uint64) {
	for _, id := range replicas {
		c.faultHost(id)
		c.deployment.isolate(id)
	}
}

// CutOneWay drops the messages from one replica to another. The opposite direction still works.
func (c *Cluster) CutOneWay(from, to uint64) {
	c.faultHost(from) // panics on an unknown ID
	c.faultHost(to)
	c.deployment.cutOneWay(from, to)
}

// Drop drops each message with this probability, from 0 to 1.
func (c *Cluster) Drop(probability float64) { c.updateChaos(func() { c.drop = probability }) }

// Duplicate delivers each message twice with this probability, from 0 to 1.
func (c *Cluster) Duplicate(probability float64) { c.updateChaos(func() { c.duplicate = probability }) }

// Delay delays each message by a random duration of up to maxDelay, so that messages arrive out of order.
func (c *Cluster) Delay(maxDelay time.Duration) { c.updateChaos(func() { c.delay = maxDelay }) }

// updateChaos calls set with c.mu held, and then applies the drop, duplicate and delay settings to the network.
func (c *Cluster) updateChaos(set func()) {
	c.mu.Lock()
	defer c.mu.Unlock()
	set()
	c.peerFaults.Chaos(c.drop, c.duplicate, c.delay)
}

// Heal undoes all network faults, Pause, SlowDisk and ClockRate. Delayed messages still arrive, and slow syncs complete
// immediately. It does not restart replicas, repair failed disks or set clocks back. It also heals all clients (nodes
// without a replica): see Client.Heal.
func (c *Cluster) Heal() {
	c.mu.Lock()
	c.drop, c.duplicate, c.delay = 0, 0, 0
	c.peerFaults.Heal()
	c.deployment.partition(nil)
	for _, client := range c.clients {
		client.Heal()
		client.ClockRate(1)
	}
	c.mu.Unlock()
	for _, id := range c.Replicas() {
		c.mustHost(id).disk.SetSyncDelay(0)
		c.mustHost(id).clock.SetRate(1)
		c.Resume(id)
	}
}

// Pause holds back a replica's messages and log writes until Resume, as if its process were suspended. Its clock keeps
// running, so the replica loses its locks during a long Pause. The process is not really suspended, however: the
// replica's timers and the test's goroutines keep running, so a holder learns of the loss in time. The replica's
// clients receive nothing from it, and fail over to another replica.
func (c *Cluster) Pause(replica uint64) {
	h := c.faultHost(replica)
	c.clientLinks.SetPaused(replica, true)
	h.machine.setPaused(true)
	h.disk.Stall()
}

// Resume undoes Pause. The messages that were held back are delivered.
func (c *Cluster) Resume(replica uint64) {
	h := c.mustHost(replica)
	h.disk.Resume()
	c.clientLinks.SetPaused(replica, false)
	h.machine.setPaused(false)
}

// Crash simulates a power loss: the given replicas stop at the same time, and lose the log data that was not synced.
// Their holds are lost and their calls return ErrClosed. Crash ignores replicas that are down.
//
// An instance has no volume, and loses all its data. It stays in the list of Discover, and so prevents the founding of a new
// cluster, until Remove or Restart.
func (c *Cluster) Crash(replicas ...uint64) error {
	c.checkIDs(replicas)
	return forEachReplica(replicas, func(id uint64) error {
		if !slices.Contains(c.Replicas(), id) {
			return errRemoved
		}
		return c.mustHost(id).stop(powerLoss)
	})
}

// Restart starts replicas from the data on their disks. It first closes those that are running, without a crash. It
// does not wait until they are ready, which requires a quorum: see quorumlock.Node.Ready. It repairs a failed disk,
// which keeps its synced data.
//
// A running instance restarts as a container does, and resumes its replica. One that has crashed starts empty.
func (c *Cluster) Restart(replicas ...uint64) error {
	c.checkIDs(replicas)
	return forEachReplica(replicas, func(id uint64) error { return c.mustHost(id).start() })
}

// KillLeader waits for a leader (see Leader), crashes it and returns its ID. It returns an error matching ctx's error
// if ctx ends first. This is the Raft leader, which need not lead an election of package election.
func (c *Cluster) KillLeader(ctx context.Context) (uint64, error) {
	id, err := c.Leader(ctx)
	if err != nil {
		return 0, err
	}
	return id, c.Crash(id)
}

// Followers waits for a leader and returns all other running replicas or instances, whether they vote or not. It returns
// an error matching ctx's error if ctx ends first.
func (c *Cluster) Followers(ctx context.Context) ([]uint64, error) {
	leader, err := c.Leader(ctx)
	if err != nil {
		return nil, err
	}
	return slices.DeleteFunc(c.runningReplicas(), func(id uint64) bool { return id == leader }), nil
}

// SlowDisk adds a delay to each sync of a replica's log, including syncs in progress. A delay of 0 removes it. As in
// production, heartbeats wait behind syncs. So if a leader's delay exceeds a third of the election timeout, its
// followers may elect another leader. At an instance, the delay applies once its replica has started.
func (c *Cluster) SlowDisk(replica uint64, delay time.Duration) {
	c.faultHost(replica).disk.SetSyncDelay(delay)
}

// FailDisk breaks the disk that holds a replica's log. At its next write the replica dies, as in Crash. The returned
// channel is closed once the replica is down for any reason. A replica writes when a lock is acquired or released
// anywhere in the cluster, and when sessions are renewed.
//
// In production the whole process exits: the disk's content is unknown after a failed write or fsync, so the engine
// terminates the process, and Go's recover() cannot prevent that. A test must keep running, so here the failing write
// blocks, and the replica is disconnected and closed. The other replicas see no difference. Restart repairs the disk.
//
// An instance loses only its replica and keeps its locks, as in production. If it hosts none, the channel is closed already.
func (c *Cluster) FailDisk(replica uint64) (dead <-chan struct{}) {
	return c.faultHost(replica).machine.failDisk()
}

// MoveClock advances the clock that a replica uses for its own leases, as if its machine had been suspended for d. If d
// exceeds the remaining lease, Err returns ErrLost for each of the replica's holds. The holds' Done channels and
// contexts end no later than when the next renewal is due. Other replicas are unaffected: the leader expires the
// replica's sessions, and frees their locks, at the normal time. MoveClock panics if d is negative, since this clock is
// monotonic.
func (c *Cluster) MoveClock(replica uint64, d time.Duration) {
	moveClock(c.faultHost(replica).clock, d)
}

func moveClock(clock *lab.Clock, d time.Duration) {
	if d < 0 {
		panic(fmt.Sprintf("locktest: MoveClock by %v: must not be negative", d))
	}
	clock.Advance(d)
}

// ClockRate sets the rate of the clock that a replica uses for its own leases. A correct clock has rate 1. The
// replica's timers, and the clocks with which it expires other sessions as the leader, are unaffected.
//
// A replica with a fast clock gives up its locks early. A clock that is more than one eighth slower than the leader's
// breaks the lease guarantee: the replica still believes that it holds a lock that was granted to another, as on a
// virtual machine whose clocks were stopped. Use that to test whether your store rejects the older token. At rate 0 the
// clock stops, and no lease is renewed. ClockRate panics if the rate is negative.
func (c *Cluster) ClockRate(replica uint64, rate float64) { setRate(c.faultHost(replica).clock, rate) }

func setRate(clock *lab.Clock, rate float64) {
	if !(rate >= 0) {
		panic(fmt.Sprintf("locktest: ClockRate %v: must be 0 or more", rate))
	}
	clock.SetRate(rate)
}
