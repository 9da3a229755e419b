package client_test

import (
	"fmt"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/internal/link"
	"github.com/quorumlock/quorumlock/internal/protocol"
	"github.com/quorumlock/quorumlock/internal/testing/lab"
	"github.com/quorumlock/quorumlock/internal/testing/probe"
	"github.com/quorumlock/quorumlock/internal/testing/simtest"
)

// slowRoundTrip is longer than a client waits for one handshake.
const slowRoundTrip = 2200 * time.Millisecond

func longPath(roundTrip time.Duration) lab.Faults {
	return lab.Faults{Delay: [2]time.Duration{roundTrip / 2, roundTrip / 2}}
}

// atEachRenewalPhase runs a test at several moments between two renewals.
func atEachRenewalPhase(t *testing.T, test func(t *testing.T, c *idleCluster, phase time.Duration)) {
	for phase := time.Duration(0); phase < 3*time.Second; phase += 600 * time.Millisecond {
		t.Run(phase.String(), func(t *testing.T) {
			inIdleCluster(t, 0, func(t *testing.T, c *idleCluster) { test(t, c, phase) })
		})
	}
}

func TestSlowAnswersCostNoStrictLock(t *testing.T) {
	atEachRenewalPhase(t, func(t *testing.T, c *idleCluster, phase time.Duration) {
		client, way := c.connect(1, quorumlock.Options{}, nil)
		h := simtest.Acquired(t, client, "job")
		simtest.Elapse(phase)
		way.SetFaults(longPath(slowRoundTrip))
		simtest.Elapse(3 * quorumlock.DefaultSessionTTL)
		require.NoError(t, h.Err())

		way.Cut()
		simtest.Elapse(3 * quorumlock.DefaultSessionTTL)
		require.NoError(t, h.Err(), "after a reconnect")
		require.NoError(t, lockWithin(client, "next", 3*slowRoundTrip))
	})
}

// A lateWelcomes stream counts the welcomes, and reads each a moment after it has arrived.
type lateWelcomes struct {
	link.Stream
	count *atomic.Int32
}

func (s lateWelcomes) Receive() ([]byte, error) {
	frame, err := s.Stream.Receive()
	if err == nil && frame[0] == protocol.FrameWelcome {
		s.count.Add(1)
		<-time.After(time.Millisecond)
	}
	return frame, err
}

// All attempts reach the same replica, so each later one replaces the link of the one before it.
func TestOverlappingAttemptsSettleOnOneLink(t *testing.T) {
	for _, roundTrip := range []time.Duration{1200 * time.Millisecond, slowRoundTrip} {
		inIdleCluster(t, 0, func(t *testing.T, c *idleCluster) {
			var welcomes atomic.Int32
			client, way := c.connect(1, quorumlock.Options{}, func(s link.Stream) link.Stream { return lateWelcomes{s, &welcomes} })
			way.SetReachable(1)
			way.SetFaults(longPath(roundTrip))
			way.Cut()
			simtest.Elapse(2 * quorumlock.DefaultSessionTTL)
			settled := welcomes.Load()
			require.NoError(t, lockWithin(client, "job", 4*roundTrip))
			simtest.Elapse(2 * quorumlock.DefaultSessionTTL)
			require.Equal(t, settled, welcomes.Load(), "at a round trip of %v", roundTrip)
		})
	}
}

func TestClientKeepsItsLinkUntilAnotherReplicaAnswers(t *testing.T) {
	inIdleCluster(t, 0, func(t *testing.T, c *idleCluster) {
		client, way := c.connect(1, quorumlock.Options{}, nil)
		h := simtest.Acquired(t, client, "job")
		way.SetReachable()
		way.SetPaused(true)
		simtest.Elapse(6 * time.Second) // the renewal is overdue after 5 s
		way.SetPaused(false)
		simtest.Elapse(quorumlock.DefaultSessionTTL)
		require.NoError(t, h.Err())
		require.EqualValues(t, 1, client.Status().Link)
	})
}

// The slow answers after a stall must not make the client too patient with frozen replicas.
func TestLockOutlivesTwoFrozenReplicasAfterAStall(t *testing.T) {
	atEachRenewalPhase(t, func(t *testing.T, c *idleCluster, phase time.Duration) {
		first := c.leader()%5 + 1
		client, way := c.connect(first, quorumlock.Options{}, nil)
		h := simtest.Acquired(t, client, "job")
		way.SetPaused(true)
		time.AfterFunc(900*time.Millisecond, func() { way.SetPaused(false) })
		require.NoError(t, callEvery(300*time.Millisecond, 2, func(i int) error { return lockWithin(client, fmt.Sprint("stalled", i), time.Minute) }))
		simtest.Elapse(phase)
		c.freeze(first)
		c.freeze(first%5 + 1)
		simtest.Elapse(quorumlock.DefaultSessionTTL)
		require.NoError(t, h.Err())
	})
}

func TestClientsLeaveASlowReplicaFewAtATime(t *testing.T) {
	inIdleCluster(t, 0, func(t *testing.T, c *idleCluster) {
		clients := make([]*quorumlock.Node, 100)
		for i := range clients {
			clients[i], _ = c.connect(1, quorumlock.Options{}, nil)
		}
		countMoved := func() (moved int) {
			for _, client := range clients {
				if client.Status().Link != 1 {
					moved++
				}
			}
			return moved
		}
		probe.Parts(c.links.Node(1)).Server.SetSlow(true)
		simtest.Elapse(1500 * time.Millisecond)
		require.Positive(t, countMoved())
		require.LessOrEqual(t, countMoved(), 64)
		simtest.Elapse(5 * time.Second)
		require.Equal(t, len(clients), countMoved())
	})
}
