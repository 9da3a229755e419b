//go:build unix

package upgradetest

import (
	"context"
	"fmt"
	"io"
	"math"
	"net/http"
	"strings"
	"sync"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock/internal/testing/testenv"
	"github.com/quorumlock/quorumlock/remote"
	"github.com/quorumlock/quorumlock/sessions"
	"github.com/quorumlock/quorumlock/tests/upgradetest/protocol"
)

// largeID is a replica id that a7f6501 accepted, in the range that clients have now.
const largeID = 5_000_000_000

func TestLargeIDAlone(t *testing.T) {
	t.Parallel()
	c := newCluster(t, protocol.Replica{Groups: 1, SnapshotEntries: snapshotEntries}, largeID)
	r := c[0]
	require.ErrorContains(t, r.open(t, current), "ReplicaID is 5000000000: must be below 2^32", "a new replica")
	r.kill()
	c.start(t, a7f6501)
	state := store(t, r.process)
	for range 2 { // from the old release's snapshot, then from its own
		c.compact(t)
		c.kill()
		c.start(t, current)
		c.awaitMaxLevel()
	}
	state.check(t, r.process)
	r.requireSees(r.acquire("fast/x"))
}

func TestLargeIDsRollingUpgrade(t *testing.T) {
	t.Parallel()
	c := newCluster(t, protocol.Replica{Groups: 4, SnapshotEntries: snapshotEntries}, sessions.FirstClient, largeID, math.MaxUint64)
	c.start(t, a7f6501)
	c.kill()
	c.start(t, lastRelease)
	upgradeUnderLoad(t, c)
}

// The ids are the very numbers that the first clients would get.
func TestClientsSkipLargeIDs(t *testing.T) {
	t.Parallel()
	c := newCluster(t, protocol.Replica{Groups: 4}, sessions.FirstClient, sessions.FirstClient+2, sessions.FirstClient+4)
	c.start(t, a7f6501)
	c.kill()
	c.start(t, current)
	c.awaitMaxLevel()

	ctx, cancel := context.WithTimeout(t.Context(), testenv.Patience)
	defer cancel()
	client, err := remote.Connect(ctx, remote.Options{Replicas: c.urls()})
	require.NoError(t, err)
	defer client.Close()
	var opening sync.WaitGroup
	for _, url := range c.urls() { // at once, so that they compete for the numbers
		opening.Go(func() { assert.NoError(t, openHostedSession(url)) })
	}
	opening.Wait()

	clients, err := client.Clients(ctx)
	require.NoError(t, err)
	var offsets []uint64
	for _, info := range clients {
		offsets = append(offsets, info.ID-sessions.FirstClient)
	}
	require.ElementsMatch(t, []uint64{1, 3, 5, 6}, offsets)
}

func openHostedSession(url string) error {
	client := http.Client{Timeout: testenv.Patience}
	response, err := client.Post(url+"/quorumlock.v1.LockService/OpenSession", "application/json", strings.NewReader(`{"client":"test","ttl_ms":600000,"numbered":true}`))
	if err != nil {
		return err
	}
	defer response.Body.Close()
	body, err := io.ReadAll(response.Body)
	if response.StatusCode != http.StatusOK {
		return fmt.Errorf("%s: %s", response.Status, body)
	}
	return err
}

// Release cee3eef ran the peers of a replica with a large id, and wrote snapshots that it could not read itself.
func TestPeersOfALargeID(t *testing.T) {
	t.Parallel()
	c := newCluster(t, protocol.Replica{Groups: 1}, 1, 2, largeID)
	c.start(t, a7f6501)
	state := store(t, c[2].process)
	c.kill()
	c[0].SnapshotEntries, c[1].SnapshotEntries = snapshotEntries, snapshotEntries
	c[:2].start(t, cee3eef)
	c[:2].compact(t)
	c.kill()
	c.start(t, current)
	c.awaitMaxLevel()
	state.check(t, c[2].process)
}
