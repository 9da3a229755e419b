//go:build unix

package upgradetest

import (
	"encoding/json"
	"fmt"
	"net/http"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
	"golang.org/x/sync/errgroup"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/internal/testing/testenv"
	"github.com/quorumlock/quorumlock/tests/upgradetest/protocol"
)

// A serviceAnswer has the fields of the lock service's responses and errors.
type serviceAnswer struct {
	Session       string `json:"session_id"`
	Token         string
	Granted       bool
	Lock          struct{ Waiters []any }
	Code, Message string
}

func (r *replica) postToService(method, format string, args ...any) (a serviceAnswer, err error) {
	client := http.Client{Timeout: testenv.Patience}
	response, err := client.Post("http://"+r.ClientAddress+"/quorumlock.v1.LockService/"+method, "application/json",
		strings.NewReader(fmt.Sprintf(format, args...)))
	if err != nil {
		return a, err
	}
	defer response.Body.Close()
	err = json.NewDecoder(response.Body).Decode(&a)
	return a, err
}

// callService repeats a call of the lock service until the process serves or refuses it.
func (r *replica) callService(t *testing.T, method, format string, args ...any) (a serviceAnswer) {
	t.Helper()
	testenv.Eventually(t, r.name+" answers "+method, func() bool {
		var err error
		a, err = r.postToService(method, format, args...)
		require.NoError(t, err)
		return a.Code != "unavailable" && a.Code != "deadline_exceeded"
	})
	return a
}

func requireNeedsNumbers(t *testing.T, a serviceAnswer) {
	t.Helper()
	require.Equal(t, "invalid_argument", a.Code, "%+v", a)
	require.Contains(t, a.Message, `"numbered":true}`)
}

const (
	openUnnumbered = `{"client":"script","ttl_ms":%d}`
	claimByName    = `{"session_id":%q,"name":%q}`
)

// A session without numbers that d59d7776 has opened keeps its lock through an update and its rollback. It gets no other from an
// updated replica. The replicas restart on their directories, so they also replay each other's entries and snapshots.
func TestUnnumberedSessionOutlastsUpdateAndRollback(t *testing.T) {
	t.Parallel()
	const ttlMs = 3_600_000
	c := newCluster(t, protocol.Replica{Groups: 2, SnapshotEntries: snapshotEntries}, 1, 2, 3)
	c.start(t, d59d7776)
	c.awaitMaxLevel()
	session := c[0].callService(t, "OpenSession", openUnnumbered, ttlMs).Session
	held := c[0].callService(t, "Acquire", claimByName, session, "held")
	require.True(t, held.Granted, "%+v", held)
	requireHeld := func() {
		for _, r := range c {
			require.Empty(t, r.callService(t, "KeepAlive", `{"session_id":%q}`, session).Code)
			require.Equal(t, held, r.callService(t, "Acquire", claimByName, session, "held"))
		}
	}

	for i, updated := range c {
		updated.restart(t, current)
		requireHeld()
		requireNeedsNumbers(t, updated.callService(t, "OpenSession", openUnnumbered, ttlMs))
		// With this many names, slots of both releases take part.
		for _, name := range append(names(quorumlock.FastPrefix), "strict") {
			if i+1 < len(c) {
				grant := c[i+1].callService(t, "Acquire", claimByName, session, name)
				require.True(t, grant.Granted, "%+v", grant)
				require.Equal(t, grant, updated.callService(t, "Acquire", claimByName, session, name))
				require.Empty(t, updated.callService(t, "Release", claimByName, session, name).Code)
			}
			requireNeedsNumbers(t, updated.callService(t, "Acquire", claimByName, session, name))
		}
	}
	c.compact(t)
	for _, r := range c {
		r.restart(t, d59d7776)
		requireHeld()
	}
	c[0].restart(t, current)
	require.Empty(t, c[0].callService(t, "Release", claimByName, session, "held").Code)
	c[1].requireSees(c[2].acquire("held"))
}

// A caller that has been refused must not get the lock later, through a call that it has given up.
func TestUnnumberedRepeatEndsAWaitAtAnOldReplica(t *testing.T) {
	t.Parallel()
	c := newCluster(t, protocol.Replica{Groups: 1}, 1, 2, 3)
	old, updated := c[0], c[2]
	c.start(t, d59d7776)
	c.awaitMaxLevel()
	updated.restart(t, current)
	updated.acquire("held")
	session := old.callService(t, "OpenSession", openUnnumbered, 3_600_000).Session
	var waited serviceAnswer
	var call errgroup.Group
	call.Go(func() (err error) {
		waited, err = old.postToService("Acquire", `{"session_id":%q,"name":"held","wait_ms":600000}`, session)
		return err
	})
	waiters := func() []any { return updated.callService(t, "Describe", `{"name":"held"}`).Lock.Waiters }
	testenv.Eventually(t, "the call waits", func() bool { return len(waiters()) == 1 })

	requireNeedsNumbers(t, updated.callService(t, "Acquire", claimByName, session, "held"))
	require.Empty(t, waiters())
	require.NoError(t, call.Wait())
	require.False(t, waited.Granted)
}

// An instance without a replica forwards its calls. The session is refused if either end is updated.
func TestUnnumberedSessionIsNotOpenedByForwarding(t *testing.T) {
	t.Parallel()
	for _, x := range []struct{ voters, other *release }{{current, d59d7776}, {d59d7776, current}} {
		t.Run("from "+x.other.name, func(t *testing.T) {
			t.Parallel()
			voters := newInstances(t, protocol.Replica{Groups: 1})
			for len(voters) < quorumlock.MaxVoters {
				voters = append(voters, newReplica(t, voters[0].Replica, uint64(len(voters)+1)))
			}
			voters.list(t)
			voters.start(t, x.voters)
			voters.awaitVoters(t)
			other := newReplica(t, voters[0].Replica, uint64(len(voters)+1))
			append(cluster{other}, voters...).list(t)
			cluster{other}.start(t, x.other)

			requireNeedsNumbers(t, other.callService(t, "OpenSession", openUnnumbered, 0))
			require.NotEmpty(t, other.callService(t, "OpenSession", `{"numbered":true}`).Session)
			require.False(t, other.status().Voting, "it has not forwarded the calls")
		})
	}
}
