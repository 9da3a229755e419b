//go:build unix

package upgradetest

import (
	"bytes"
	"encoding/json"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock/internal/spread"
	"github.com/quorumlock/quorumlock/internal/testing/testenv"
	"github.com/quorumlock/quorumlock/internal/work"
	"github.com/quorumlock/quorumlock/tests/upgradetest/protocol"
)

// Three instances share a spread through an update and its rollback. In each direction, the last instance of the former
// version crashes before it is replaced. In the update, the new members then hold records of that death, which d59d7776 does
// not know. The rollback hands those keys to old members.
//
// Two keys fail until the end. The new members publish that in further locks, which must not disturb the old ones.
func TestSpreadThroughAnUpdateAndItsRollback(t *testing.T) {
	t.Parallel()
	s := newSharedSpread(t)
	s.call.Failing, s.call.Repaired = []string{"failing0", "failing1"}, filepath.Join(t.TempDir(), "repaired")
	s.cluster.start(t, d59d7776)
	id := s.cluster.awaitVoters(t)
	for _, r := range s.cluster {
		s.join(r)
	}
	testenv.Eventually(t, "each member has keys", func() bool {
		return !slices.ContainsFunc(s.cluster, func(r *replica) bool { return s.keysOf(r) == 0 })
	})
	s.awaitAllKeys()

	s.replaceAllButLast(current)
	s.crashLast(d59d7776)
	testenv.Eventually(t, "the old member sees a record", func() bool { return s.hasRecord(s.cluster[2]) })
	s.replace(2, current)
	s.awaitFailures()
	testenv.Eventually(t, "the failing keys are published", func() bool { return s.published() == len(s.call.Failing) })

	s.replaceAllButLast(d59d7776)
	s.awaitFailures()
	s.crashLast(current)
	s.replace(2, d59d7776)
	require.False(t, s.hasRecord(s.cluster[0]), "a record has outlasted the rollback")
	s.awaitFailures()
	testenv.Eventually(t, "no published failure outlasts the rollback", func() bool { return s.published() == 0 })
	require.NoError(t, os.WriteFile(s.call.Repaired, nil, 0o600))
	s.call.Keys = append(s.call.Keys, s.call.Failing...)
	s.awaitAllKeys()
	require.Equal(t, id, s.cluster.awaitVoters(t), "a new cluster was founded")
}

// A program that reports uneven loads replaces d59d7776. The members count keys until the last old one has left, and then
// make room for the heavy key. The test above cannot show that: its crashes move keys too, and its records would expire
// during the wait.
func TestSpreadBalancesLoadsAfterAnUpdate(t *testing.T) {
	t.Parallel()
	const keys, heavyLoad = 60, 16 // with even numbers of keys, one member has 1.4 times the average load
	s := newSharedSpread(t)
	s.call.Keys, s.call.Loads = nil, make(map[string]int)
	for i := range keys {
		key := fmt.Sprint("k", i)
		s.call.Keys, s.call.Loads[key] = append(s.call.Keys, key), 1
	}
	s.call.Loads["k0"] = heavyLoad
	s.cluster.start(t, d59d7776)
	s.cluster.awaitVoters(t)
	for _, r := range s.cluster {
		s.join(r)
	}
	testenv.Eventually(t, "the shares are even", func() bool {
		return !slices.ContainsFunc(s.cluster, func(r *replica) bool { return s.keysOf(r) != keys/len(s.cluster) })
	})
	startsBefore := s.starts()

	for i := range s.cluster {
		s.replace(i, current)
	}
	t.Logf("%d moves in the update", s.starts()-startsBefore)
	average := float64(keys-1+heavyLoad) / float64(len(s.cluster))
	testenv.Eventually(t, "the loads are balanced", func() bool {
		running, loads := s.audit(), make([]int, len(s.members))
		for key, start := range running {
			loads[start.Process] += s.call.Loads[key]
		}
		return len(running) == keys && float64(slices.Max(loads)) <= 1.2*average
	})
	moves := s.starts() - startsBefore
	t.Logf("%d moves in all", moves)
	require.LessOrEqual(t, moves, keys+keys/len(s.cluster), "each key moves once, and at most one share makes room")
}

// A sharedSpread is a spread whose members are the instances of a cluster.
type sharedSpread struct {
	t       *testing.T
	call    protocol.Spread
	journal *os.File
	cluster cluster
	members []*process // all that have joined, by their number in the journal
}

func newSharedSpread(t *testing.T) *sharedSpread {
	journal, err := os.OpenFile(filepath.Join(t.TempDir(), "journal"), os.O_CREATE|os.O_WRONLY|os.O_APPEND, 0o600)
	require.NoError(t, err)
	t.Cleanup(func() { _ = journal.Close() })
	return &sharedSpread{t: t, journal: journal, cluster: newInstances(t, protocol.Replica{Groups: 2}),
		call: protocol.Spread{Prefix: "tenant/", Keys: names("k"), Journal: journal.Name()}}
}

func (s *sharedSpread) join(r *replica) {
	s.call.Process = len(s.members)
	s.members = append(s.members, r.process)
	r.must("JoinSpread", s.call)
}

// accepting counts the members that accept keys, as an instance sees them.
func (s *sharedSpread) accepting(r *replica) (members int) {
	for _, value := range ask[[]string](r.process, "Values", s.call.Prefix+spread.LockSuffix) {
		var report spread.Report
		if json.Unmarshal([]byte(value), &report) == nil && report.State.Accepts() {
			members++
		}
	}
	return members
}

func (s *sharedSpread) hasRecord(r *replica) bool {
	return slices.ContainsFunc(s.call.Keys, func(key string) bool {
		return len(ask[[]protocol.Hold](r.process, "Holders", s.call.Prefix+key+spread.LockSuffix)) > 0
	})
}

// published counts the failing keys whose state a member publishes.
func (s *sharedSpread) published() (keys int) {
	for _, key := range s.call.Failing {
		if len(ask[[]string](s.cluster[0].process, "Values", work.OfElection.Lock(s.call.Prefix+key))) > 0 {
			keys++
		}
	}
	return keys
}

// awaitFailures waits until the present members have tried each failing key.
func (s *sharedSpread) awaitFailures() {
	for _, key := range s.call.Failing {
		testenv.Eventually(s.t, "a member tries "+key, func() bool {
			return slices.ContainsFunc(s.events(), func(e protocol.Event) bool {
				isPresent := slices.ContainsFunc(s.cluster, func(r *replica) bool { return r.process == s.members[e.Process] })
				return e.Kind == protocol.Failed && e.Key == key && isPresent
			})
		})
	}
}

// replaceAllButLast leaves the instance with the most keys, so that its crash matters.
func (s *sharedSpread) replaceAllButLast(version *release) {
	slices.SortFunc(s.cluster, func(a, b *replica) int { return s.keysOf(a) - s.keysOf(b) })
	s.replace(0, version)
	s.replace(1, version)
}

// replace is one step of a Deployment's rolling update.
func (s *sharedSpread) replace(i int, version *release) {
	old := s.cluster[i]
	successor := newReplica(s.t, old.Replica, old.ID+uint64(len(s.cluster)))
	append(cluster{successor}, s.cluster...).list(s.t)
	cluster{successor}.start(s.t, version)
	s.join(successor)
	testenv.Eventually(s.t, successor.name+" accepts keys", func() bool { return s.accepting(old) > len(s.cluster) })
	old.must("LeaveSpread", none)
	require.Zero(s.t, s.keysOf(old), "the keys of %s, which has left", old.name)
	old.shutdown()
	s.cluster[i] = successor
	s.cluster.list(s.t)
	s.awaitAllKeys()
}

// crashLast kills the last instance, and restarts it on its directory. That ends its sessions sooner than their TTL.
func (s *sharedSpread) crashLast(version *release) {
	s.cluster.awaitVoters(s.t)
	r := s.cluster[2]
	require.Positive(s.t, s.keysOf(r))
	r.kill()
	killed := protocol.Event{Kind: protocol.Killed, Process: slices.Index(s.members, r.process)}
	require.NoError(s.t, json.NewEncoder(s.journal).Encode(killed))
	cluster{r}.start(s.t, version)
	s.join(r)
	s.awaitAllKeys()
}

func (s *sharedSpread) awaitAllKeys() {
	testenv.Eventually(s.t, "all keys run", func() bool { return len(s.audit()) == len(s.call.Keys) })
}

func (s *sharedSpread) keysOf(r *replica) (keys int) {
	for _, start := range s.audit() {
		if s.members[start.Process] == r.process {
			keys++
		}
	}
	return keys
}

// starts returns the number of terms that have begun.
func (s *sharedSpread) starts() int {
	return len(slices.DeleteFunc(s.events(), func(e protocol.Event) bool { return e.Kind != protocol.Started }))
}

func (s *sharedSpread) events() (all []protocol.Event) {
	text, err := os.ReadFile(s.journal.Name())
	require.NoError(s.t, err)
	for line := range bytes.Lines(text[:bytes.LastIndexByte(text, '\n')+1]) { // a member may be writing the rest
		var e protocol.Event
		require.NoError(s.t, json.Unmarshal(line, &e))
		all = append(all, e)
	}
	return all
}

// audit checks that no key has run twice at once so far, and that its tokens have grown. It returns the start of each key
// that runs.
func (s *sharedSpread) audit() (running map[string]protocol.Event) {
	running, latest := make(map[string]protocol.Event), make(map[string]protocol.Event)
	for _, e := range s.events() {
		switch e.Kind {
		case protocol.Started:
			step := fmt.Sprintf("%s has started on %s after %s", e.Key, s.members[e.Process].name, s.members[latest[e.Key].Process].name)
			require.NotContains(s.t, running, e.Key, step)
			require.Greater(s.t, e.Token, latest[e.Key].Token, step)
			running[e.Key], latest[e.Key] = e, e
		case protocol.Ended:
			delete(running, e.Key)
		case protocol.Killed:
			maps.DeleteFunc(running, func(_ string, start protocol.Event) bool { return start.Process == e.Process })
		}
	}
	return running
}
